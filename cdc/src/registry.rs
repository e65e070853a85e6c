//! A client of Confluent's Schema Registry API, which gives an Avro schema the id that its records carry.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pillion_tls::{Source, Store, Trust, TrustStore, Verifier};
use pillion_trace_context::{TlsFailure, http_client};
use ring::digest::{SHA256, digest};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use thiserror::Error;

use crate::capture::avro::{RegistryOptions, RegistryServer};
use crate::config::ConnectorConfig;
use crate::handle::Connector;

const ACCEPTED_TYPES: &str = "application/vnd.schemaregistry.v1+json, application/json";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A response may repeat the schema, and a table can have 1,600 columns.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
const REASON_CHARS_MAX: usize = 500;
const CACHED_IDS_MAX: usize = 4096;
const SUBJECT_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Why a schema has no id. No message contains credentials.
#[derive(Debug, Error)]
pub(crate) enum RegistryError {
    #[error("the Avro format needs a schema registry. Set schema.registry.url")]
    NoServer,
    #[error("the schema registry at {url} is unavailable: {reason}")]
    Unavailable { url: String, reason: String },
    #[error(
        "the schema registry refused the table's new schema as incompatible with subject {subject}: {reason}. Relax the subject's compatibility level (PUT {url}/config/{subject} with {{\"compatibility\":\"NONE\"}})"
    )]
    Incompatible { url: String, subject: String, reason: String },
    #[error(
        "the schema registry at {url} denied access to subject {subject} (HTTP {status}). Check basic.auth.user.info and that user's permissions"
    )]
    Denied { url: String, subject: String, status: u16 },
    #[error(
        "subject {subject} does not contain the table's schema, and auto.register.schemas is false. Set it to true, or register this schema: {schema}"
    )]
    NotRegistered { subject: String, schema: String },
    #[error(
        "the schema registry at {url} returned no id for subject {subject}: {reason}. Check that schema.registry.url is the base URL of a Confluent-compatible API, and that the subject is writable"
    )]
    Refused { url: String, subject: String, reason: String },
    #[error(
        "the schema registry's CA certificates cannot be loaded: {0}. Set schema.registry.ssl.ca.location to a readable PEM file"
    )]
    Certificates(String),
}

impl RegistryError {
    /// Whether the same call may succeed later. Every other error needs an operator.
    pub(crate) fn is_retryable(&self) -> bool {
        matches!(self, RegistryError::Unavailable { .. })
    }
}

/// The members of the API's success and error responses that the client reads.
#[derive(Default, Deserialize)]
struct Response {
    id: Option<u32>,
    schema: Option<String>,
    error_code: Option<u32>,
    message: Option<String>,
}

/// A registry's servers, and the ids that they have returned.
pub(crate) struct Registry {
    /// The server that last responded is first.
    servers: Vec<RegistryServer>,
    tls: Option<ClientConfig>,
    auto_register: bool,
    /// By subject and the schema's digest. PostgreSQL describes a table again after every ANALYZE.
    ids: HashMap<(String, Vec<u8>), u32>,
}

impl Registry {
    /// Creates a client without connecting. It reads the CA certificates if a server uses HTTPS.
    pub(crate) fn new(options: &RegistryOptions) -> Result<Registry, RegistryError> {
        let servers = options.servers();
        let uses_tls = servers.iter().any(|server| server.url.starts_with("https:"));
        let tls = uses_tls.then(|| tls_config(options.ca_file.as_deref())).transpose();
        let tls = tls.map_err(RegistryError::Certificates)?;
        Ok(Registry { servers, tls, auto_register: options.auto_register, ids: HashMap::new() })
    }

    /// Returns the id of `schema` under `subject`, and registers it if it is new. Each server is tried once, for up to
    /// ten seconds. The call is idempotent, so it may be cancelled and repeated.
    pub(crate) async fn register(&mut self, subject: &str, schema: &str) -> Result<u32, RegistryError> {
        let key = (subject.to_owned(), digest(&SHA256, schema.as_bytes()).as_ref().to_vec());
        if let Some(id) = self.ids.get(&key) {
            return Ok(*id);
        }
        let id = self.ask_any_server(subject, schema, self.auto_register).await?;
        if self.ids.len() >= CACHED_IDS_MAX {
            self.ids.clear();
        }
        self.ids.insert(key, id);
        Ok(id)
    }

    /// Returns the id of `schema` under `subject`. It registers nothing.
    pub(crate) async fn find(&mut self, subject: &str, schema: &str) -> Result<u32, RegistryError> {
        self.ask_any_server(subject, schema, false).await
    }

    /// Checks that a server responds and lets this user read `subject`, which need not exist. It registers nothing.
    pub(crate) async fn check(&mut self, subject: &str) -> Result<(), RegistryError> {
        match self.ask_any_server(subject, r#""string""#, false).await {
            Ok(_) | Err(RegistryError::NotRegistered { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn ask_any_server(&mut self, subject: &str, schema: &str, registers: bool) -> Result<u32, RegistryError> {
        let mut outcome = Err(RegistryError::NoServer);
        for _ in 0..self.servers.len() {
            outcome = self.ask_first_server(subject, schema, registers).await;
            if !outcome.as_ref().is_err_and(RegistryError::is_retryable) {
                break;
            }
            self.servers.rotate_left(1);
        }
        outcome
    }

    async fn ask_first_server(&self, subject: &str, schema: &str, registers: bool) -> Result<u32, RegistryError> {
        let server = &self.servers[0];
        let action = if registers { "/versions" } else { "" };
        let target = format!("{}/subjects/{}{action}", server.url, utf8_percent_encode(subject, SUBJECT_ESCAPES));
        let body = serde_json::json!({ "schema": schema }).to_string();
        let sent = http_client::request(self.tls.clone(), REQUEST_TIMEOUT, RESPONSE_BYTES_MAX, |client| {
            let request = client
                .post(target)
                .header("content-type", http_client::JSON)
                .header("accept", ACCEPTED_TYPES)
                .body(body);
            server
                .credentials
                .iter()
                .fold(request, |request, credentials| request.header("authorization", credentials.header()))
        })
        .await;

        let (url, subject) = (server.url.clone(), subject.to_owned());
        let response = match sent {
            Ok(response) => response,
            Err(error) => {
                let mut reason = error.to_string();
                if TlsFailure::find(&error).is_some_and(|failure| failure.is_untrusted()) {
                    reason.push_str(". Set schema.registry.ssl.ca.location to the certificate of its CA");
                }
                return Err(RegistryError::Unavailable { url, reason });
            }
        };
        let status = response.status().as_u16();
        let body: Response = serde_json::from_slice(response.body()).unwrap_or_default();
        let reason = describe(status, body.message.as_deref());
        match (status, body.id, body.error_code) {
            (200..=299, Some(id), _) => Ok(id),
            (408 | 429 | 500.., ..) => Err(RegistryError::Unavailable { url, reason }),
            (401 | 403, ..) => Err(RegistryError::Denied { url, subject, status }),
            (409, ..) => Err(RegistryError::Incompatible { url, subject, reason }),
            // The subject or the schema is unknown. Any other 404 means that the URL is wrong.
            (404, _, Some(40401 | 40403)) if !registers => {
                Err(RegistryError::NotRegistered { subject, schema: schema.to_owned() })
            }
            _ => Err(RegistryError::Refused { url, subject, reason }),
        }
    }
}

/// Whether a connector writes Avro, and a topic has its prefix or receives one of its tables.
pub fn writes_avro_to(connector: &Connector, topic: &str) -> bool {
    let has_prefix = topic.starts_with(&connector.capture.join_topic(&[connector.capture.topic_prefix(), ""]));
    connector.capture.uses_avro() && (has_prefix || connector.status.tables().any(|table| table.topic == topic))
}

/// Reads a schema from a connector's registry. Its servers share `timeout`.
///
/// # Errors
/// The last server's failure, without its address, because every reader of the topic may see it.
pub async fn fetch_schema(
    config: &ConnectorConfig,
    id: u32,
    timeout: Duration,
    bytes_max: usize,
) -> Result<String, String> {
    let Registry { servers, tls, .. } = Registry::new(&config.capture.registry)
        .map_err(|_| "the schema registry's CA certificates cannot be loaded")?;
    let (timeout, mut reason) = (timeout / servers.len().max(1) as u32, String::new());
    for server in servers {
        let url = format!("{}/schemas/ids/{id}", server.url);
        let sent = http_client::request(tls.clone(), timeout, bytes_max, |client| {
            let request = client.get(url).header("accept", ACCEPTED_TYPES);
            server
                .credentials
                .iter()
                .fold(request, |request, credentials| request.header("authorization", credentials.header()))
        })
        .await;
        reason = match sent.map(|response| (serde_json::from_slice(response.body()), response.status())) {
            Ok((Ok(Response { schema: Some(schema), .. }), _)) => return Ok(schema),
            Ok((_, status)) => describe(status.as_u16(), None),
            Err(error) => error.to_string(),
        };
    }
    Err(format!("the schema registry did not return schema {id}: {reason}"))
}

/// The status and the beginning of the registry's message, on one line.
fn describe(status: u16, message: Option<&str>) -> String {
    let Some(message) = message else { return format!("HTTP {status}") };
    let printable = message.chars().map(|character| if character.is_control() { ' ' } else { character });
    format!("{} (HTTP {status})", printable.take(REASON_CHARS_MAX).collect::<String>())
}

fn tls_config(ca_file: Option<&Path>) -> Result<ClientConfig, String> {
    let trust = match ca_file {
        // A PEM error may quote the file, which may contain a private key.
        Some(path) if path.is_file() => {
            Store::Trusted(TrustStore::new(Source::file("the schema registry's trust store", path))).register();
            let certificates = CertificateDer::pem_file_iter(path);
            let certificates = certificates.map_err(|error| format!("{}: {error}", path.display()))?;
            match Trust::of_certificates(certificates.map_while(Result::ok).collect()) {
                Ok(trust) => trust,
                Err(pillion_tls::ErrorKind::NoCertificate) => return Err(format!("{} has none", path.display())),
                Err(problem) => return Err(format!("{}: {problem}", path.display())),
            }
        }
        Some(path) => return Err(format!("{} is not a file", path.display())),
        None => Trust::of_system(http_client::system_roots()).ok_or("this system has none")?,
    };
    let versions = ClientConfig::builder_with_provider(pillion_tls::crypto_provider().into())
        .with_safe_default_protocol_versions();
    Ok(Verifier::new(trust, true).install(versions.map_err(|error| error.to_string())?).with_no_client_auth())
}
