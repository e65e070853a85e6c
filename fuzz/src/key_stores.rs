//! Key stores, trust stores and certificates, in PEM and PKCS#12.

use pillion_tls::{CertificateInfo, KeyStore, Source, TrustStore};

use crate::Target;
use crate::target::within;

/// The password of the seeds.
const PASSWORD: &str = "changeit";

pub(crate) fn target() -> Target {
    let leaf = include_bytes!("../../tls/fixtures/leaf.pem").as_slice();
    let seeds = vec![
        [leaf, include_bytes!("../../tls/fixtures/sec1.key")].concat(),
        [leaf, include_bytes!("../../tls/fixtures/aes.key")].concat(),
        [leaf, include_bytes!("../../tls/fixtures/3des.key")].concat(),
        include_bytes!("../../tls/fixtures/ca.der").to_vec(),
        // Without a MAC and encryption, mutations reach the entries.
        include_bytes!("../../tls/fixtures/unprotected.p12").to_vec(),
        include_bytes!("../../tls/fixtures/legacy.p12").to_vec(),
    ];
    Target { name: "key-store".to_owned(), seeds, run: Box::new(run) }
}

fn run(bytes: &[u8]) {
    within((256 << 10) + 256 * bytes.len(), "key store", || {
        let source = Source::inline("setting", bytes);
        if let Ok(identity) = KeyStore::new(source.clone()).with_password(Some(PASSWORD)).load() {
            assert_eq!(CertificateInfo::parse(&identity.chain()[0]).as_ref(), Some(identity.certificate()));
        }
        if let Ok(roots) = TrustStore::new(source).with_password(Some(PASSWORD)).load() {
            assert!(!roots.is_empty());
        }
        let _ = CertificateInfo::parse(bytes);
    });
}
