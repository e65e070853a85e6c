//! A connection's transport: plain TCP, or TLS with a certificate that follows rotation.
//!
//! A TLS listener also accepts plain HTTP, so that health checks need no CA. The guard serves nothing else to those.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use pillion_tls::ReloadingServerConfig;
use pillion_trace_context::TlsFailure;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two checks of the certificate's files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The encrypted bytes that a connection buffers for sending.
const SEND_BUFFER_BYTES: usize = 16 << 10;
/// The memory of a connection's TLS state: one record in each direction.
pub(crate) const TLS_BYTES: usize = 40 << 10;

/// The other end of a request's connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) host: IpAddr,
    pub(crate) is_tls: bool,
}

/// Completes the TLS handshake, if the listener has a certificate and the client starts one.
pub(crate) async fn open(
    stream: TcpStream,
    certificate: Option<&ReloadingServerConfig>,
) -> io::Result<(Either<TcpStream, Box<TlsStream<TcpStream>>>, Peer)> {
    let mut peer = Peer { host: stream.peer_addr()?.ip().to_canonical(), is_tls: false };
    let Some(certificate) = certificate else { return Ok((Either::Left(stream), peer)) };
    let handshake = async {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [HANDSHAKE_RECORD] {
            return Ok((Either::Left(stream), peer));
        }
        peer.is_tls = true;
        let acceptor = TlsAcceptor::from(certificate.current());
        let stream = acceptor.accept_with(stream, |tls| tls.set_buffer_limit(Some(SEND_BUFFER_BYTES))).await?;
        Ok((Either::Right(Box::new(stream)), peer))
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?.map_err(TlsFailure::explain)
}

/// Loads the certificate again if its files have changed. After a failure the previous one stays in use.
pub(crate) async fn reload(certificate: &Arc<ReloadingServerConfig>) {
    let certificate = Arc::clone(certificate);
    match tokio::task::spawn_blocking(move || certificate.reload_if_changed()).await {
        Ok(Ok(true)) => tracing::info!("the console's certificate was reloaded"),
        Ok(Err(error)) => tracing::error!("the console keeps its previous certificate: {error}"),
        Ok(Ok(false)) | Err(_) => {}
    }
}

/// Follows the certificate's files until `stop`.
pub(crate) async fn follow(certificate: Arc<ReloadingServerConfig>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(RELOAD_INTERVAL)).await.is_some() {
        reload(&certificate).await;
    }
}
