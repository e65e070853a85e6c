//! Proving the password: SCRAM, bound to TLS where that can be had (`channel_binding`), MD5, or clear text.
//!
//! Invariant: with `channel_binding=require` nothing of the password is sent in another way than bound; and a server that
//! has begun SCRAM is believed only once it has proved that it knows the password too.

use bytes::{Buf, Bytes};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::frontend;

use super::frames::{self, Frame, malformed};
use super::{Walsender, WalsenderError};
use crate::postgres::tls::ChannelBinding;
use crate::postgres::transport::ClearPasswordRefused;

/// The protocol's numbers of authentication requests.
pub(super) const OK: i32 = 0;
pub(super) const CLEAR_TEXT: i32 = 3;
pub(super) const MD5: i32 = 5;
pub(super) const SASL: i32 = 10;
const SASL_CONTINUE: i32 = 11;
const SASL_FINAL: i32 = 12;

const NO_PROOF: &str = "the server ended authentication without proving that it knows the password";
const NOTHING_TO_BIND: &str = "channel_binding=require needs TLS (ssl = on) and a server certificate signed with RSA or ECDSA. Configure the server accordingly, or set channel_binding=prefer";

/// Who connects, and to whom.
pub(super) struct Credentials<'a> {
    pub(super) user: &'a str,
    /// Empty if there is none.
    pub(super) password: &'a str,
    /// Whether this server may be sent the password itself.
    pub(super) allows_clear_text: bool,
    pub(super) binding: ChannelBinding,
    /// The hash of the server's certificate; `None` without TLS, or where its signature has no hash.
    pub(super) end_point: Option<Vec<u8>>,
}

impl Walsender {
    /// From the answer to the startup message up to AuthenticationOk.
    pub(super) async fn authenticate(&mut self, credentials: Credentials<'_>) -> Result<(), WalsenderError> {
        let Credentials { user, password, allows_clear_text, binding, end_point } = credentials;
        let (code, rest) = self.request().await?;
        let offers = |name: &str| code == SASL && rest.split(|byte| *byte == 0).any(|one| one == name.as_bytes());
        let is_required = binding == ChannelBinding::Require;
        match (code, end_point.filter(|_| binding != ChannelBinding::Disable)) {
            (_, Some(end_point)) if offers(SCRAM_SHA_256_PLUS) && !password.is_empty() => {
                self.scram(SCRAM_SHA_256_PLUS, password, sasl::ChannelBinding::tls_server_end_point(end_point)).await?;
            }
            (_, None) if is_required => return Err(refused(NOTHING_TO_BIND)),
            _ if is_required => return Err(refused(without_binding(code))),
            (OK, _) => return Ok(()),
            (CLEAR_TEXT | MD5 | SASL, _) if password.is_empty() => {
                return Err(refused(
                    "the server requires a password, but postgres.url has none. Add it to the URL, PGPASSWORD or the password file",
                ));
            }
            (_, end_point) if offers(SCRAM_SHA_256) => {
                // Told that we could have bound, a server notices that its offer was taken out on the way (RFC 5802, 6).
                let unbound = match end_point {
                    Some(_) => sasl::ChannelBinding::unrequested(),
                    None => sasl::ChannelBinding::unsupported(),
                };
                self.scram(SCRAM_SHA_256, password, unbound).await?;
            }
            (CLEAR_TEXT, _) if !allows_clear_text => return Err(refused(&ClearPasswordRefused.to_string())),
            (CLEAR_TEXT, _) => self.send(|bytes| frontend::password_message(password.as_bytes(), bytes)).await?,
            (MD5, _) => {
                let salt = *rest.first_chunk().ok_or_else(|| malformed("a salt"))?;
                let hash = md5_hash(user.as_bytes(), password.as_bytes(), salt);
                self.send(|bytes| frontend::password_message(hash.as_bytes(), bytes)).await?;
            }
            _ => {
                return Err(refused(
                    "the server requires GSSAPI, SSPI or OAuth authentication, which is not supported. Use scram-sha-256 or cert in pg_hba.conf",
                ));
            }
        }
        self.expect(OK).await.map(drop)
    }

    async fn scram(
        &mut self,
        mechanism: &str,
        password: &str,
        binding: sasl::ChannelBinding,
    ) -> Result<(), WalsenderError> {
        let mut scram = ScramSha256::new(password.as_bytes(), binding);
        self.send(|bytes| frontend::sasl_initial_response(mechanism, scram.message(), bytes)).await?;
        scram.update(&self.expect(SASL_CONTINUE).await?)?;
        self.send(|bytes| frontend::sasl_response(scram.message(), bytes)).await?;
        let proved = scram.finish(&self.expect(SASL_FINAL).await?);
        proved.map_err(|_| refused("the server failed to prove that it knows the password, so it may be an impostor"))
    }

    async fn expect(&mut self, expected: i32) -> Result<Bytes, WalsenderError> {
        let (code, rest) = self.request().await?;
        if code == expected { Ok(rest) } else { Err(refused(NO_PROOF)) }
    }

    /// Number and rest of the next authentication request.
    async fn request(&mut self) -> Result<(i32, Bytes), WalsenderError> {
        match self.frames.next().await? {
            Frame { tag: frames::AUTHENTICATION, mut body } if body.len() >= 4 => Ok((body.get_i32(), body)),
            other => Err(other.into_error()),
        }
    }
}

fn without_binding(code: i32) -> &'static str {
    match code {
        OK => {
            "channel_binding=require is set, but the server accepts the role without a password, so there is no channel binding. Use scram-sha-256 in pg_hba.conf, or set channel_binding=prefer"
        }
        SASL => {
            "channel_binding=require is set, but the URL has no password or the server does not offer SCRAM-SHA-256-PLUS"
        }
        _ => {
            "channel_binding=require is set, but the server uses a password method other than scram-sha-256. Use scram-sha-256 in pg_hba.conf, and set the password again with password_encryption = 'scram-sha-256'"
        }
    }
}

fn refused(reason: &str) -> WalsenderError {
    WalsenderError::Refused { reason: reason.to_owned(), hint: "", state: None }
}
