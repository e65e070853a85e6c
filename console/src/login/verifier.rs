//! Checks passwords by connecting to the cluster, and remembers accepted ones for a minute, or until the
//! broker of this process changes a password.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pillion_broker::DeniedTopics;
use pillion_client::{
    AclFilter, AclOperation, AclPatternType, AclPermission, AclResourceType, Client, ClientConfig, ClientError,
    ErrorCode, SecurityConfig,
};
use pillion_trace_context::{causes, redact};
use ring::hmac;
use ring::rand::SystemRandom;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::LoginError;
use super::credentials::Credentials;
use crate::viewer::{Role, User, UserId};
use crate::watched::Watched;

/// The time after which a password is checked again.
const VALIDITY: Duration = Duration::from_secs(60);
const ACCEPTED_MAX: usize = 128;
/// Checks at once. Each takes connections to the cluster, and key derivation there.
const CHECKS_MAX: usize = 2;
/// The longest check, including the wait for others.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response during a check, which asks for no topics.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone)]
struct Rights {
    role: Role,
    denied: Arc<DeniedTopics>,
}

impl Rights {
    fn new(may_describe: bool, may_alter: bool, denied: DeniedTopics) -> Self {
        Self { role: Role::of(may_describe, may_alter, &denied), denied: Arc::new(denied) }
    }
}

struct Accepted {
    id: UserId,
    rights: Rights,
    at: Instant,
    /// The version of the broker's credentials before the check.
    version: Option<u64>,
}

pub(super) struct Verifier {
    watched: Watched,
    /// `None` if the system has no random numbers; nobody can log in then.
    key: Option<hmac::Key>,
    /// Oldest first.
    accepted: Mutex<VecDeque<Accepted>>,
    checks: Semaphore,
}

impl Verifier {
    pub(super) fn new(watched: Watched) -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).ok();
        Self { watched, key, accepted: Mutex::default(), checks: Semaphore::new(CHECKS_MAX) }
    }

    /// The user with these credentials at this address.
    pub(super) async fn verify(&self, credentials: &Credentials, host: IpAddr) -> Result<User, LoginError> {
        if !credentials.is_well_formed() {
            return Err(LoginError::Rejected);
        }
        let Credentials { username, password } = credentials;
        let id = self.id(credentials, host).ok_or(LoginError::Unavailable)?;
        let cluster = self.watched.cluster_as(username, password, host).ok_or(LoginError::Unavailable)?;
        let rights = match self.accepted_rights(&id) {
            Some(rights) => rights,
            None => {
                let check = self.check(id, username, cluster.bootstrap_servers, cluster.security.clone());
                tokio::time::timeout(TIMEOUT, check)
                    .await
                    .unwrap_or_else(|_| Err(unavailable("the check timed out")))?
            }
        };
        // The broker of this process reports changed ACLs at once.
        let own = self.watched.broker().map(|broker| broker.for_user(username, host));
        let Rights { role, denied } = own.map_or(rights, |own| {
            Rights::new(own.may_describe_cluster(), own.may_alter_cluster(), DeniedTopics::of(&own))
        });
        Ok(User { id, name: username.clone(), host, role, denied, security: cluster.security })
    }

    /// Makes the next [`Verifier::verify`] of these credentials ask the cluster.
    pub(super) fn forget(&self, credentials: &Credentials, host: IpAddr) {
        let id = self.id(credentials, host);
        self.accepted.lock().retain(|accepted| Some(accepted.id) != id);
    }

    fn id(&self, Credentials { username, password }: &Credentials, host: IpAddr) -> Option<UserId> {
        hmac::sign(self.key.as_ref()?, format!("{host}\0{username}\0{password}").as_bytes()).as_ref().try_into().ok()
    }

    /// The version of a user's stored password, if the broker runs in this process.
    pub(super) fn password_version(&self, credentials: &Credentials) -> Option<u64> {
        self.watched.broker()?.password_version(&credentials.username)
    }

    fn credentials_version(&self) -> Option<u64> {
        self.watched.broker()?.credentials_version()
    }

    fn accepted_rights(&self, id: &UserId) -> Option<Rights> {
        let version = self.credentials_version();
        let mut accepted = self.accepted.lock();
        accepted.retain(|accepted| accepted.at.elapsed() < VALIDITY && accepted.version == version);
        accepted.iter().find(|accepted| accepted.id == *id).map(|accepted| accepted.rights.clone())
    }

    async fn check(
        &self,
        id: UserId,
        name: &str,
        servers: Vec<String>,
        security: SecurityConfig,
    ) -> Result<Rights, LoginError> {
        let _place = self.checks.acquire().await;
        if let Some(rights) = self.accepted_rights(&id) {
            return Ok(rights);
        }
        let version = self.credentials_version();
        let client = connect(servers, security).await.map_err(|error| match error.error_code() {
            Some(ErrorCode::SaslAuthenticationFailed) => LoginError::Rejected,
            _ => unavailable(&causes::text(&error)),
        })?;
        let operations = client.admin().cluster_operations().await;
        let may = |operation: AclOperation| operations.as_ref().is_ok_and(|bits| operation.is_among(*bits));
        let (may_describe, may_alter) = (may(AclOperation::Describe), may(AclOperation::Alter));
        let needs_acls = !self.watched.has_broker() && (may_describe || may_alter);
        let denied = if needs_acls { denied_topics(&client, name).await } else { DeniedTopics::default() };
        client.shutdown().await;
        operations.map_err(|error| unavailable(&causes::text(&error)))?;
        let rights = Rights::new(may_describe, may_alter, denied);
        let mut accepted = self.accepted.lock();
        if accepted.len() == ACCEPTED_MAX {
            accepted.pop_front();
        }
        accepted.push_back(Accepted { id, rights: rights.clone(), at: Instant::now(), version });
        Ok(rights)
    }
}

/// Reads a user's denials from another process's cluster. That sees the console's address, so those of any host count.
async fn denied_topics(client: &Client, name: &str) -> DeniedTopics {
    let (mut denied, mut filter) = (DeniedTopics::default(), AclFilter::default());
    filter.permission = Some(AclPermission::Deny);
    for user in [name, "*"] {
        filter.principal = Some(format!("User:{user}"));
        let acls = client.admin().describe_acls(&filter).await.unwrap_or_else(|error| {
            if !matches!(error.error_code(), Some(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion)) {
                tracing::warn!(user = name, %error, "the console cannot read a user's ACLs, so it assumes a denial");
                denied.reading.push("*".to_owned());
            }
            Vec::new()
        });
        for acl in acls.into_iter().filter(|acl| acl.resource.resource_type == AclResourceType::Topic) {
            let pattern =
                acl.resource.name + if acl.resource.pattern_type == AclPatternType::Prefixed { "*" } else { "" };
            match acl.operation {
                AclOperation::All | AclOperation::Read | AclOperation::Describe => denied.reading.push(pattern),
                AclOperation::Write => denied.writing.push(pattern),
                _ => {}
            }
        }
    }
    denied
}

async fn connect(bootstrap_servers: Vec<String>, security: SecurityConfig) -> Result<Client, ClientError> {
    let client_id = "pillion-console".to_owned();
    let config = ClientConfig {
        bootstrap_servers,
        client_id,
        security,
        request_timeout: TIMEOUT / 2,
        fail_if_unreachable: true,
        max_response_size: Some(RESPONSE_BYTES_MAX),
        ..ClientConfig::default()
    };
    Client::connect(config).await
}

pub(super) fn unavailable(cause: &str) -> LoginError {
    tracing::warn!(cause = redact::text(cause), "the console cannot check a password");
    LoginError::Unavailable
}
