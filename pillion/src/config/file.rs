//! Reads a configuration file, whose extension decides its format.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::{debezium, redaction};

/// The largest file that the configuration reads, in bytes.
pub(super) const FILE_BYTES_MAX: usize = 1 << 20;

/// The most punctuation in a TOML file, outside comments. The parser needs up to a kilobyte for each part of a key.
const TOML_PARTS_MAX: usize = 20_000;

/// The format of a configuration file.
pub(super) enum Format {
    /// Pillion's own format.
    Toml(toml::Table),
    /// Kafka's `server.properties`.
    Kafka,
    /// A Debezium connector in Kafka Connect's JSON.
    ConnectJson,
    /// A Debezium connector's properties, or Debezium Server's.
    DebeziumProperties,
}

/// Reads the file at `path`, and returns its format and its text.
///
/// # Errors
/// A sentence with the path and the cause. It never quotes a value, which may be a password.
pub(super) fn read(path: &Path) -> Result<(Format, String), String> {
    let (name, text) = (path.display(), read_text(path)?);
    let format = match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("json") => Format::ConnectJson,
        Some("properties") if debezium::is_properties(&text) => Format::DebeziumProperties,
        Some("properties") => Format::Kafka,
        Some("toml") => Format::Toml(parse_toml(path, &text)?),
        Some("yaml" | "yml") => {
            return Err(format!(
                "{name} is YAML, which --config does not read; export a Strimzi KafkaConnector with \
                 `kubectl get kafkaconnector NAME -o jsonpath='{{.spec.config}}' > NAME.json`"
            ));
        }
        _ => Format::Toml(parse_toml(path, &text).map_err(|problem| {
            format!("{problem}. If it is a file of Kafka or Debezium, its name must end in .properties or .json")
        })?),
    };
    Ok((format, text))
}

/// Reads a text file, which is UTF-8, or UTF-16 with a byte order mark.
///
/// # Errors
/// A sentence with the path and the cause.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let name = redaction::masked(&path.to_string_lossy());
    let bytes = read_bytes(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!("{name} is larger than 1 MiB, the limit for a configuration file; check the path"));
    }
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed || text.contains('\0') {
        return Err(format!("{name} is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8"));
    }
    // It would become an invisible part of a key.
    if text.contains('\u{feff}') {
        return Err(format!("{name} has a byte order mark after its start, as joined files do; remove it"));
    }
    Ok(text.into_owned())
}

/// Reads a file that can only be TOML.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_toml(path: &Path) -> Result<toml::Table, String> {
    parse_toml(path, &read_text(path)?)
}

/// Reads one byte more than the limit at most. A pipe is empty once it was read, so its content is kept: a reload
/// would otherwise reset every setting to its default.
fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    static PIPES: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());
    if let Some(bytes) = PIPES.lock().get(path) {
        return Ok(bytes.clone());
    }
    let (file, mut bytes) = (std::fs::File::open(path)?, Vec::new());
    (&file).take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if !file.metadata()?.is_file() {
        PIPES.lock().insert(path.to_owned(), bytes.clone());
    }
    Ok(bytes)
}

fn parse_toml(path: &Path, text: &str) -> Result<toml::Table, String> {
    let name = path.display();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    if lines.map(|line| line.matches(['.', ',', '=', '[', '{']).count()).sum::<usize>() > TOML_PARTS_MAX {
        return Err(format!(
            "{name} has more than {TOML_PARTS_MAX} keys and values; check that it is a configuration file"
        ));
    }
    text.parse().map_err(|error| format!("{name} is not TOML: {}", toml_problem(text, &error)))
}

/// The parser's position and reason, and the key of that line. The parser's own text would quote the line.
fn toml_problem(text: &str, error: &toml::de::Error) -> String {
    let reason = error.message().trim_end();
    // The reason quotes a number that does not fit, which may be a password.
    let quotes_number = reason.as_bytes().windows(5).any(|digits| digits.iter().all(u8::is_ascii_digit));
    let reason = if quotes_number { "the number is too large; put it in quotes" } else { reason };
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else { return reason.to_owned() };
    let line_start = before.rfind('\n').map_or(0, |end| end + 1);
    let (line, column) = (before.matches('\n').count() + 1, before[line_start..].chars().count() + 1);
    let key_of = |line: &str| line.split_once('=').map(|(key, _)| key.trim().to_owned());
    let Some(key) = text[line_start..].lines().next().and_then(key_of) else {
        return format!("line {line}, column {column}: {reason}");
    };
    // Kafka's keys may begin with each other, but TOML takes `a.b` for a table once there is an `a.b.c`.
    let extends = |long: &str, short: &str| long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'));
    let longer = before.lines().filter_map(key_of).find_map(|earlier| match extends(&key, &earlier) {
        true => Some(key.clone()),
        false => extends(&earlier, &key).then_some(earlier),
    });
    match longer.filter(|longer| redaction::is_printable_key(longer, true)) {
        Some(longer) => format!(
            "line {line}, column {column}: {reason}. TOML allows no dotted key that begins with another one; put this key in \
             quotes: \"{longer}\" = …"
        ),
        None if redaction::is_printable_key(&key, true) => format!("line {line}, column {column}, key {key}: {reason}"),
        None => format!("line {line}, column {column}: {reason}"),
    }
}
