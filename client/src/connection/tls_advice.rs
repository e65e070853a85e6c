//! What a failed TLS session means for the one who set it up. Pure.

use std::io::{self, ErrorKind};

use pillion_trace_context::TlsFailure;
use rustls::{AlertDescription, CertificateError};

/// What to do about a TLS session that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsAdvice {
    /// A sentence for a person.
    pub text: &'static str,
    /// Whether the failure stays until someone changes something.
    pub lasts: bool,
}

impl TlsAdvice {
    /// Judges an error of the socket, within which one of rustls may be.
    pub(super) fn of(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(error) => Self { text: text(error), lasts: true },
            None if error.kind() == ErrorKind::InvalidInput => Self {
                text: "the broker's name is not valid for TLS; connect with a host name or an IP address",
                lasts: true,
            },
            // A plaintext listener takes the first message for a frame too long and closes; so does a broker that stops.
            None => Self {
                text: "the connection was closed during the handshake; if this persists, the port is probably not a \
                       TLS listener. Use the TLS port, or set security.protocol=PLAINTEXT or SASL_PLAINTEXT",
                lasts: false,
            },
        }
    }
}

fn text(error: &rustls::Error) -> &'static str {
    match error {
        rustls::Error::InvalidCertificate(error) => of_certificate(error),
        rustls::Error::AlertReceived(alert) => of_alert(*alert),
        rustls::Error::InvalidMessage(_) | rustls::Error::InappropriateMessage { .. } => {
            "the broker did not respond with TLS; set security.protocol=PLAINTEXT or SASL_PLAINTEXT, or use the port \
             of its TLS listener"
        }
        rustls::Error::PeerIncompatible(_) => "the broker does not support TLS 1.2 or 1.3 with a secure cipher suite",
        _ => "the TLS session ended with an error",
    }
}

/// It omits a fix that the message of [`TlsFailure`] has, because both are printed.
fn of_certificate(error: &CertificateError) -> &'static str {
    match error {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the broker's certificate is for another host; use a host name that the certificate lists (in \
             advertised.listeners too), or set ssl.endpoint.identification.algorithm=none"
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "the broker's certificate has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the broker's certificate is not valid yet"
        }
        CertificateError::BadSignature => {
            "the broker's certificate is not signed by the trusted CA of that name; ssl.ca.location may contain an outdated CA certificate"
        }
        _ if TlsFailure(error.clone().into()).is_untrusted() => {
            "the broker's certificate is signed by an untrusted CA; set ssl.ca.location to that CA's certificate (a \
             PEM file), or to the broker's own if it is self-signed"
        }
        _ => "the broker's certificate is not valid",
    }
}

fn of_alert(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::CertificateRequired => {
            "the broker requires a client certificate; set ssl.certificate.location and ssl.key.location"
        }
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::AccessDenied => {
            "the broker rejected the client certificate, or requires one and received none; check that \
             ssl.certificate.location is signed by a CA that the cluster trusts"
        }
        AlertDescription::CertificateExpired => "the client certificate has expired; renew it",
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            "the broker accepts none of this client's TLS versions or cipher suites, or requires a client certificate (ssl.certificate.location)"
        }
        AlertDescription::UnrecognisedName => {
            "the broker does not recognize this host name; use a host name that its certificate lists"
        }
        _ => "the broker ended the TLS session",
    }
}

#[cfg(test)]
mod tests;
