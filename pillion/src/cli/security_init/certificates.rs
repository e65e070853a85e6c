//! Generates a development CA and a broker certificate that it signs.

use anyhow::Result;
use jiff::tz::Offset;
use jiff::{Timestamp, ToSpan};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};

/// PEM texts. The keys are ECDSA P-256, which every Kafka client supports.
pub(super) struct Certificates {
    pub(super) ca_certificate: String,
    pub(super) ca_key: String,
    pub(super) broker_certificate: String,
    pub(super) broker_key: String,
}

impl Certificates {
    pub(super) fn generate(hosts: &[String], days: u16) -> Result<Self> {
        let ca_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let broker_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        // A distinct name lets a client trust the CAs of several brokers at once.
        let mut ca = parameters(&format!("pillion development CA {:08x}", rand::random::<u32>()), &[], days)?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let mut broker = parameters("pillion broker", hosts, days)?;
        broker.is_ca = IsCa::ExplicitNoCa;
        broker.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        broker.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        broker.use_authority_key_identifier_extension = true;
        Ok(Self {
            ca_certificate: ca.self_signed(&ca_key)?.pem(),
            broker_certificate: broker.signed_by(&broker_key, &Issuer::from_params(&ca, &ca_key))?.pem(),
            ca_key: ca_key.serialize_pem(),
            broker_key: broker_key.serialize_pem(),
        })
    }
}

fn parameters(name: &str, hosts: &[String], days: u16) -> Result<CertificateParams> {
    let today = Offset::UTC.to_datetime(Timestamp::now()).date();
    let midnight = |days_from_today: i32| -> Result<_> {
        let date = today.checked_add(days_from_today.days())?;
        Ok(rcgen::date_time_ymd(date.year().into(), date.month().try_into()?, date.day().try_into()?))
    };
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    // Validity starts yesterday, for clients whose clocks are slow.
    (parameters.not_before, parameters.not_after) = (midnight(-1)?, midnight(i32::from(days) + 1)?);
    Ok(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_keys_are_on_the_curve_that_every_client_supports() {
        let certificates = Certificates::generate(&["localhost".to_owned()], 1).unwrap();
        for key in [certificates.ca_key, certificates.broker_key] {
            assert_eq!(KeyPair::from_pem(&key).unwrap().algorithm(), &PKCS_ECDSA_P256_SHA256);
        }
    }
}
