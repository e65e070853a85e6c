//! The certificates and users that Kafka's start script and container images take from variables other than broker keys.
//!
//! They apply only to listeners that use them, and only where no layer sets the key.

use std::collections::BTreeMap;
use std::path::Path;

use pillion_broker::SecurityProtocol;

use super::{Property, Translation, jaas};
use crate::config::file::read_text;

/// The directory of the files that Apache's and Confluent's variables name.
const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";
/// The directories in which Bitnami's image looks for certificates.
const BITNAMI_DIRECTORIES: [&str; 2] = ["/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs"];
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// Finds the settings that the variables imply for these listeners.
pub(in crate::config) struct ImpliedSettings<'a> {
    variables: &'a BTreeMap<String, String>,
    listeners: &'a [(String, SecurityProtocol)],
    found: Translation,
}

impl<'a> ImpliedSettings<'a> {
    pub(super) fn new(variables: &'a BTreeMap<String, String>, listeners: &'a [(String, SecurityProtocol)]) -> Self {
        Self { variables, listeners, found: Translation::default() }
    }

    /// The settings of the JAAS file and, with `has_image`, those of the images' variables.
    pub(in crate::config) fn find(mut self, has_image: bool) -> Translation {
        if !self.listeners_with(SecurityProtocol::uses_sasl).is_empty() {
            self.jaas_file();
            if has_image {
                self.bitnami_users();
            }
        }
        if has_image && !self.listeners_with(SecurityProtocol::uses_tls).is_empty() {
            self.secret_files();
            self.bitnami_certificates();
        }
        self.found
    }

    /// The lower-case names of the listeners whose protocol passes a test.
    fn listeners_with(&self, test: fn(SecurityProtocol) -> bool) -> Vec<String> {
        self.listeners.iter().filter(|(_, protocol)| test(*protocol)).map(|(name, _)| name.to_lowercase()).collect()
    }

    /// Adds a setting, unless an earlier source has it.
    fn add(&mut self, key: &str, variable: &str, value: impl Into<String>) {
        let property = Property { name: variable.to_owned(), value: value.into() };
        self.found.settings.entry(key.to_owned()).or_insert(property);
    }

    fn copy(&mut self, key: &str, variable: &str) {
        if let Some(value) = self.variables.get(variable) {
            self.add(key, variable, value);
        }
    }

    fn jaas_file(&mut self) {
        const VARIABLE: &str = "KAFKA_OPTS";
        let Some(path) = self.variables.get(VARIABLE).and_then(|options| jaas::path(options)) else { return };
        let malformed = || format!("{path} is not a JAAS file; check its braces, quotes and comments");
        let sections = match read_text(Path::new(path)).and_then(|text| jaas::sections(&text).ok_or_else(malformed)) {
            Ok(sections) => sections,
            Err(problem) => return self.found.problems.push(format!("{VARIABLE}: {problem}")),
        };
        for listener in self.listeners_with(SecurityProtocol::uses_sasl) {
            let own = sections.get(&format!("{listener}.KafkaServer"));
            let Some(modules) = own.or_else(|| sections.get("KafkaServer")) else { continue };
            for (mechanism, module) in [("plain", "PlainLoginModule"), ("oauthbearer", "OAuthBearerLoginModule")] {
                if modules.contains(module) {
                    self.add(&format!("listener.name.{listener}.{mechanism}.sasl.jaas.config"), VARIABLE, modules);
                }
            }
        }
    }

    /// Apache's and Confluent's variables, which name a store or a file with its password.
    fn secret_files(&mut self) {
        for (variable, key) in [
            ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
            ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
            ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
            ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
            ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
        ] {
            let Some(name) = self.variables.get(variable) else { continue };
            let path = Path::new(SECRETS_DIRECTORY).join(name);
            if key.ends_with(".location") {
                self.add(key, variable, path.to_string_lossy());
            } else if let Ok(password) = read_text(&path) {
                self.add(key, variable, password.trim());
            } else {
                // The value is not repeated, because it may be the password itself.
                let fix = format!("it must name a readable file in {SECRETS_DIRECTORY} that holds the password");
                self.found.problems.push(format!("{variable}: {fix}"));
            }
        }
    }

    fn bitnami_certificates(&mut self) {
        const ORIGIN: &str = "kafka.environment";
        let find = |name: &str| {
            let mut paths = BITNAMI_DIRECTORIES.iter().map(|directory| format!("{directory}/kafka.{name}"));
            paths.find(|path| Path::new(path).exists())
        };
        let is_pem = self.variables.get("KAFKA_TLS_TYPE").is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
        let extension = if is_pem { "pem" } else { "jks" };
        self.copy("ssl.client.auth", "KAFKA_TLS_CLIENT_AUTH");
        for listener in self.listeners_with(SecurityProtocol::uses_tls) {
            let variable = format!("KAFKA_TLS_{}_CLIENT_AUTH", listener.to_uppercase());
            self.copy(&format!("listener.name.{listener}.ssl.client.auth"), &variable);
        }
        self.copy("ssl.truststore.location", "KAFKA_TLS_TRUSTSTORE_FILE");
        let Some(key_store) = find(&format!("keystore.{extension}")) else { return };
        self.add("ssl.keystore.location", ORIGIN, key_store);
        // The image requires client certificates by default.
        self.add("ssl.client.auth", ORIGIN, "required");
        let key = find("keystore.key").filter(|_| is_pem);
        for (key, path) in
            [("ssl.keystore.key.location", key), ("ssl.truststore.location", find(&format!("truststore.{extension}")))]
        {
            path.into_iter().for_each(|path| self.add(key, ORIGIN, path));
        }
        for key in ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"] {
            self.copy(key, "KAFKA_CERTIFICATE_PASSWORD");
        }
    }

    /// Bitnami's users. The image's default user and password are not created.
    fn bitnami_users(&mut self) {
        const VARIABLE: &str = "KAFKA_CLIENT_USERS";
        let variables = self.variables;
        let list = |name: &str| -> Vec<&str> {
            let items = variables.get(name).map_or("", String::as_str).split([',', ';', ' ']);
            items.filter(|item| !item.is_empty()).collect()
        };
        let (names, passwords) = (list(VARIABLE), list("KAFKA_CLIENT_PASSWORDS"));
        if names.len() != passwords.len() {
            let problem = format!("{VARIABLE} and KAFKA_CLIENT_PASSWORDS must have the same number of entries");
            return self.found.problems.push(problem);
        }
        if names.is_empty() {
            return;
        }
        let users = || names.iter().zip(&passwords);
        let scram: Vec<String> = users().map(|(name, password)| format!("{name}={password}")).collect();
        let quoted = |password: &str| password.replace('\\', "\\\\").replace('"', "\\\"");
        let plain: String = users().map(|(name, password)| format!(" user_{name}=\"{}\"", quoted(password))).collect();
        self.add("sasl.enabled.mechanisms", VARIABLE, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        self.add("sasl.scram.users", VARIABLE, scram.join(","));
        for listener in self.listeners_with(SecurityProtocol::uses_sasl) {
            let key = format!("listener.name.{listener}.plain.sasl.jaas.config");
            self.add(&key, VARIABLE, format!("{PLAIN_MODULE} required{plain};"));
        }
    }
}
