//! Errors from loading keys and certificates. Each names the setting and the file, and none quotes their content.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use thiserror::Error;

/// A TLS setting that cannot be used. The message is complete: there is no separate `source()`.
#[derive(Debug, Clone, Error)]
#[error("{setting}{}: {kind}", path.as_ref().map(|path| format!(" ({})", path.display())).unwrap_or_default())]
pub struct TlsError {
    /// The setting, as the user wrote it.
    pub setting: String,
    /// The file that the setting names, if it names one.
    pub path: Option<PathBuf>,
    /// The cause.
    pub kind: ErrorKind,
}

impl TlsError {
    /// An error about a setting, with its cause and fix in `reason`.
    #[must_use]
    pub fn invalid(setting: &str, reason: impl Into<String>) -> Self {
        Self { setting: setting.to_owned(), path: None, kind: ErrorKind::Invalid(reason.into()) }
    }
}

/// The cause of a [`TlsError`].
#[derive(Debug, Clone, Error)]
pub enum ErrorKind {
    /// The file is missing, unreadable or too large.
    #[error("cannot read the file: {0}")]
    Read(Arc<io::Error>),
    /// The store holds no certificate.
    #[error("no certificate found; expected PEM (-----BEGIN CERTIFICATE-----) or PKCS#12")]
    NoCertificate,
    /// The store holds no private key.
    #[error("no private key found; expected PEM (-----BEGIN PRIVATE KEY-----) or PKCS#12")]
    NoPrivateKey,
    /// The store or key is encrypted, and no password is set.
    #[error("it is encrypted, but no password is set; set {0}")]
    PasswordMissing(&'static str),
    /// The password does not decrypt the store or key.
    #[error("the password is wrong, or the content is corrupt; check {0}")]
    WrongPassword(&'static str),
    /// The file is in one of Java's proprietary formats.
    #[error(
        "Java's JKS and JCEKS formats are not supported; convert the file with `keytool -importkeystore \
         -srckeystore {0} -destkeystore {0}.p12 -deststoretype PKCS12` and use the new file"
    )]
    JavaKeyStore(String),
    /// The private key belongs to another certificate.
    #[error("the private key does not match the certificate; the first certificate must be the one issued for the key")]
    KeyMismatch,
    /// The certificate has expired.
    #[error("the certificate for {subject} expired on {date}; renew it")]
    Expired {
        /// The certificate's subject.
        subject: String,
        /// The end of its validity.
        date: String,
    },
    /// The certificate's validity has not begun.
    #[error("the certificate for {subject} is not valid before {date}; check this machine's clock")]
    NotYetValid {
        /// The certificate's subject.
        subject: String,
        /// The start of its validity.
        date: String,
    },
    /// The content is corrupt, or uses an unsupported algorithm or value.
    #[error("{0}")]
    Invalid(String),
}
