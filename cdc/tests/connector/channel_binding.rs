//! `channel_binding` on both connections: a password that is bound to TLS is of no use to whoever stands between.

use std::sync::Arc;

use anyhow::Result;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::findings;
use crate::tls::{Encrypted, PASSWORD, refusal};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const FULL: &str = "sslmode=verify-full&sslrootcert={}/authority.crt";
const SCRAM: &str = "hostssl all relay all scram-sha-256";

/// Somebody between, with a certificate that clients trust; the first `passed` connections go through untouched.
async fn interceptor(encrypted: &Encrypted, passed: usize) -> Result<u16> {
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(["localhost".to_owned()])?.signed_by(&key, &encrypted.authority)?;
    let provider = Arc::new(pillion_tls::crypto_provider());
    let key = PrivateKeyDer::try_from(key.serialize_der()).map_err(anyhow::Error::msg)?;
    let to_client = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)?;
    let mut roots = RootCertStore::empty();
    roots.add(encrypted.authority.der().clone())?;
    let to_server = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (acceptor, connector) = (TlsAcceptor::from(Arc::new(to_client)), TlsConnector::from(Arc::new(to_server)));
    let server = encrypted.server.url().parse::<tokio_postgres::Config>()?.get_ports()[0];
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(async move {
        for number in 0.. {
            let Ok((client, _)) = listener.accept().await else { return };
            let (acceptor, connector) = (acceptor.clone(), connector.clone());
            tokio::spawn(async move {
                let upstream = TcpStream::connect(("127.0.0.1", server)).await?;
                if number < passed {
                    let (mut client, mut upstream) = (client, upstream);
                    return tokio::io::copy_bidirectional(&mut client, &mut upstream).await.map(drop);
                }
                between(client, upstream, acceptor, connector).await
            });
        }
    });
    Ok(port)
}

async fn between(
    mut client: TcpStream,
    mut server: TcpStream,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
) -> std::io::Result<()> {
    let mut request = [0; 8];
    client.read_exact(&mut request).await?;
    assert_eq!(request, SSL_REQUEST);
    client.write_all(b"S").await?;
    let mut client = acceptor.accept(client).await?;
    server.write_all(&SSL_REQUEST).await?;
    assert_eq!(server.read_u8().await?, b'S');
    let name = ServerName::try_from("localhost").map_err(std::io::Error::other)?;
    let mut server = connector.connect(name, server).await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// The configuration for a server at another port.
fn at(encrypted: &Encrypted, port: u16, options: &str) -> ConnectorConfig {
    let mut config = encrypted.config(PASSWORD, "localhost", options);
    let options = options.replace("{}", &encrypted.files.path().display().to_string());
    config.postgres = format!("postgresql://relay:{PASSWORD}@localhost:{port}/postgres?{options}").parse().unwrap();
    config
}

#[tokio::test]
async fn whoever_stands_between_with_a_trusted_certificate_is_found_out_on_both_connections() -> Result<()> {
    let encrypted = Encrypted::start().await?;
    encrypted.admit(SCRAM).await?;
    encrypted.works("localhost", &format!("{FULL}&channel_binding=require")).await?;
    for binding in ["require", "prefer"] {
        let options = format!("{FULL}&channel_binding={binding}");
        for (passed, check) in [(0, Check::Connection), (1, Check::Replication)] {
            let config = at(&encrypted, interceptor(&encrypted, passed).await?, &options);
            let found = findings::of(&config, check).await;
            let is_found_out = found[0].verdict == Verdict::Failed && found[0].message.contains("channel binding");
            assert!(is_found_out, "{binding}, {check:?}: {found:?}");
        }
    }
    // So it is binding that finds out, and nothing else would.
    let config = at(&encrypted, interceptor(&encrypted, 0).await?, &format!("{FULL}&channel_binding=disable"));
    for check in [Check::Connection, Check::Replication] {
        let found = findings::of(&config, check).await;
        assert_eq!(found[0].verdict, Verdict::Passed, "{found:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_binding_that_is_required_and_not_to_be_had_is_refused_with_what_to_do() -> Result<()> {
    let encrypted = Encrypted::start().await?;
    let require = format!("{FULL}&channel_binding=require");
    let as_md5 = format!("set password_encryption = md5; alter role relay password '{PASSWORD}'");
    encrypted.server.connect().await?.batch_execute(&as_md5).await?;
    for admitted in ["hostssl all relay all trust", "hostssl all relay all password", "hostssl all relay all md5"] {
        encrypted.admit(admitted).await?;
        encrypted.works("localhost", FULL).await?;
        refusal(&encrypted.config(PASSWORD, "localhost", &require), "scram-sha-256 in pg_hba.conf").await?;
    }
    Ok(())
}
