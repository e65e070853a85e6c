//! The second login of a connector, which streams the WAL and calls the slot functions.
//!
//! Both logins must reach the same server, also during a failover. So this one has no address of its own, and connects to
//! the address that the other has chosen.

use std::sync::Arc;

use super::{Host, PostgresUrl};
use crate::postgres::tls::TlsSettings;

impl PostgresUrl {
    /// Uses the user and the password of `login` for replication, and also its TLS settings if it has any.
    ///
    /// # Errors
    /// `login` does not list each of this URL's hosts, so its password may be meant for another server.
    pub fn set_replication_login(&mut self, login: PostgresUrl) -> Result<(), String> {
        let is_listed = |host: &&Host| {
            login.hosts.iter().any(|listed| listed.name.eq_ignore_ascii_case(&host.name) && listed.port == host.port)
        };
        if let Some(Host { name, port, .. }) = self.hosts.iter().find(|host| !is_listed(host)) {
            return Err(format!("it does not name {name}:{port}, which is the server of database {}", self.database()));
        }
        self.replication = Some(Arc::new(login));
        Ok(())
    }

    /// The user of the replication login; `None` if one login serves both purposes.
    pub fn replication_user(&self) -> Option<&str> {
        self.replication.as_deref().map(PostgresUrl::user)
    }

    /// This address and database with the login that may replicate.
    pub(crate) fn for_replication(&self) -> PostgresUrl {
        let Some(login) = self.replication.as_deref() else { return self.clone() };
        let mut url = PostgresUrl { hosts: self.hosts.clone(), target: self.target, ..login.clone() };
        url.config.dbname(self.database());
        if TlsSettings::of_options(&[]).is_ok_and(|default| default == login.tls) {
            url.tls = self.tls.clone();
        }
        if let Err(reason) = url.load_password() {
            tracing::debug!(reason, "the password file is ignored");
        }
        url
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> PostgresUrl {
        PostgresUrl::parse(text, &|_| None).unwrap()
    }

    #[test]
    fn the_login_takes_the_address_the_database_and_the_tls_of_the_service() {
        let mut service = url("postgresql://orders:one@db/orders?sslmode=verify-full");
        service.set_replication_login(url("postgresql://relay:two@standby,DB/postgres")).unwrap();
        let login = service.for_replication();
        assert_eq!((login.to_string().as_str(), login.password()), ("postgresql://relay@db:5432/orders", "two"));
        assert_eq!(login.tls(), service.tls());
    }

    #[test]
    fn a_login_for_another_server_is_refused() {
        let mut service = url("postgresql://orders@db:5433/orders");
        let error = service.set_replication_login(url("postgresql://relay:two@db")).unwrap_err();
        assert!(error.contains("db:5433"), "{error}");
    }
}
