//! The error for security settings that cannot be used.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use thiserror::Error;

/// A TLS or SASL setting that is missing, invalid or not supported. The message is complete, and holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct SecurityConfigError(String);

impl SecurityConfigError {
    /// `subject` is the key or the listener that the problem is about.
    pub(super) fn new(subject: impl Display, problem: impl Display) -> Self {
        Self(format!("{subject}: {problem}"))
    }
}

impl From<pillion_tls::TlsError> for SecurityConfigError {
    fn from(error: pillion_tls::TlsError) -> Self {
        Self(error.to_string())
    }
}

/// Reads a file that a setting names. The error is a complete description. Blocks.
pub(super) fn read_file(path: &Path, bytes_max: usize) -> Result<Vec<u8>, String> {
    let read = || {
        let mut content = Vec::new();
        File::open(path)?.take(bytes_max as u64 + 1).read_to_end(&mut content)?;
        if content.len() > bytes_max {
            return Err(io::Error::other(format!("it is larger than {bytes_max} bytes")));
        }
        Ok(content)
    };
    read().map_err(|error| format!("cannot read {}: {error}", path.display()))
}
