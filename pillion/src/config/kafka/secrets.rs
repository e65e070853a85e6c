//! The certificates and users that Kafka's start script and container images take from variables other than broker keys.
//!
//! They apply only to listeners that use them, and only where no layer sets the key.

use std::collections::BTreeMap;
use std::path::Path;

use pillion_broker::SecurityProtocol;

use super::bitnami::{self, PASSWORDS, USERS};
use super::jvm::{KAFKA_OPTS, SystemProperties};
use super::{Property, Translation, jaas};
use crate::config::file::read_text;

/// The directory of the files that Apache's and Confluent's variables name.
const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";
/// Apache's and Confluent's variables, which name a store or a file with its password, and their keys.
const SECRET_FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];
/// The origin of the settings that an image has without any variable.
const IMAGE: &str = "kafka.environment";
const BITNAMI_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// The keys whose own variables Apache's and Confluent's images overwrite from [`SECRET_FILES`], which they do if a
/// listener's name ends with SSL.
pub(super) fn overwritten_keys(variables: &BTreeMap<String, String>) -> impl Iterator<Item = &'static str> {
    let has_ssl = variables.get("KAFKA_ADVERTISED_LISTENERS").is_some_and(|listeners| listeners.contains("SSL://"));
    let has_client_auth = variables.get("KAFKA_SSL_CLIENT_AUTH").is_some_and(|value| value.contains("requ"));
    SECRET_FILES.into_iter().filter_map(move |(variable, key)| {
        let exists = Path::new(SECRETS_DIRECTORY).join(variables.get(variable)?).exists();
        (exists && has_ssl && (has_client_auth || !key.starts_with("ssl.truststore."))).then_some(key)
    })
}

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
            self.users(has_image);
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

    /// In Bitnami's image, a mounted JAAS file takes precedence over the variables with users, and those over any other
    /// JAAS file.
    fn users(&mut self, has_image: bool) {
        let properties = SystemProperties::of(self.variables);
        let mut file = properties.jaas_file();
        if has_image {
            if let Some(path) = bitnami::mounted_file(self.variables, "kafka_jaas.conf") {
                let mounted = Property { name: IMAGE.to_owned(), value: path.to_string_lossy().into_owned() };
                self.jaas_file(&mounted, &properties);
                self.add("sasl.enabled.mechanisms", IMAGE, BITNAMI_MECHANISMS);
                self.add_plain_users(IMAGE, &[]);
                return self.bitnami_users();
            }
            self.bitnami_users();
            // Until version 3.3 the image wrote this file itself, so compose files still name it.
            let is_generated = |path: &str| path.starts_with("/opt/bitnami/") && path.ends_with("/kafka_jaas.conf");
            file = file.filter(|file| !is_generated(&file.value) || Path::new(&file.value).exists());
            file.iter_mut().for_each(|file| file.value = bitnami::relocated(self.variables, &file.value));
        }
        let Some(file) = file else { return };
        if !self.found.settings.is_empty() {
            let warning = format!("{USERS} replaces the PLAIN users of {}, as in Bitnami's image", file.value);
            self.found.warnings.push(warning);
        }
        self.jaas_file(&file, &properties);
    }

    fn jaas_file(&mut self, Property { name: variable, value: path }: &Property, properties: &SystemProperties) {
        let malformed = || format!("{path} is not a JAAS file; check its braces, quotes and comments");
        let sections = match read_text(Path::new(path)).and_then(|text| jaas::sections(&text).ok_or_else(malformed)) {
            Ok(sections) => sections,
            Err(problem) if [KAFKA_OPTS, IMAGE].contains(&variable.as_str()) => {
                return self.found.problems.push(format!("{variable}: {problem}"));
            }
            // The other variables may be meant for another Java program.
            Err(problem) => return self.found.warnings.push(format!("{variable} is ignored: {problem}")),
        };
        for listener in self.listeners_with(SecurityProtocol::uses_sasl) {
            let named = |wanted: &str| Vec::from_iter(sections.iter().filter(|(name, _)| name == wanted));
            let own = Some(named(&format!("{listener}.KafkaServer"))).filter(|own| !own.is_empty());
            let found = own.unwrap_or_else(|| named("KafkaServer"));
            let Some((name, section)) = found.last() else { continue };
            if found.len() > 1 {
                let fix = "only the last applies, and Kafka would not start. Remove the others";
                self.found.warnings.push(format!("{path} has several sections {name}; {fix}"));
            }
            let modules = jaas::expanded(section, properties);
            for (mechanism, module) in [("plain", "PlainLoginModule"), ("oauthbearer", "OAuthBearerLoginModule")] {
                if modules.contains(module) {
                    self.add(&format!("listener.name.{listener}.{mechanism}.sasl.jaas.config"), variable, &modules);
                }
            }
        }
    }

    fn secret_files(&mut self) {
        for (variable, key) in SECRET_FILES {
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
        let variables = self.variables;
        let find = |name: &str| {
            let path = bitnami::mounted_file(variables, format!("certs/kafka.{name}"))?;
            Some(path.to_string_lossy().into_owned())
        };
        let is_pem = self.variables.get("KAFKA_TLS_TYPE").is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
        let extension = if is_pem { "pem" } else { "jks" };
        self.copy("ssl.client.auth", "KAFKA_TLS_CLIENT_AUTH");
        for listener in self.listeners_with(SecurityProtocol::uses_tls) {
            let variable = format!("KAFKA_TLS_{}_CLIENT_AUTH", listener.to_uppercase());
            self.copy(&format!("listener.name.{listener}.ssl.client.auth"), &variable);
        }
        if let Some((variable, path)) = variables.get_key_value("KAFKA_TLS_TRUSTSTORE_FILE") {
            self.add("ssl.truststore.location", variable, bitnami::relocated(variables, path));
        }
        let Some(key_store) = find(&format!("keystore.{extension}")) else { return };
        self.add("ssl.keystore.location", IMAGE, key_store);
        // The image requires client certificates by default.
        self.add("ssl.client.auth", IMAGE, "required");
        let key = find("keystore.key").filter(|_| is_pem);
        for (key, path) in
            [("ssl.keystore.key.location", key), ("ssl.truststore.location", find(&format!("truststore.{extension}")))]
        {
            path.into_iter().for_each(|path| self.add(key, IMAGE, path));
        }
        for key in ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"] {
            self.copy(key, "KAFKA_CERTIFICATE_PASSWORD");
        }
    }

    /// Bitnami's users. The image's default password is never used.
    fn bitnami_users(&mut self) {
        let variables = self.variables;
        let list = |name: &str| -> Vec<&str> {
            let items = variables.get(name).map_or("", String::as_str).split([',', ';', ' ', '\t', '\r', '\n']);
            items.filter(|item| !item.is_empty()).collect()
        };
        let (mut names, passwords) = (list(USERS), list(PASSWORDS));
        if names.is_empty() && passwords.len() == 1 {
            names.push("user");
        }
        if names.len() != passwords.len() {
            return self.found.problems.push(format!("{USERS} and {PASSWORDS} must have the same number of entries"));
        }
        if variables.get("KAFKA_INTER_BROKER_USER").is_some_and(|user| !names.contains(&user.as_str())) {
            let warning = format!("KAFKA_INTER_BROKER_USER is not created; if clients use it, add it to {USERS}");
            self.found.warnings.push(warning);
        }
        if names.is_empty() {
            return;
        }
        let users: Vec<_> = names.into_iter().zip(passwords).collect();
        let scram: Vec<String> = users.iter().map(|(name, password)| format!("{name}={password}")).collect();
        self.add("sasl.enabled.mechanisms", USERS, BITNAMI_MECHANISMS);
        self.add("sasl.scram.users", USERS, scram.join(","));
        self.add_plain_users(USERS, &users);
    }

    fn add_plain_users(&mut self, variable: &str, users: &[(&str, &str)]) {
        let options = users.iter().map(|(name, password)| (format!("user_{name}"), (*password).to_owned()));
        let line = jaas::line(PLAIN_MODULE, options);
        for listener in self.listeners_with(SecurityProtocol::uses_sasl) {
            self.add(&format!("listener.name.{listener}.plain.sasl.jaas.config"), variable, &line);
        }
    }
}
