//! Translates the parameters of JDBC, SQLAlchemy and Prisma URLs into libpq's.

use super::parameters::{self, Parameters, choose};
use super::syntax::{self, Pair, Parts};
use super::{PostgresUrlError, ignored, invalid};
use crate::postgres::quoting::printable;

/// The family of a connection string, by its scheme. Prisma uses libpq's scheme and is recognised by its parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Libpq,
    Jdbc,
    SqlAlchemy,
}

/// Other names of libpq's parameters.
const ALIASES: [(&str, &str); 8] = [
    ("ApplicationName", "application_name"),
    ("channelBinding", "channel_binding"),
    ("connectTimeout", "connect_timeout"),
    ("gssEncMode", "gssencmode"),
    ("requireAuth", "require_auth"),
    ("sslMode", "sslmode"),
    ("sslNegotiation", "sslnegotiation"),
    ("timeout", "connect_timeout"),
];

/// Parameters that [`translate`] interprets.
const INTERPRETED: &str =
    "ssl requiressl sslfactory targetServerType loadBalanceHosts loginTimeout currentSchema useSSL";

/// Prisma's own parameters. Those that [`translate`] does not interpret tune its pool and have no effect here.
const PRISMA: &str = "schema sslaccept connection_limit pool_timeout socket_timeout pgbouncer statement_cache_size \
    max_connection_lifetime max_idle_connection_lifetime";

/// Parameters that decide how a connection is secured or routed, with the alternative to each.
const UNSUPPORTED: [(&str, &str); 8] = [
    ("unix_sock", "name the socket's directory with host, as in host=/cloudsql/PROJECT:REGION:INSTANCE"),
    ("sslidentity", "convert the PKCS#12 file to PEM with `openssl pkcs12`, and set sslcert and sslkey"),
    ("sslfactoryarg", "name the CA certificate with sslrootcert"),
    ("sslhostnameverifier", "use sslmode=verify-full, or verify-ca to skip the host name check"),
    ("sslpasswordcallback", "decrypt the key with `openssl pkey`"),
    ("socketFactory", "connect to the server's address, or to a local proxy such as the Cloud SQL Auth Proxy"),
    ("cloudSqlInstance", "connect to the server's address, or to the Cloud SQL Auth Proxy"),
    (
        "authenticationPluginClassName",
        "put the password or token into a password file, which is read for each connection",
    ),
];

/// pgJDBC tells a primary from a secondary by `transaction_read_only`.
const SERVER_TYPES: [(&str, &str); 8] = [
    ("any", "any"),
    ("primary", "read-write"),
    ("master", "read-write"),
    ("secondary", "read-only"),
    ("slave", "read-only"),
    ("preferSecondary", "prefer-standby"),
    ("preferSlave", "prefer-standby"),
    ("preferPrimary", ""),
];

/// A connection string in libpq's terms.
pub(super) struct Translation {
    pub(super) parameters: Parameters,
    pub(super) warnings: Vec<String>,
}

fn lists(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

/// Whether `name` is a parameter of one of the dialects.
pub(super) fn is_known(name: &str) -> bool {
    ALIASES.iter().chain(&UNSUPPORTED).any(|(known, _)| *known == name)
        || [INTERPRETED, PRISMA].iter().any(|names| lists(names, name))
        || ignored::contains(name)
}

pub(super) fn translate(parts: Parts) -> Result<Translation, PostgresUrlError> {
    let Parts { dialect, location, named } = parts;
    let (mut parameters, mut warnings) = (Parameters::default(), Vec::new());
    let mut ignored_names = Vec::new();
    for (name, value) in location.iter().chain(&named) {
        let name = ALIASES.iter().find(|(alias, _)| alias == name).map_or(name.as_str(), |(_, libpq)| libpq);
        if let Some((_, instead)) = UNSUPPORTED.iter().find(|(unsupported, _)| *unsupported == name) {
            return Err(invalid(format!("{name} is not supported; {instead}")));
        }
        match (name, parameters::known(name)) {
            ("sslmode", _) if dialect == Dialect::Jdbc => parameters.set("sslmode", &value.to_ascii_lowercase()),
            // This is node-postgres's name for encryption without verification.
            ("sslmode", _) if value == "no-verify" => parameters.set("sslmode", "require"),
            (_, Some(name)) => parameters.set(name, value),
            ("ssl", _) if dialect != Dialect::Jdbc => parameters.set("sslmode", ssl_mode(value)?),
            ("requiressl", _) => parameters.set("sslmode", choose(name, value, &[("1", "require"), ("0", "prefer")])?),
            ("targetServerType", _) => parameters.set("target_session_attrs", choose(name, value, &SERVER_TYPES)?),
            ("loadBalanceHosts", _) => {
                parameters.set("load_balance_hosts", choose(name, value, &[("true", "random"), ("false", "disable")])?);
            }
            ("loginTimeout", _) => parameters.set_default("connect_timeout", value),
            ("schema" | "currentSchema" | "search_path" | "schema_search_path", _) if !matches!(value.as_str(), "" | "public") => warnings.push(format!(
                "{name} in the PostgreSQL URL does not select the outbox table; name the schema in table.include.list, as in {}.outbox",
                printable(value)
            )),
            ("useSSL", _) if value == "false" => ignored_names.push(name),
            ("useSSL", _) => return Err(invalid("useSSL belongs to MySQL's driver; use sslmode")),
            _ if ignored::contains(name) => ignored_names.push(name),
            _ => {}
        }
    }
    if !ignored_names.is_empty() {
        warnings.push(format!(
            "these parameters of the PostgreSQL URL configure another driver or pool, and are ignored: {}",
            ignored_names.join(", ")
        ));
    }
    repeated_hosts(dialect, &named, &mut parameters)?;
    jdbc_tls(dialect, &named, &mut parameters)?;
    if named.iter().any(|(name, _)| lists(PRISMA, name)) && dialect == Dialect::Libpq {
        prisma_tls(last(&named, "sslaccept"), &mut parameters)?;
    } else if last(&named, "sslaccept").is_some() {
        return Err(invalid("sslaccept belongs to Prisma URLs; use sslmode"));
    }
    Ok(Translation { parameters, warnings })
}

fn last<'a>(named: &'a [Pair], name: &str) -> Option<&'a str> {
    named.iter().rev().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
}

/// libpq reads `ssl=true` as `sslmode=require`, and asyncpg uses `ssl` in place of `sslmode`.
fn ssl_mode(value: &str) -> Result<&str, PostgresUrlError> {
    match value {
        "true" | "True" | "1" => Ok("require"),
        "false" | "False" | "0" => Ok("disable"),
        "disable" | "allow" | "prefer" | "require" | "verify-ca" | "verify-full" => Ok(value),
        _ => Err(invalid(format!("ssl={} is unknown; use sslmode=require or verify-full", printable(value)))),
    }
}

/// SQLAlchemy lists hosts as `host=a:5432&host=b:5433`. In libpq the last `host` wins, and it never has a port.
fn repeated_hosts(dialect: Dialect, named: &[Pair], parameters: &mut Parameters) -> Result<(), PostgresUrlError> {
    let hosts: Vec<&str> = named.iter().filter(|(name, _)| name == "host").map(|(_, host)| host.as_str()).collect();
    let has_port = |host: &&str| {
        !host.starts_with('/') && host.split_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    if hosts.iter().any(has_port) || (dialect == Dialect::SqlAlchemy && hosts.len() > 1) {
        let (names, ports) = syntax::hosts_and_ports(&hosts.join(","))?;
        parameters.set("host", &names);
        if hosts.iter().any(has_port) {
            parameters.set("port", &ports);
        }
    }
    Ok(())
}

/// In pgJDBC, `ssl=true` without `sslmode` means `verify-full`, and `sslfactory` chooses whom to trust.
fn jdbc_tls(dialect: Dialect, named: &[Pair], parameters: &mut Parameters) -> Result<(), PostgresUrlError> {
    let ssl = last(named, "ssl").filter(|_| dialect == Dialect::Jdbc).unwrap_or("false").to_ascii_lowercase();
    let is_on = ssl.is_empty() || choose("ssl", &ssl, &[("true", true), ("false", false)])?;
    let factory = last(named, "sslfactory").map(|class| class.strip_prefix("org.postgresql.ssl.").unwrap_or(class));
    if is_on && parameters.get("sslmode").is_none() {
        parameters.set("sslmode", if factory == Some("NonValidatingFactory") { "require" } else { "verify-full" });
    }
    match factory {
        None | Some("LibPQFactory" | "jdbc4.LibPQFactory" | "NonValidatingFactory") => {}
        // This factory checks the certificate against the platform's CAs in every mode.
        Some("DefaultJavaSSLFactory") => verify_with_system_roots(parameters),
        Some(_) => return Err(invalid("this sslfactory is not supported; use sslmode and sslrootcert")),
    }
    Ok(())
}

/// In Prisma, `sslcert` is the server's CA certificate, and `sslaccept=strict` turns verification on.
fn prisma_tls(accept: Option<&str>, parameters: &mut Parameters) -> Result<(), PostgresUrlError> {
    let choices = [("strict", true), ("accept_invalid_certs", false)];
    let is_strict = accept.map(|value| choose("sslaccept", value, &choices)).transpose()?;
    if parameters.get("sslkey").is_none()
        && parameters.get("sslrootcert").is_none()
        && let Some(authority) = parameters.remove("sslcert")
        && is_strict != Some(false)
    {
        parameters.set("sslrootcert", &authority);
    }
    if is_strict == Some(true) {
        verify_with_system_roots(parameters);
    }
    Ok(())
}

fn verify_with_system_roots(parameters: &mut Parameters) {
    if matches!(parameters.get("sslmode"), None | Some("allow" | "prefer" | "require" | "verify-ca" | "verify-full")) {
        parameters.set("sslmode", "verify-full");
        parameters.set_default("sslrootcert", "system");
    }
}
