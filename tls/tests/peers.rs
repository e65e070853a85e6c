//! The certificates that clients and servers accept of each other.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use pillion_tls::{
    ClientAuth, ClientSettings, KeyStore, Protocols, ReloadingClientConfig, ReloadingServerConfig, ServerSettings,
    Source, Trust, TrustSource, TrustStore, Verifier,
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    NameConstraints, date_time_ymd,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn version_1(name: &str) -> String {
    fixture(name) + &fixture("sec1.key")
}

fn key_store(pem: &str) -> KeyStore {
    KeyStore::new(Source::inline("key", pem))
}

fn trust_store(pem: &str) -> TrustStore {
    TrustStore::new(Source::inline("trust", pem))
}

/// A certificate followed by its key, and the means to sign others with it.
struct Issued {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// Without `issuer` it is self-signed.
fn issue(common_name: &str, issuer: Option<&Issued>, change: impl FnOnce(&mut CertificateParams)) -> Issued {
    let (key, mut parameters) = (KeyPair::generate().unwrap(), CertificateParams::default());
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    change(&mut parameters);
    let signed = issuer.map_or_else(|| parameters.self_signed(&key), |by| parameters.signed_by(&key, &by.issuer));
    Issued { pem: signed.unwrap().pem() + &key.serialize_pem(), issuer: Issuer::new(parameters, key) }
}

fn ca(parameters: &mut CertificateParams) {
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn plain(_: &mut CertificateParams) {}

fn handshake(server: ServerConfig, client: ClientConfig, host: &str) -> Result<(), rustls::Error> {
    let client = ClientConnection::new(client.into(), host.to_owned().try_into().unwrap())?;
    let mut sides = [Connection::from(client), ServerConnection::new(server.into())?.into()];
    for turn in 0..6 {
        let mut bytes = Vec::new();
        sides[turn % 2].write_tls(&mut bytes).unwrap();
        let (receiver, mut unread) = (&mut sides[1 - turn % 2], bytes.as_slice());
        while !unread.is_empty() {
            receiver.read_tls(&mut unread).unwrap();
            receiver.process_new_packets()?;
        }
    }
    assert!(!sides.iter().any(|side| side.is_handshaking()));
    Ok(())
}

/// Whether a client, and whether a server, that trusts `trusted` accepts a peer with `chain` and the key of `owner`.
/// The outcome must be the same in TLS 1.2 and 1.3.
fn accepts_with_key(trusted: &str, chain: &str, owner: &str, host: &str) -> [bool; 2] {
    use rustls::pki_types::pem::PemObject;
    let key = rustls::pki_types::PrivateKeyDer::from_pem_slice(owner.as_bytes()).unwrap();
    let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
    let peer = CertifiedKey::new(key_store(chain).load().unwrap().chain().to_vec(), key);
    let peer = std::sync::Arc::new(SingleCertAndKey::from(peer));
    let own = issue("localhost", None, plain).pem;
    let [old, new] = ["TLSv1.2", "TLSv1.3"].map(|version| {
        let protocols = Protocols::parse(version, "").unwrap();
        let client = |trusted| {
            let (trust, protocols) = (TrustSource::Store(trust_store(trusted)), protocols.clone());
            let settings = ClientSettings { trust, key_store: None, checks_host_name: true, protocols };
            (*ReloadingClientConfig::load(settings).unwrap().current()).clone()
        };
        let server = |client_auth| {
            let mut settings = ServerSettings::new(key_store(&own));
            (settings.client_auth, settings.trust_store) = (client_auth, Some(trust_store(trusted)));
            (*ReloadingServerConfig::load(settings).unwrap().current()).clone()
        };
        let (mut as_server, mut as_client) = (server(ClientAuth::None), client(&own));
        (as_server.cert_resolver, as_client.client_auth_cert_resolver) = (peer.clone(), peer.clone());
        [handshake(as_server, client(trusted), host), handshake(server(ClientAuth::Required), as_client, "localhost")]
            .map(|outcome| outcome.is_ok())
    });
    assert_eq!(old, new);
    new
}

fn accepts(trusted: &str, peer: &str) -> [bool; 2] {
    accepts_with_key(trusted, peer, peer, "localhost")
}

#[test]
fn a_certificate_in_the_trust_store_is_accepted_from_the_owner_of_its_key() {
    let (authority, stranger) = (issue("ca", None, ca), issue("localhost", None, ca).pem);
    for pem in [
        issue("localhost", None, ca).pem,
        issue("localhost", None, plain).pem,
        issue("localhost", Some(&authority), plain).pem,
        version_1("v1-self-signed.pem"),
        version_1("v1.pem"),
    ] {
        assert_eq!(accepts(&pem, &pem), [true; 2], "{pem}");
        assert_eq!(accepts(&pem, &stranger), [false; 2], "{pem}");
        assert_eq!(accepts_with_key(&pem, &pem, &stranger, "localhost"), [false; 2], "{pem}");
        assert_eq!(accepts_with_key(&pem, &pem, &pem, "elsewhere"), [false, true], "{pem}");
    }
}

#[test]
fn a_certificate_in_the_trust_store_keeps_its_validity_period_and_purpose() {
    let expired = issue("localhost", None, |it| it.not_after = date_time_ymd(2001, 1, 1)).pem;
    let early = issue("localhost", None, |it| it.not_before = date_time_ymd(2200, 1, 1)).pem;
    let only = |usage| issue("localhost", None, |it| it.extended_key_usages = vec![usage]).pem;
    for (pem, expected) in [
        (expired, [false; 2]),
        (early, [false; 2]),
        (only(ExtendedKeyUsagePurpose::ServerAuth), [true, false]),
        (only(ExtendedKeyUsagePurpose::ClientAuth), [false, true]),
    ] {
        assert_eq!(accepts(&pem, &pem), expected, "{pem}");
    }
}

#[test]
fn only_a_ca_certificate_in_the_trust_store_vouches_for_others() {
    for (is_ca, expected) in
        [(IsCa::NoCa, false), (IsCa::ExplicitNoCa, false), (IsCa::Ca(BasicConstraints::Unconstrained), true)]
    {
        let alice = issue("alice", None, |it| it.is_ca = is_ca);
        assert_eq!(accepts(&alice.pem, &issue("localhost", Some(&alice), plain).pem), [expected; 2]);
    }
}

#[test]
fn a_version_1_certificate_needs_a_strong_signature_of_a_trusted_ca() {
    let (authority, valid) = (fixture("v1-ca.pem"), version_1("v1.pem"));
    assert_eq!(accepts(&authority, &valid), [true; 2]);
    assert_eq!(accepts(&authority, &(valid.clone() + &authority)), [true; 2]);
    for refused in ["v1-forged.pem", "v1-sha1.pem", "v1-self-signed.pem"] {
        assert_eq!(accepts(&authority, &version_1(refused)), [false; 2], "{refused}");
    }
    for other in ["ca.pem", "v1-constrained-ca.pem"] {
        assert_eq!(accepts(&fixture(other), &(valid.clone() + &authority)), [false; 2], "{other}");
    }
    assert_eq!(accepts_with_key(&authority, &valid, &issue("thief", None, plain).pem, "localhost"), [false; 2]);

    let verifier = Verifier::new(Trust::load(&trust_store(&authority)).unwrap(), false);
    let (identity, host) = (key_store(&valid).load().unwrap(), "localhost".try_into().unwrap());
    let is_valid_at = |now| verifier.verify_server_cert(&identity.chain()[0], &[], &host, &[], now).is_ok();
    let [early, late] = [1, 10_000_000_000].map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    assert_eq!([early, UnixTime::now(), late].map(is_valid_at), [false, true, false]);
}

#[test]
fn a_self_signed_version_1_certificate_issues_no_client_certificate() {
    assert_eq!(accepts(&fixture("v1-self-signed.pem"), &version_1("v1-of-v1.pem")), [true, false]);
}

#[test]
fn a_version_1_certificate_of_an_expired_ca_is_refused() {
    assert_eq!(accepts(&fixture("expired-ca.pem"), &version_1("v1-of-expired-ca.pem")), [false; 2]);
}

#[test]
fn a_refusal_explains_why_a_trusted_certificate_does_not_vouch_for_the_peer() {
    let unmarked = issue("localhost", None, plain);
    let verifier = Verifier::new(Trust::load(&trust_store(&unmarked.pem)).unwrap(), false);
    for (peer, words) in
        [(issue("other", Some(&unmarked), plain), "`openssl x509 "), (issue("localhost", None, plain), "renewed")]
    {
        let (identity, host) = (key_store(&peer.pem).load().unwrap(), "localhost".try_into().unwrap());
        let error = verifier.verify_server_cert(&identity.chain()[0], &[], &host, &[], UnixTime::now()).unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[test]
fn the_common_name_counts_only_without_dns_names_and_name_constraints() {
    let authority = issue("ca", None, ca);
    let is_for = |trusted: &str, pem: &str, host| accepts_with_key(trusted, pem, pem, host)[0];
    for (common_name, alternatives, host, expected) in [
        ("Kafka.example.org", None, "kafka.example.org", true),
        ("kafka.example.org", Some("10.0.0.1"), "kafka.example.org", true),
        ("kafka.example.org", Some("other.example.org"), "kafka.example.org", false),
        ("*.example.org", None, "kafka.example.org", true),
        ("*.example.org", None, "a.kafka.example.org", false),
        ("*.org", None, "example.org", false),
        ("127.0.0.1", None, "127.0.0.1", false),
    ] {
        let names = CertificateParams::new(Vec::from_iter(alternatives.map(str::to_owned))).unwrap().subject_alt_names;
        let pem = issue(common_name, Some(&authority), |it| it.subject_alt_names = names).pem;
        assert_eq!(is_for(&authority.pem, &pem, host), expected, "{common_name} {alternatives:?} {host}");
    }
    let constrained = issue("constrained", Some(&authority), |it| {
        ca(it);
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example.org".to_owned())];
        it.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let outside = issue("localhost", Some(&constrained), plain).pem;
    assert!(!is_for(&constrained.pem, &outside, "localhost"));
    assert!(!is_for(&authority.pem, &(outside + &constrained.pem), "localhost"));

    let system = Verifier::new(Trust::of_system(trust_store(&authority.pem).load().unwrap()).unwrap(), true);
    let identity = key_store(&issue("localhost", Some(&authority), plain).pem).load().unwrap();
    let host = "localhost".try_into().unwrap();
    assert!(system.verify_server_cert(&identity.chain()[0], &[], &host, &[], UnixTime::now()).is_err());
}

#[test]
fn an_unsupported_key_type_is_named_with_the_command_that_replaces_it() {
    for (name, kind) in [("p521", "P-521"), ("rsa1024", "RSA with 1024 bits"), ("dsa", " DSA,"), ("ed448", "Ed448")] {
        let pem = fixture(&format!("{name}.pem"));
        for error in [key_store(&pem).load().unwrap_err(), Trust::load(&trust_store(&pem)).unwrap_err()] {
            assert!(error.to_string().contains(kind) && error.to_string().contains("`openssl req "), "{error}");
        }
        assert_eq!(accepts(&(pem + &fixture("v1-ca.pem")), &version_1("v1.pem")), [true; 2]);
    }
}
