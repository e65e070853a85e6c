//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::num::NonZeroU32;

use bytes::Bytes;
use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion};
use pillion_wire::messages::describe_user_scram_credentials::UserName;
use pillion_wire::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};

use super::{Admin, AdminError, Route, first_retriable, refused};
use crate::security::Hash;

const SALT_BYTES: usize = 32;

/// A SCRAM mechanism. A user has a separate credential for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    /// Every mechanism.
    pub const ALL: &'static [Self] = &[Self::Sha256, Self::Sha512];

    /// Its registered name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }
}

/// A user who has SCRAM credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScramUser {
    /// The name, without `User:`.
    pub name: String,
    /// The mechanism and the iteration count of each credential, sorted.
    pub credentials: Vec<(ScramMechanism, i32)>,
}

impl Admin {
    /// The users with these names, or all users for `None`, sorted by name. A name without credentials is omitted.
    ///
    /// # Errors
    /// [`AdminError::Refused`], and [`AdminError::Client`] without a response.
    pub async fn describe_scram_users(&self, names: Option<&[String]>) -> Result<Vec<ScramUser>, AdminError> {
        const API: &str = "DescribeUserScramCredentials";
        // On the wire an empty list means all users.
        if names.is_some_and(<[String]>::is_empty) {
            return Ok(Vec::new());
        }
        // Null means all users too, but Kafka does not respond to it when the client is not authorized.
        let users = names.unwrap_or_default().iter().map(|name| UserName { name: name.clone() });
        let request = DescribeUserScramCredentialsRequest { users: Some(users.collect()) };
        let response = self.ask(Route::Any, &request, |response| ErrorCode::from_code(response.error_code)).await?;
        refused(API, "the cluster", response.error_code, response.error_message)?;
        let mut users = Vec::new();
        for result in response.results {
            if ErrorCode::from_code(result.error_code) == ErrorCode::ResourceNotFound {
                continue;
            }
            refused(API, &format!("user {}", result.user), result.error_code, result.error_message)?;
            let credentials = ScramMechanism::ALL.iter().filter_map(|&mechanism| {
                let info = result.credential_infos.iter().find(|info| info.mechanism == mechanism as i8)?;
                Some((mechanism, info.iterations))
            });
            users.push(ScramUser { credentials: credentials.collect(), name: result.user });
        }
        users.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        Ok(users)
    }

    /// Creates or replaces one credential. The password is salted and hashed here, with 4096 to 16384 iterations for
    /// Kafka. The result still suffices to log in, so the connection should use TLS.
    ///
    /// # Errors
    /// [`AdminError::Refused`], and [`AdminError::Client`] without a response.
    pub async fn set_scram_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
        iterations: u16,
    ) -> Result<(), AdminError> {
        let hash = match mechanism {
            ScramMechanism::Sha256 => Hash::sha256(),
            ScramMechanism::Sha512 => Hash::sha512(),
        };
        let salt: [u8; SALT_BYTES] = rand::random();
        // The broker refuses a count of zero.
        let rounds = NonZeroU32::new(iterations.into()).unwrap_or(NonZeroU32::MIN);
        let upsertion = ScramCredentialUpsertion {
            name: user.to_owned(),
            mechanism: mechanism as i8,
            iterations: iterations.into(),
            salt: Bytes::copy_from_slice(&salt),
            salted_password: hash.salted_password(password, &salt, rounds).into(),
        };
        self.alter_user(user, AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions: vec![upsertion] })
            .await
    }

    /// Deletes one credential. Connections that are already authenticated stay open.
    ///
    /// # Errors
    /// [`AdminError::Refused`], with RESOURCE_NOT_FOUND if it does not exist; [`AdminError::Client`].
    pub async fn delete_scram_credential(&self, user: &str, mechanism: ScramMechanism) -> Result<(), AdminError> {
        let deletions = vec![ScramCredentialDeletion { name: user.to_owned(), mechanism: mechanism as i8 }];
        self.alter_user(user, AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() }).await
    }

    /// Kafka refuses a request that alters one user twice, so each credential takes its own request.
    async fn alter_user(&self, user: &str, request: AlterUserScramCredentialsRequest) -> Result<(), AdminError> {
        const API: &str = "AlterUserScramCredentials";
        let response = self
            .ask(Route::Controller, &request, |response| {
                first_retriable(response.results.iter().map(|one| one.error_code))
            })
            .await?;
        let resource = format!("user {user}");
        match response.results.into_iter().next() {
            Some(result) => refused(API, &resource, result.error_code, result.error_message),
            None => Err(AdminError::NotAnswered { api: API, resource }),
        }
    }
}
