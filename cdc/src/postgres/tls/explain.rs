//! What a failed handshake means and what to do about it.

use std::error::Error;

use pillion_trace_context::TlsFailure;
use rustls::CertificateError;

use super::{TlsMode, TlsSettings};

/// The failure in words, if TLS is what failed; None for any other error, such as a connection that broke.
///
/// None of these passes by itself: somebody must change an option, a file or the server.
pub(crate) fn explain(error: &(dyn Error + 'static), settings: &TlsSettings, host: &str) -> Option<String> {
    TlsFailure::find(error).map(|failure| of_rustls(&failure, settings, host))
}

/// The server has no TLS, and it is asked for.
pub(crate) fn no_tls(mode: TlsMode) -> String {
    format!(
        "the server does not support TLS, but sslmode={} requires it. Set ssl = on, ssl_cert_file and ssl_key_file in postgresql.conf, or use sslmode=disable on a trusted network",
        mode.name()
    )
}

fn of_rustls(failure: &TlsFailure, settings: &TlsSettings, host: &str) -> String {
    match &failure.0 {
        rustls::Error::InvalidCertificate(certificate) => of_certificate(certificate, failure, settings, host),
        rustls::Error::AlertReceived(_) => format!(
            "the server aborted the TLS handshake ({failure}). If it requires a client certificate, set sslcert and sslkey to one signed by a CA in its ssl_ca_file"
        ),
        _ => format!("TLS failed: {failure}"),
    }
}

fn of_certificate(error: &CertificateError, failure: &TlsFailure, settings: &TlsSettings, host: &str) -> String {
    match error {
        _ if failure.is_untrusted() => format!(
            "the server's certificate is not signed by any CA in {}. Set sslrootcert to the right CA certificate file (managed databases offer it for download), or use sslrootcert=system for a public CA",
            settings.roots_name()
        ),
        CertificateError::NotValidForName => format!(
            "the server's certificate is not valid for {host}. Connect with a host name that it lists, reissue the certificate, or skip the host name check with sslmode=verify-ca"
        ),
        CertificateError::NotValidForNameContext { presented, .. } => {
            let names = match presented.len() {
                0 => "no host name (it needs a subjectAltName)".to_owned(),
                _ => presented.iter().take(5).cloned().collect::<Vec<_>>().join(", "),
            };
            format!(
                "the server's certificate is not valid for {host}; it lists {names}. Connect with a host name that it lists, reissue the certificate, or skip the host name check with sslmode=verify-ca"
            )
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the server's certificate has expired. Renew it (ssl_cert_file) and reload the server".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the server's certificate is not valid yet. Check this machine's clock".to_owned()
        }
        _ => format!("TLS failed: {failure}"),
    }
}
