//! The start of a connection: greetings, TLS, and mutual proof of the set's secret.
//!
//! The greetings precede TLS, so that both sides can name a mismatch. A proof is an HMAC over the prover's role, both
//! greetings and the TLS session's exported key, so it cannot be replayed, reflected or relayed into another session.
//! The listener proves itself only to a caller that has. While a set still has members of a release without TLS,
//! the others follow them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use pillion_trace_context::TlsFailure;
use pillion_wire::{Message, Reader};
use ring::hmac;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ConnectionCommon, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use uuid::Uuid;

use super::PeerError;
use super::connection::{Connection, Stream};

const MAGIC: &[u8; 8] = b"PILLION\0";
/// The protocol versions that this release speaks. A release that changes the protocol raises both, and tells users to stop
/// all members.
const VERSION_MIN: i16 = 1;
const VERSION_MAX: i16 = 1;
const GREETING_BYTES_MAX: usize = 1 << 10;
const PROOF_BYTES: usize = 32;
/// The node id in an operator's greeting.
const NO_NODE: i32 = -1;

/// A member: a node with one particular data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerId {
    pub(crate) node_id: i32,
    pub(crate) directory_id: Uuid,
}

/// The identity that one side of a connection proves.
#[derive(Clone)]
pub(crate) struct Credentials {
    cluster_id: String,
    key: hmac::Key,
    member: Option<PeerId>,
    /// Shared by all clones, so that every connection follows the set's row.
    allows_plaintext: Arc<AtomicBool>,
}

impl Credentials {
    /// `member` is `None` for an operator, who may only send commands.
    pub(crate) fn new(cluster_id: &str, secret: &[u8], member: Option<PeerId>) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        Self { cluster_id: cluster_id.to_owned(), key, member, allows_plaintext: Arc::default() }
    }

    /// Sets whether a side with TLS accepts a peer without it.
    pub(crate) fn allow_plaintext(&self, is_allowed: bool) {
        self.allows_plaintext.store(is_allowed, Ordering::Relaxed);
    }

    pub(super) fn allows_plaintext(&self) -> bool {
        self.allows_plaintext.load(Ordering::Relaxed)
    }
}

/// Later versions may append fields.
#[derive(Message)]
#[message(versions = "0")]
struct Greeting {
    version_min: i16,
    version_max: i16,
    uses_tls: bool,
    cluster_id: String,
    node_id: i32,
    directory_id: Uuid,
    nonce: Bytes,
}

impl Greeting {
    /// Sends this side's greeting, and returns its bytes.
    async fn send(stream: &mut TcpStream, credentials: &Credentials, uses_tls: bool) -> Result<Bytes, PeerError> {
        stream.set_nodelay(true)?;
        let own = Self {
            version_min: VERSION_MIN,
            version_max: VERSION_MAX,
            uses_tls,
            cluster_id: credentials.cluster_id.clone(),
            node_id: credentials.member.map_or(NO_NODE, |member| member.node_id),
            directory_id: credentials.member.map_or(Uuid::nil(), |member| member.directory_id),
            nonce: Bytes::copy_from_slice(&rand::random::<[u8; 32]>()),
        };
        let sent = pillion_wire::frame::encode_body(&own, 0)?;
        stream.write_all(&[MAGIC, &(sent.len() as u16).to_be_bytes()[..], &sent].concat()).await?;
        Ok(sent)
    }

    /// Receives the other side's greeting, and also returns its bytes.
    async fn receive(stream: &mut TcpStream) -> Result<(Self, Bytes), PeerError> {
        let mut magic = [0; MAGIC.len()];
        stream.read_exact(&mut magic).await?;
        let length = usize::from(stream.read_u16().await?);
        if magic != *MAGIC || length > GREETING_BYTES_MAX {
            return Err(PeerError::Malformed);
        }
        let mut received = vec![0; length];
        stream.read_exact(&mut received).await?;
        let received = Bytes::from(received);
        Ok((Self::read(&mut Reader::new(&received), 0)?, received))
    }

    /// Checks the other side's greeting.
    fn check(&self, credentials: &Credentials, uses_tls: bool) -> Result<(), PeerError> {
        if self.version_min > VERSION_MAX || self.version_max < VERSION_MIN {
            Err(PeerError::Version(self.version_min))
        } else if self.cluster_id != credentials.cluster_id {
            Err(PeerError::OtherCluster(self.cluster_id.clone()))
        } else if self.uses_tls != uses_tls {
            Err(PeerError::TlsMismatch)
        } else {
            Ok(())
        }
    }
}

/// The bytes that the proofs cover.
struct Transcript {
    /// The caller's greeting, then the listener's.
    greetings: [Bytes; 2],
    tls_key: [u8; 32],
}

impl Transcript {
    fn bind<Side>(&mut self, session: &ConnectionCommon<Side>) -> Result<(), PeerError> {
        let exported = session.export_keying_material(&mut self.tls_key, b"EXPORTER-Channel-Binding", Some(&[]));
        exported.map(drop).map_err(|error| PeerError::Tls(std::io::Error::other(error)))
    }

    fn of(&self, role: &[u8]) -> Vec<u8> {
        let [caller, listener] = &self.greetings;
        [role, &self.tls_key, &(caller.len() as u16).to_be_bytes(), caller, listener].concat()
    }
}

/// Connects to node `node_id` at `address` (`host:port`). The caller sets the timeout.
pub(super) async fn connect(
    address: &str,
    node_id: i32,
    credentials: &Credentials,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Connection, PeerError> {
    let mut stream = TcpStream::connect(address).await?;
    let sent = Greeting::send(&mut stream, credentials, tls.is_some()).await?;
    let (listener, received) = Greeting::receive(&mut stream).await?;
    listener.check(credentials, tls.is_some())?;
    if listener.node_id != node_id {
        return Err(PeerError::OtherNode { expected: node_id, found: listener.node_id });
    }
    let mut transcript = Transcript { greetings: [sent, received], tls_key: [0; 32] };
    let mut stream: Box<dyn Stream> = match tls {
        None => Box::new(stream),
        Some(tls) => {
            let host = pillion_settings::address::host(address);
            let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other).map_err(PeerError::Tls)?;
            let stream = TlsConnector::from(tls).connect(name, stream).await.map_err(tls_error)?;
            transcript.bind(stream.get_ref().1)?;
            Box::new(stream)
        }
    };
    send_proof(&mut stream, hmac::sign(&credentials.key, &transcript.of(b"caller")).as_ref()).await?;
    verify_proof(&mut stream, credentials, &transcript.of(b"listener")).await?;
    Ok(Connection::new(stream))
}

/// Authenticates a caller, and returns its identity unless it is an operator. The caller sets the timeout.
pub(super) async fn accept(
    mut stream: TcpStream,
    credentials: &Credentials,
    tls: Option<Arc<ServerConfig>>,
) -> Result<(Connection, Option<PeerId>), PeerError> {
    let (caller, received) = Greeting::receive(&mut stream).await?;
    let tls = tls.filter(|_| caller.uses_tls || !credentials.allows_plaintext());
    let sent = Greeting::send(&mut stream, credentials, tls.is_some()).await?;
    caller.check(credentials, tls.is_some())?;
    let mut transcript = Transcript { greetings: [received, sent], tls_key: [0; 32] };
    let mut stream: Box<dyn Stream> = match tls {
        None => Box::new(stream),
        Some(tls) => {
            let stream = TlsAcceptor::from(tls).accept(stream).await.map_err(tls_error)?;
            transcript.bind(stream.get_ref().1)?;
            Box::new(stream)
        }
    };
    if let Err(error) = verify_proof(&mut stream, credentials, &transcript.of(b"caller")).await {
        // An invalid proof lets the caller tell a wrong secret from a lost connection.
        send_proof(&mut stream, &[0; PROOF_BYTES]).await?;
        return Err(error);
    }
    send_proof(&mut stream, hmac::sign(&credentials.key, &transcript.of(b"listener")).as_ref()).await?;
    let member = PeerId { node_id: caller.node_id, directory_id: caller.directory_id };
    Ok((Connection::new(stream), Some(member).filter(|member| member.node_id != NO_NODE)))
}

fn tls_error(error: std::io::Error) -> PeerError {
    if error.kind() == std::io::ErrorKind::InvalidData {
        PeerError::Tls(TlsFailure::explain(error))
    } else {
        error.into()
    }
}

async fn send_proof(stream: &mut Box<dyn Stream>, proof: &[u8]) -> Result<(), PeerError> {
    stream.write_all(proof).await?;
    Ok(stream.flush().await?)
}

async fn verify_proof(stream: &mut Box<dyn Stream>, credentials: &Credentials, of: &[u8]) -> Result<(), PeerError> {
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await?;
    hmac::verify(&credentials.key, of, &proof).map_err(|_| PeerError::WrongSecret)
}
