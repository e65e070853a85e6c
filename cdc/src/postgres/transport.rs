//! The socket of every connection to PostgreSQL, and the rule for passwords in clear text.
//!
//! Invariant: a password is sent in clear text only to a server whose identity is known. Any other server could be an
//! impostor that asks for it, and TLS without verification does not prevent that.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use rustix::net::sockopt;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_util::either::Either;

use super::url::{KEEPALIVE_IDLE, PostgresUrl};

/// A connection without TLS.
pub(super) type PlainSocket = Either<TcpStream, UnixStream>;

/// A server that was not verified has asked for the password itself.
#[derive(Debug, Error)]
#[error(
    "the server asks for the password in clear text, but its identity is not verified, so the password was not sent. Set sslmode=verify-full and sslrootcert, or use scram-sha-256 in pg_hba.conf. On a network that you trust, you can add require_auth=password to the URL instead"
)]
pub(crate) struct ClearPasswordRefused;

/// Connects to the first host, without TLS.
pub(super) async fn connect(url: &PostgresUrl) -> io::Result<PlainSocket> {
    if url.is_unix_socket() {
        return Ok(Either::Right(UnixStream::connect(format!("{}/.s.PGSQL.{}", url.host(), url.port())).await?));
    }
    let tcp = TcpStream::connect((url.address(), url.port())).await?;
    tcp.set_nodelay(true)?;
    // Creating a slot is silent for as long as the oldest transaction lasts. Only the kernel can tell that from a dead server.
    let config = url.client_config();
    sockopt::set_socket_keepalive(&tcp, config.get_keepalives())?;
    sockopt::set_tcp_keepidle(&tcp, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&tcp, config.get_keepalives_interval().unwrap_or(KEEPALIVE_IDLE))?;
    if let Some(count) = config.get_keepalives_retries() {
        sockopt::set_tcp_keepcnt(&tcp, count)?;
    }
    // Elsewhere, unacknowledged data is bounded by the system's retransmission limit.
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(&tcp, super::url::TCP_USER_TIMEOUT.as_millis() as u32)?;
    Ok(Either::Left(tcp))
}

/// Whether the first host may be sent the password itself.
pub(super) fn allows_clear_password(url: &PostgresUrl) -> bool {
    let is_loopback = url.address().parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    is_loopback || url.is_unix_socket() || url.tls().verifies_server() || url.asks_for_clear_password()
}

/// Enforces the invariant for `tokio-postgres`, which has no such option. It wraps a stream, or the TLS connector that
/// will create one, and fails instead of writing a PasswordMessage with the password.
pub(super) struct PasswordGuard<T> {
    inner: T,
    /// The body of that message; `None` if it may be sent.
    forbidden: Option<Vec<u8>>,
}

impl<T> PasswordGuard<T> {
    pub(super) fn new(inner: T, url: &PostgresUrl) -> Self {
        let forbidden = (!allows_clear_password(url)).then(|| [url.password().as_bytes(), b"\0"].concat());
        Self { inner, forbidden }
    }
}

impl<S, T> TlsConnect<S> for PasswordGuard<T>
where
    T: TlsConnect<S>,
    T::Future: Send + 'static,
{
    type Stream = PasswordGuard<T::Stream>;
    type Error = T::Error;
    type Future = BoxFuture<'static, Result<Self::Stream, T::Error>>;

    fn connect(self, stream: S) -> Self::Future {
        let Self { inner, forbidden } = self;
        inner.connect(stream).map_ok(|inner| PasswordGuard { inner, forbidden }).boxed()
    }
}

impl<T: TlsStream + Unpin> TlsStream for PasswordGuard<T> {
    fn channel_binding(&self) -> ChannelBinding {
        self.inner.channel_binding()
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for PasswordGuard<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, into)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for PasswordGuard<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // During authentication, the driver writes one whole message at a time: its tag, its length and its body.
        if let [b'p', _, _, _, _, body @ ..] = bytes
            && self.forbidden.as_deref() == Some(body)
        {
            return Poll::Ready(Err(io::Error::other(ClearPasswordRefused)));
        }
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
