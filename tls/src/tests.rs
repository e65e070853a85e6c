use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;

use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};
use rustls::{CipherSuite, ClientConfig, ClientConnection, Connection, HandshakeKind, ServerConnection};

use super::*;

const PASSWORD: Option<&str> = Some("changeit");

fn fixture(name: &str) -> Source {
    Source::file("setting", Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name))
}

fn text(name: &str) -> String {
    String::from_utf8(fixture(name).read().unwrap()).unwrap()
}

fn inline(content: impl Into<Vec<u8>>) -> KeyStore {
    KeyStore::new(Source::inline("setting", content))
}

fn with_key(name: &str) -> KeyStore {
    KeyStore::from_parts(fixture("leaf.pem"), fixture(name))
}

/// A self-signed certificate and its key, valid from the start of one year to the start of another.
fn generated(name: &str, years: [i32; 2]) -> (String, String) {
    let (key, mut parameters) = (KeyPair::generate().unwrap(), CertificateParams::default());
    parameters.distinguished_name.push(DnType::CommonName, name);
    [parameters.not_before, parameters.not_after] = years.map(|year| date_time_ymd(year, 1, 1));
    (parameters.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

#[test]
fn the_subject_is_printed_as_java_prints_it() {
    let from_java = r"1.2.840.113549.1.9.1=#160d61406578616d706c652e6f7267,CN=alice+UID=a1,2.5.4.5=#130137,OU=\ \#1\ ,O=Müller\, Söhne \<a\=b\>,C=DE,DC=org";
    assert_eq!(with_key("sec1.key").load().unwrap().certificate().subject(), from_java);
}

#[test]
fn stores_of_openssl_and_keytool_are_read() {
    for key in ["sec1.key", "aes.key", "3des.key"] {
        assert_eq!(with_key(key).with_key_password(PASSWORD).load().expect(key).chain().len(), 1);
    }
    for (store, chain_length) in [("openssl.p12", 2), ("legacy.p12", 2), ("unprotected.p12", 2), ("keytool.jks", 1)] {
        let identity = KeyStore::new(fixture(store)).with_password(PASSWORD).load().expect(store);
        assert_eq!(identity.chain().len(), chain_length, "{store}");
    }
    // The last store also holds its key's issuer, which is not thereby trusted.
    for store in ["ca.pem", "ca.der", "truststore.jks", "openssl.p12"] {
        assert_eq!(TrustStore::new(fixture(store)).with_password(PASSWORD).load().expect(store).len(), 1, "{store}");
    }
}

#[test]
fn pem_is_read_however_its_line_breaks_were_saved() {
    let pem = format!("Bag Attributes\n{}{}{}", text("aes.key"), text("leaf.pem"), text("ca.pem"));
    for line_break in ["\n", "\r\n", "\r", " ", "", "\\n", " \\\n   "] {
        let store = inline(format!("\u{feff}{}", pem.replace('\n', line_break))).with_key_password(PASSWORD);
        assert_eq!(store.load().expect(line_break).chain().len(), 2);
    }
    let utf16 = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    assert_eq!(inline(utf16).with_key_password(PASSWORD).load().unwrap().chain().len(), 2);
}

#[test]
fn an_unusable_store_is_refused_with_its_cause_and_no_secret() {
    let (wrong, p12) = (Some("s3cr3t"), fixture("openssl.p12").read().unwrap());
    let large = tempfile::NamedTempFile::new().unwrap();
    large.as_file().set_len(5 << 20).unwrap();
    for (store, expected) in [
        (with_key("missing.key"), "missing.key): cannot read"),
        (KeyStore::new(Source::file("setting", large.path())), "larger than 4 MiB"),
        (with_key("aes.key"), "no password is set; set ssl.key.password"),
        (with_key("aes.key").with_key_password(wrong), "password is wrong"),
        (with_key("3des.key").with_key_password(wrong), "password is wrong"),
        (with_key("scrypt.key").with_key_password(PASSWORD), "openssl pkcs8 -topk8"),
        (with_key("traditional.key").with_key_password(PASSWORD), "legacy format"),
        (with_key("ca.pem"), "no private key"),
        (inline(p12.clone()), "set ssl.keystore.password"),
        (inline(p12.clone()).with_password(wrong), "password is wrong"),
        (inline(&p12[..500]).with_password(PASSWORD), "not a complete PKCS#12"),
        (KeyStore::new(fixture("truststore.jks")).with_password(PASSWORD), "no private key"),
        (inline(*b"\xfe\xed\xfe\xed\0\0\0\x02"), "keytool -importkeystore"),
        (inline(text("ca.pem") + &text("sec1.key")), "does not match"),
        (inline(&text("leaf.pem")[..300]), "incomplete"),
        (inline("-----BEGIN CERTIFICATE-----s3cr3t!-----END CERTIFICATE-----"), "base64"),
        (inline("s3cr3t"), "no certificate"),
    ] {
        let error = store.load().expect_err(expected);
        assert!(error.to_string().starts_with("setting") && error.to_string().contains(expected), "{error}");
        assert!(!format!("{store:?} {error:?}").contains("s3cr3t"), "{error:?}");
    }
}

#[test]
fn a_damaged_store_never_panics() {
    let store = fixture("unprotected.p12").read().unwrap();
    let loads = |at: &usize| {
        let mut damaged = store.clone();
        damaged[*at] ^= 0x81;
        inline(damaged).load().is_ok()
    };
    assert!((0..store.len()).step_by(3).filter(loads).count() < store.len() / 3);
}

#[test]
fn a_server_refuses_a_certificate_outside_its_validity() {
    for (years, expected) in [([2000, 2001], "expired on"), ([2200, 2201], "not valid before")] {
        let (certificate, key) = generated("a", years);
        let error = ReloadingServerConfig::load(ServerSettings::new(inline(certificate + &key))).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn rotation_takes_effect_once_key_and_certificate_match() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    // Kubernetes replaces a secret's files by swapping one link.
    let publish = |version: &str, certificate: &str, key: &str| {
        fs::create_dir(path(version)).unwrap();
        fs::write(path(version).join("tls.crt"), certificate).unwrap();
        fs::write(path(version).join("tls.key"), key).unwrap();
        symlink(version, path("next")).unwrap();
        fs::rename(path("next"), path("data")).unwrap();
    };
    let [old, new] = ["old", "new"].map(|name| generated(name, [2000, 2200]));
    publish("1", &old.0, &old.1);
    let store = KeyStore::from_parts(Source::file("c", path("data/tls.crt")), Source::file("k", path("data/tls.key")));
    let server = ReloadingServerConfig::load(ServerSettings::new(store)).unwrap();
    let first = server.current();
    publish("2", &old.0, &old.1);
    assert!(!server.reload_if_changed().unwrap());
    publish("3", &new.0, &old.1);
    assert!(matches!(server.reload_if_changed().unwrap_err().kind, ErrorKind::KeyMismatch));
    assert!(!server.reload_if_changed().unwrap(), "an error is reported once");
    assert!(Arc::ptr_eq(&first, &server.current()));
    fs::write(path("data/tls.key"), &new.1).unwrap();
    assert!(server.reload_if_changed().unwrap());
    assert_eq!(server.certificate().subject(), "CN=new");
    assert!(!Arc::ptr_eq(&first, &server.current()));
}

fn client(identity: Option<&KeyStore>) -> Arc<ClientConfig> {
    let builder = Protocols::default().builder(ClientConfig::builder_with_provider).unwrap();
    let builder = builder.with_root_certificates(TrustStore::new(fixture("ca.pem")).load().unwrap());
    Arc::new(match identity {
        Some(store) => builder.with_client_cert_resolver(store.load().unwrap().resolver()),
        None => builder.with_no_client_auth(),
    })
}

/// Runs a handshake in memory, and returns the server's side.
fn handshake(server: &ReloadingServerConfig, client: &Arc<ClientConfig>) -> Result<Connection, rustls::Error> {
    let client = ClientConnection::new(client.clone(), "localhost".try_into().unwrap())?;
    let mut sides = [Connection::from(client), ServerConnection::new(server.current())?.into()];
    for turn in 0..6 {
        let mut bytes = Vec::new();
        sides[turn % 2].write_tls(&mut bytes).unwrap();
        let (receiver, mut unread) = (&mut sides[1 - turn % 2], bytes.as_slice());
        while !unread.is_empty() {
            receiver.read_tls(&mut unread).unwrap();
            receiver.process_new_packets()?;
        }
    }
    let [_, server] = sides;
    assert!(!server.is_handshaking());
    Ok(server)
}

#[test]
fn client_certificates_are_verified_on_every_connection_as_the_mode_says() {
    let (certificate, key) = generated("stranger", [2000, 2200]);
    let clients = [client(None), client(Some(&with_key("sec1.key"))), client(Some(&inline(certificate + &key)))];
    for (mode, presents_certificate) in [
        (ClientAuth::None, [Some(false), Some(false), Some(false)]),
        (ClientAuth::Requested, [Some(false), Some(true), None]),
        (ClientAuth::Required, [None, Some(true), None]),
    ] {
        let mut settings = ServerSettings::new(with_key("sec1.key"));
        settings.client_auth = mode;
        assert_eq!(ReloadingServerConfig::load(settings.clone()).is_ok(), mode == ClientAuth::None);
        settings.trust_store = Some(TrustStore::new(fixture("ca.pem")));
        let server = ReloadingServerConfig::load(settings).unwrap();
        let outcome = |client| handshake(&server, client).ok().map(|side| side.peer_certificates().is_some());
        assert_eq!(clients.each_ref().map(outcome), presents_certificate, "{mode:?}");
        let is_resumed = handshake(&server, &clients[1]).unwrap().handshake_kind() == Some(HandshakeKind::Resumed);
        assert_eq!(is_resumed, mode == ClientAuth::None);
    }
}

#[test]
fn versions_and_suites_are_chosen_by_javas_names() {
    use CipherSuite::{TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 as TLS12_SUITE, TLS13_CHACHA20_POLY1305_SHA256};
    let both = "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_CHACHA20_POLY1305_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    for (versions, suites, expected) in [
        ("", both, TLS13_CHACHA20_POLY1305_SHA256),
        ("TLSv1.2, TLSv1.1,TLSv1", both, TLS12_SUITE),
        ("", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", TLS12_SUITE),
    ] {
        let mut settings = ServerSettings::new(with_key("sec1.key"));
        settings.protocols = Protocols::parse(versions, suites).unwrap();
        let server = handshake(&ReloadingServerConfig::load(settings).unwrap(), &client(None)).unwrap();
        assert_eq!(server.negotiated_cipher_suite().unwrap().suite(), expected);
    }
    for (versions, suites) in [("TLSv1.1", ""), ("TLSv1.2,TLS13", ""), ("TLSv1.2", "TLS_AES_128_GCM_SHA256")] {
        assert!(Protocols::parse(versions, suites).is_err(), "{versions} {suites}");
    }
}
