//! The socket of a replication connection, encrypted as `sslmode` asks for it.

use std::sync::Arc;

use pillion_trace_context::causes;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;

use super::WalsenderError;
use crate::postgres::tls::{TlsMode, end_point, explain, no_tls};
use crate::postgres::transport;
use crate::postgres::url::PostgresUrl;

/// SSLRequest: its length and 1234.5679 (PostgreSQL documentation, 54.7 Message Formats).
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// TCP, TLS over it, or a Unix socket.
pub(crate) type Socket = Box<dyn Duplex>;

/// The abilities of a [`Socket`].
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for S {}

/// Connects; with the socket comes what SCRAM can be bound to, if there is anything. It is plain with `disable`, with
/// `prefer` and a server without TLS, and where it is a Unix socket.
pub(crate) async fn connect(url: &PostgresUrl) -> Result<(Socket, Option<Vec<u8>>), WalsenderError> {
    let (host, mode) = (url.host(), url.tls().mode());
    let refused = |reason| WalsenderError::Refused { reason, hint: "", state: None };
    let mut tcp = transport::connect(url).await?;
    if !url.may_use_tls() {
        return Ok((Box::new(tcp), None));
    }
    tcp.write_all(&SSL_REQUEST).await?;
    // One byte and no more: what stands behind it was not encrypted (CVE-2021-23222).
    if tcp.read_u8().await? != b'S' {
        return if mode == TlsMode::Prefer { Ok((Box::new(tcp), None)) } else { Err(refused(no_tls(mode))) };
    }
    let config = url.tls().client_config().map_err(|error| refused(causes::text(&error)))?;
    let name =
        ServerName::try_from(host.clone()).map_err(|_| refused(format!("{host} is not a valid host name for TLS")))?;
    let encrypted = TlsConnector::from(Arc::new(config)).connect(name, tcp).await;
    let encrypted =
        encrypted.map_err(|error| explain(&error, url.tls(), &host).map_or_else(|| error.into(), refused))?;
    let certificate = encrypted.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let binding = certificate.and_then(end_point);
    Ok((Box::new(encrypted), binding))
}
