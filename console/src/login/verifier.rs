//! Checks passwords by connecting to the cluster, and remembers accepted ones for a minute, or until the
//! broker of this process changes a password.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use pillion_client::{Client, ClientConfig, ClientError, ClientOptions, ErrorCode, SecurityConfig};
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
/// The bits of `Alter` and `Describe` in Kafka's `authorized_operations`.
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;

struct Accepted {
    id: UserId,
    role: Role,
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
        let role = match self.accepted_role(&id) {
            Some(role) => role,
            None => {
                let check = self.check(id, cluster.bootstrap_servers, cluster.security.clone());
                tokio::time::timeout(TIMEOUT, check)
                    .await
                    .unwrap_or_else(|_| Err(unavailable("the check timed out")))?
            }
        };
        // The broker of this process reports changed ACLs at once.
        let own = self.watched.broker().map(|broker| broker.for_user(username, host));
        let role = own.map_or(role, |own| Role::of(own.may_describe_cluster(), own.may_alter_cluster()));
        Ok(User { id, name: username.clone(), host, role, security: cluster.security })
    }

    /// Makes the next [`Verifier::verify`] of these credentials ask the cluster.
    pub(super) fn forget(&self, credentials: &Credentials, host: IpAddr) {
        let id = self.id(credentials, host);
        self.accepted.lock().retain(|accepted| Some(accepted.id) != id);
    }

    fn id(&self, Credentials { username, password }: &Credentials, host: IpAddr) -> Option<UserId> {
        hmac::sign(self.key.as_ref()?, format!("{host}\0{username}\0{password}").as_bytes()).as_ref().try_into().ok()
    }

    fn credentials_version(&self) -> Option<u64> {
        pillion_broker::internal::credentials_version(&self.watched.broker()?)
    }

    fn accepted_role(&self, id: &UserId) -> Option<Role> {
        let version = self.credentials_version();
        let mut accepted = self.accepted.lock();
        accepted.retain(|accepted| accepted.at.elapsed() < VALIDITY && accepted.version == version);
        accepted.iter().find(|accepted| accepted.id == *id).map(|accepted| accepted.role)
    }

    async fn check(&self, id: UserId, servers: Vec<String>, security: SecurityConfig) -> Result<Role, LoginError> {
        let _place = self.checks.acquire().await;
        if let Some(role) = self.accepted_role(&id) {
            return Ok(role);
        }
        let version = self.credentials_version();
        let client = connect(servers, security).await.map_err(|error| match error.error_code() {
            Some(ErrorCode::SaslAuthenticationFailed) => LoginError::Rejected,
            _ => unavailable(&causes::text(&error)),
        })?;
        let operations = client.admin().cluster_operations().await;
        client.shutdown().await;
        let operations = operations.map_err(|error| unavailable(&causes::text(&error)))?;
        let role = Role::of(operations & DESCRIBE != 0, operations & ALTER != 0);
        let mut accepted = self.accepted.lock();
        if accepted.len() == ACCEPTED_MAX {
            accepted.pop_front();
        }
        accepted.push_back(Accepted { id, role, at: Instant::now(), version });
        Ok(role)
    }
}

async fn connect(bootstrap_servers: Vec<String>, security: SecurityConfig) -> Result<Client, ClientError> {
    let client_id = "pillion-console".to_owned();
    let config = ClientConfig {
        bootstrap_servers,
        client_id,
        security,
        request_timeout: TIMEOUT / 2,
        ..ClientConfig::default()
    };
    let mut options = ClientOptions::default();
    (options.fail_if_unreachable, options.max_response_size) = (true, Some(RESPONSE_BYTES_MAX));
    Client::connect_with(config, options).await
}

pub(super) fn unavailable(cause: &str) -> LoginError {
    tracing::warn!(cause = redact::text(cause), "the console cannot check a password");
    LoginError::Unavailable
}
