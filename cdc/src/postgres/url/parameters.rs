//! libpq's parameters and their sources, in order of precedence: the connection string, the service file, the `PG*`
//! variables (PostgreSQL documentation, "Parameter Key Words" and "Environment Variables").

use std::collections::BTreeMap;

use super::{PostgresUrlError, files, invalid};
use crate::postgres::quoting::printable;
use crate::postgres::tls::SettingsError;

/// Looks up an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The parameters that have an environment variable.
const VARIABLES: [(&str, &str); 28] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("service", "PGSERVICE"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslsni", "PGSSLSNI"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("gssencmode", "PGGSSENCMODE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
];

/// The parameters without a variable. `keepalives_retries` is `tokio-postgres`' name for `keepalives_count`, and
/// `use_environment` is pillion's own.
const OTHERS: &str = "fallback_application_name keepalives keepalives_interval keepalives_count keepalives_retries \
    sslpassword use_environment";

/// Parameters that are accepted and have no effect: pillion chooses these itself, or they configure GSSAPI.
const IGNORED: &str = "client_encoding replication keepalives_idle tcp_user_timeout sslcompression krbsrvname gsslib \
    gssdelegation max_protocol_version";

/// Parameters that a connection cannot honour: the name, the values that ask for nothing, and the alternative.
const UNSUPPORTED: [(&str, &[&str], &str); 14] = [
    ("gssencmode", &["disable", "allow", "prefer"], "use gssencmode=disable, and encrypt with sslmode=verify-full"),
    ("require_auth", &["password"], "remove it; channel_binding=require enforces SCRAM over TLS"),
    ("requirepeer", &[], "remove it, and restrict the permissions of the socket's directory"),
    ("sslcertmode", &["disable", "allow"], "use sslcertmode=allow or disable"),
    ("sslcrl", &[], "remove it; certificate revocation lists are not checked"),
    ("sslcrldir", &[], "remove it; certificate revocation lists are not checked"),
    ("sslkeylogfile", &[], "remove it"),
    ("min_protocol_version", &["3.0"], "remove it; pillion uses protocol 3.0"),
    ("scram_client_key", &[], "use a password"),
    ("scram_server_key", &[], "use a password"),
    ("oauth_issuer", &[], "use a password or a client certificate"),
    ("oauth_client_id", &[], "use a password or a client certificate"),
    ("oauth_client_secret", &[], "use a password or a client certificate"),
    ("oauth_scope", &[], "use a password or a client certificate"),
];

/// `name`, if it is one of libpq's parameters.
pub(super) fn known(name: &str) -> Option<&'static str> {
    let tabled = VARIABLES.iter().map(|(name, _)| *name).chain(UNSUPPORTED.iter().map(|(name, ..)| *name));
    tabled.chain(OTHERS.split(' ')).chain(IGNORED.split(' ')).find(|known| *known == name)
}

/// The meaning of `value` among `choices`, or an error that lists them.
pub(super) fn choose<T: Copy>(name: &str, value: &str, choices: &[(&str, T)]) -> Result<T, PostgresUrlError> {
    choices.iter().find(|(word, _)| *word == value).map(|(_, meaning)| *meaning).ok_or_else(|| {
        let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        invalid(format!("{name} has the unknown value \"{}\"; expected {}", printable(value), words.join(", ")))
    })
}

struct Value {
    text: String,
    /// The variable or service that supplied it; `None` for the connection string.
    origin: Option<String>,
}

/// The values of libpq's parameters. An empty value selects the built-in default and hides the variable, as in libpq.
#[derive(Default)]
pub(super) struct Parameters {
    values: BTreeMap<&'static str, Value>,
    /// A dialect's defaults, which rank below the environment.
    defaults: Vec<(&'static str, String)>,
}

impl Parameters {
    pub(super) fn set(&mut self, name: &'static str, text: &str) {
        // An empty value, such as an unset template variable, must not switch off a requirement made elsewhere.
        if !(text.is_empty() && is_about_tls(name)) {
            self.values.insert(name, Value { text: text.to_owned(), origin: None });
        }
    }

    pub(super) fn set_default(&mut self, name: &'static str, text: &str) {
        self.defaults.push((name, text.to_owned()));
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<String> {
        self.values.remove(name).map(|value| value.text)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.text.as_str()).filter(|text| !text.is_empty())
    }

    pub(super) fn pairs(&self) -> Vec<(&'static str, String)> {
        self.values.iter().map(|(name, value)| (*name, value.text.clone())).collect()
    }

    /// Fills in the parameters that the connection string lacks.
    pub(super) fn inherit(&mut self, environment: Environment<'_>) -> Result<(), PostgresUrlError> {
        let variable = |name: &str| environment(name).filter(|text| !text.is_empty());
        if let Some(service) = variable("PGSERVICE") {
            self.fill("service", service, Some("PGSERVICE".to_owned()));
        }
        if let Some(service) = self.get("service").map(str::to_owned) {
            let entries = files::service(&service, environment);
            for (name, text) in entries.map_err(|why| invalid(format!("{}: {why}", self.describe("service"))))? {
                self.fill(name, text, Some(format!("service {}", printable(&service))));
            }
        }
        for (name, variable_name) in VARIABLES {
            if let Some(text) = variable(variable_name) {
                self.fill(name, text, Some(variable_name.to_owned()));
            }
        }
        if variable("PGREQUIRESSL").is_some_and(|text| text.starts_with('1')) {
            self.fill("sslmode", "require".to_owned(), Some("PGREQUIRESSL".to_owned()));
        }
        for (name, text) in std::mem::take(&mut self.defaults) {
            self.fill(name, text, None);
        }
        Ok(())
    }

    fn fill(&mut self, name: &'static str, text: String, origin: Option<String>) {
        if !(text.is_empty() && is_about_tls(name)) {
            self.values.entry(name).or_insert(Value { text, origin });
        }
    }

    pub(super) fn refuse_unsupported(&self) -> Result<(), PostgresUrlError> {
        for (name, harmless, instead) in UNSUPPORTED {
            let Some(value) = self.get(name).filter(|value| !harmless.contains(value)) else { continue };
            let value =
                if harmless.is_empty() { String::new() } else { format!(" with the value {}", printable(value)) };
            return Err(invalid(format!("{}{value} is not supported; {instead}", self.describe(name))));
        }
        // These values are printed in logs.
        for name in ["host", "dbname", "user"] {
            if self.get(name).is_some_and(|value| value.to_ascii_lowercase().contains("password=")) {
                return Err(invalid(format!(
                    "{} contains \"password=\"; start a URL's parameters with ? and separate them with &, or separate key=value pairs with spaces",
                    self.describe(name)
                )));
            }
        }
        Ok(())
    }

    pub(super) fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>, PostgresUrlError> {
        self.get(name).map(|value| choose(&self.describe(name), value, choices)).transpose()
    }

    pub(super) fn integer(&self, name: &str) -> Result<Option<i64>, PostgresUrlError> {
        let number = self.get(name).map(|value| value.trim().parse()).transpose();
        number.map_err(|_| invalid(format!("{} must be a whole number", self.describe(name))))
    }

    /// The parameter's name, with its origin if that is not the connection string.
    pub(super) fn describe(&self, name: &str) -> String {
        let origin = self.values.get(name).and_then(|value| value.origin.as_ref());
        origin.map_or_else(|| name.to_owned(), |origin| format!("{name} (from {origin})"))
    }

    /// The variables and the service that supplied the selected parameters.
    pub(super) fn origins(&self, is_selected: fn(&str) -> bool) -> Vec<String> {
        let selected = self.values.iter().filter(|(name, _)| is_selected(name));
        let mut origins: Vec<String> = selected.filter_map(|(_, value)| value.origin.clone()).collect();
        origins.sort();
        origins.dedup();
        origins
    }

    pub(super) fn with_tls_origins(&self, error: SettingsError) -> PostgresUrlError {
        match self.origins(is_about_tls).as_slice() {
            [] => error.into(),
            origins => invalid(format!("{error} (settings taken from {})", origins.join(", "))),
        }
    }
}

fn is_about_tls(name: &str) -> bool {
    name.starts_with("ssl") || name == "channel_binding"
}
