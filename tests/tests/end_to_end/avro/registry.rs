//! A schema registry of the tests' own, which follows Confluent's published API, and a decoder for its records.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, Result};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

pub(super) const USER_INFO: &str = "capture:open-sesame";
const AUTHORIZATION: &str = "Basic Y2FwdHVyZTpvcGVuLXNlc2FtZQ==";

/// The registry's contents, and the settings that tests change.
#[derive(Default)]
pub(super) struct State {
    /// A schema's id is its index plus one.
    schemas: Vec<Value>,
    /// The ids of each subject's versions.
    pub(super) subjects: HashMap<String, Vec<usize>>,
    /// The status of every response during an outage.
    pub(super) outage: Option<u16>,
    /// Whether the compatibility level is NONE instead of BACKWARD.
    pub(super) accepts_any_schema: bool,
}

/// An HTTPS server that requires [`USER_INFO`]. It ends with the test's runtime.
pub(super) struct Registry {
    pub(super) url: String,
    pub(super) certificate: NamedTempFile,
    state: Arc<Mutex<State>>,
}

impl Registry {
    pub(super) async fn start() -> Result<Registry> {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let certificate = NamedTempFile::new()?;
        std::fs::write(&certificate, identity.cert.pem())?;
        let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(pillion_tls::crypto_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key)?;
        let (listener, tls) = (TcpListener::bind("127.0.0.1:0").await?, TlsAcceptor::from(Arc::new(config)));
        let registry =
            Registry { url: format!("https://{}", listener.local_addr()?), certificate, state: Arc::default() };
        let state = Arc::clone(&registry.state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, tls.clone(), Arc::clone(&state)));
            }
        });
        Ok(registry)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Decodes a key or value in Confluent's framing, whose schema must be a version of `subject`.
    pub(super) fn decode(&self, subject: &str, bytes: &[u8]) -> Value {
        let (&[magic, a, b, c, d], mut datum) = bytes.split_first_chunk().unwrap();
        let (id, state) = (u32::from_be_bytes([a, b, c, d]) as usize, self.state());
        assert!(magic == 0 && state.subjects[subject].contains(&id), "{subject}: {bytes:?}");
        let schema = &state.schemas[id - 1];
        let value = read(schema, schema, &mut datum);
        assert!(datum.is_empty(), "bytes remain after {value}");
        value
    }
}

async fn serve(stream: TcpStream, tls: TlsAcceptor, state: Arc<Mutex<State>>) -> Result<()> {
    let mut stream = BufReader::new(tls.accept(stream).await?);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").context("no body")?.parse()?];
    stream.read_exact(&mut body).await?;
    let request: Value = serde_json::from_slice(&body)?;
    let schema = serde_json::from_str(request["schema"].as_str().context("no schema")?)?;
    let path = head.split(' ').nth(1).context("no path")?;

    let (status, body) = match header("authorization: ") {
        Some(AUTHORIZATION) => state.lock().unwrap().respond(path, schema),
        _ => error(401, 401, "Unauthorized"),
    };
    let body = body.to_string();
    let response = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await?;
    Ok(stream.shutdown().await?)
}

fn error(status: u16, code: u32, message: &str) -> (u16, Value) {
    (status, json!({ "error_code": code, "message": message }))
}

impl State {
    fn respond(&mut self, path: &str, schema: Value) -> (u16, Value) {
        if let Some(status) = self.outage {
            return error(status, 50001, "Error in the backend data store");
        }
        let (subject, registers) = match path.split('/').collect::<Vec<_>>()[..] {
            ["", "subjects", subject] => (subject, false),
            ["", "subjects", subject, "versions"] => (subject, true),
            _ => return error(404, 404, "HTTP 404 Not Found"),
        };
        let versions = self.subjects.get(subject).map_or(&[][..], Vec::as_slice);
        if let Some(id) = versions.iter().find(|id| self.schemas[*id - 1] == schema) {
            return (200, json!({ "id": id }));
        }
        match versions.last() {
            None if !registers => error(404, 40401, "Subject not found"),
            Some(_) if !registers => error(404, 40403, "Schema not found"),
            Some(id) if !self.accepts_any_schema && !can_read(&schema, &self.schemas[id - 1]) => {
                error(409, 409, "Schema being registered is incompatible with an earlier schema")
            }
            _ => {
                self.schemas.push(schema);
                self.subjects.entry(subject.to_owned()).or_default().push(self.schemas.len());
                (200, json!({ "id": self.schemas.len() }))
            }
        }
    }
}

/// Backward compatibility of a table's columns, simplified: each keeps its type, or is new and has a default.
fn can_read(new: &Value, old: &Value) -> bool {
    let columns = |schema| find_record(schema, "Value").unwrap_or(schema)["fields"].as_array().unwrap();
    columns(new).iter().all(|column| match columns(old).iter().find(|known| known["name"] == column["name"]) {
        Some(known) => known["type"] == column["type"],
        None => column.get("default").is_some(),
    })
}

fn find_record<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    match schema {
        Value::Object(_) if schema["type"] == "record" && schema["name"] == name => Some(schema),
        Value::Object(members) => members.values().find_map(|part| find_record(part, name)),
        Value::Array(parts) => parts.iter().find_map(|part| find_record(part, name)),
        _ => None,
    }
}

/// Decodes one datum of `schema`, which is a part of `root`. Bytes become an array of numbers.
fn read(root: &Value, schema: &Value, input: &mut &[u8]) -> Value {
    if let Some(branches) = schema.as_array() {
        return read(root, &branches[read_long(input) as usize], input);
    }
    match schema.get("type").unwrap_or(schema).as_str().unwrap() {
        "null" => Value::Null,
        "boolean" => json!(input.split_off_first() == Some(&1)),
        "int" | "long" => json!(read_long(input)),
        "double" => json!(f64::from_le_bytes(input.split_off(..8).unwrap().try_into().unwrap())),
        "bytes" => json!(read_bytes(input)),
        "string" => json!(str::from_utf8(read_bytes(input)).unwrap()),
        "array" => {
            let mut items = Vec::new();
            while let count @ 1.. = read_long(input) {
                items.extend((0..count).map(|_| read(root, &schema["items"], input)));
            }
            Value::Array(items)
        }
        "record" => {
            let fields = schema["fields"].as_array().unwrap().iter();
            fields.map(|field| (field["name"].as_str().unwrap(), read(root, &field["type"], input))).collect()
        }
        name => read(root, find_record(root, name.rsplit('.').next().unwrap()).unwrap(), input),
    }
}

fn read_bytes<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    let length = read_long(input) as usize;
    input.split_off(..length).unwrap()
}

fn read_long(input: &mut &[u8]) -> i64 {
    let length = input.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    let bytes = input.split_off(..length).unwrap();
    let zigzag = bytes.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
    (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
}
