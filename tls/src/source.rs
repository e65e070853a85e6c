//! The location of a store, in a file or in a setting's own value, and the detection of its format.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::{ErrorKind, TlsError};

/// Largest store that is read. The CA certificates of a whole operating system take 250 KiB.
const BYTES_MAX: u64 = 4 << 20;

/// A file or an inline text with keys or certificates, and the setting that names it in errors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    setting: String,
    location: Location,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Location {
    File(PathBuf),
    Inline(Hidden<Vec<u8>>),
}

impl Source {
    /// A file, such as `ssl.keystore.location` names. It is read each time the store is loaded.
    pub fn file(setting: impl Into<String>, path: impl Into<PathBuf>) -> Self {
        Self { setting: setting.into(), location: Location::File(path.into()) }
    }

    /// The content itself, such as the value of `ssl.keystore.key`. PEM text may have lost its line breaks.
    pub fn inline(setting: impl Into<String>, content: impl Into<Vec<u8>>) -> Self {
        Self { setting: setting.into(), location: Location::Inline(Hidden(content.into())) }
    }

    /// The name of the setting.
    #[must_use]
    pub fn setting(&self) -> &str {
        &self.setting
    }

    /// The setting, with its file if it has one.
    pub(crate) fn name(&self) -> String {
        self.path().map_or_else(|| self.setting.clone(), |path| format!("{} ({})", self.setting, path.display()))
    }

    fn path(&self) -> Option<&Path> {
        match &self.location {
            Location::File(path) => Some(path),
            Location::Inline(_) => None,
        }
    }

    pub(crate) fn error(&self, kind: ErrorKind) -> TlsError {
        TlsError { setting: self.setting.clone(), path: self.path().map(Path::to_owned), kind }
    }

    pub(crate) fn read(&self) -> Result<Vec<u8>, TlsError> {
        match &self.location {
            Location::Inline(content) => Ok(content.0.clone()),
            Location::File(path) => read_bounded(path).map_err(|error| self.error(ErrorKind::Read(Arc::new(error)))),
        }
    }

    /// The format of `content`, which was read from this source.
    pub(crate) fn format(&self, content: &[u8]) -> Result<Format, TlsError> {
        match content {
            [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => {
                let name = self.path().map_or_else(|| "FILE".to_owned(), |path| path.display().to_string());
                Err(self.error(ErrorKind::JavaKeyStore(name)))
            }
            // An ASN.1 sequence of more than 127 bytes. No UTF-8 text starts like this.
            [0x30, 0x80..=0x84, ..] => Ok(Format::Der),
            _ => Ok(Format::Pem),
        }
    }
}

/// The encoding of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Pem,
    /// PKCS#12, or a single binary certificate.
    Der,
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > BYTES_MAX {
        return Err(io::Error::other("it is larger than 4 MiB; expected a PEM or PKCS#12 file"));
    }
    Ok(content)
}

/// A value that debug output does not show.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Hidden<T>(pub(crate) T);

impl<T> fmt::Debug for Hidden<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("********")
    }
}
