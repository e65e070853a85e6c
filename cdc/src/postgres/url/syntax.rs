//! Splits a connection string into names and values (PostgreSQL documentation, "Connection Strings").
//!
//! An unescaped delimiter in a password turns the rest of it into a host, a port or a parameter, so errors repeat such
//! text only where it cannot come from a password.

use percent_encoding::percent_decode_str;

use super::dialect::{self, Dialect};
use super::{PostgresUrlError, invalid, parameters};
use crate::postgres::quoting::printable;

/// A parameter's name and its decoded value.
pub(super) type Pair = (String, String);

/// The parts of a connection string.
pub(super) struct Parts {
    pub(super) dialect: Dialect,
    /// A URL's user, password, hosts, ports and database, under libpq's names.
    pub(super) location: Vec<Pair>,
    /// The named parameters, in order. Each is known to libpq or to a dialect.
    pub(super) named: Vec<Pair>,
}

pub(super) fn split(text: &str) -> Result<Parts, PostgresUrlError> {
    // A value that comes from a file or a Kubernetes Secret often ends with a newline.
    let text = text.trim_start().trim_end_matches(['\r', '\n']);
    let scheme = text.split_once("://").filter(|(scheme, _)| !scheme.contains('='));
    match (scheme, text.strip_prefix("jdbc:postgresql:")) {
        (_, Some(rest)) => match rest.strip_prefix("//") {
            Some(rest) => url(Dialect::Jdbc, rest),
            None => url(Dialect::Jdbc, &format!("localhost/{}", rest.trim_start_matches('/'))),
        },
        (Some((scheme, rest)), None) => url(dialect_of(scheme)?, rest),
        (None, None) => {
            if !text.contains('=') {
                text.parse::<tokio_postgres::Config>().map_err(PostgresUrlError::Syntax)?;
            }
            Ok(Parts { dialect: Dialect::Libpq, location: Vec::new(), named: keywords(text)? })
        }
    }
}

fn dialect_of(scheme: &str) -> Result<Dialect, PostgresUrlError> {
    match scheme.split_once('+') {
        None if matches!(scheme, "postgres" | "postgresql") => Ok(Dialect::Libpq),
        // Several frameworks name their driver in the scheme.
        None if matches!(scheme, "postgis" | "psql" | "pgsql" | "pdo-pgsql" | "ecto" | "pgx" | "pgx5" | "asyncpg") => {
            Ok(Dialect::Libpq)
        }
        None if scheme == "r2dbc:postgresql" => Ok(Dialect::Jdbc),
        Some(("postgres" | "postgresql", _driver)) => Ok(Dialect::SqlAlchemy),
        _ if scheme.starts_with(['"', '\'']) => Err(invalid("it starts with a quotation mark; remove the quotes")),
        _ if scheme.starts_with("prisma") => {
            Err(invalid("a Prisma Accelerate URL does not lead to PostgreSQL; use the database's direct URL"))
        }
        _ => Err(invalid("the scheme is unknown; expected postgresql://, jdbc:postgresql:// or postgresql+DRIVER://")),
    }
}

/// Splits `[user[:password]@][host[:port][,…]][/database][?name=value[&…]]`.
fn url(dialect: Dialect, text: &str) -> Result<Parts, PostgresUrlError> {
    let (credentials, rest) = match text.split_once('@') {
        Some((before, rest)) if !ends_in_query(before) => (Some(before), rest),
        _ => (None, text),
    };
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = path.split_once('/').unwrap_or((path, ""));
    let is_suspect = credentials.is_some() && rest.contains('@');
    if is_suspect && path.contains('@') {
        return Err(PostgresUrlError::AtSign);
    }
    let credentials = credentials.unwrap_or_default();
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (hosts, ports) = hosts_and_ports(authority)?;
    let mut location = Vec::new();
    for (name, value) in
        [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)]
    {
        if !value.is_empty() {
            location.push((name.to_owned(), decode(name, value)?));
        }
    }
    let mut named = Vec::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').map_or((parameter, None), |(name, value)| (name, Some(value)));
        let name = percent_decode_str(name).decode_utf8_lossy().into_owned();
        if !is_known(&name) {
            return Err(if is_suspect { PostgresUrlError::AtSign } else { unknown(&name, &named) });
        }
        let value = match value {
            // JDBC and SQLAlchemy decode the query as an HTML form.
            Some(value) if dialect != Dialect::Libpq => value.replace('+', " "),
            Some(value) => value.to_owned(),
            None if name == "ssl" => "true".to_owned(),
            None if name.starts_with("ssl") || name == "channel_binding" => String::new(),
            None => return Err(invalid(format!("{name} has no value; write {name}=VALUE"))),
        };
        let value = decode(&name, &value)?;
        named.push((name, value));
    }
    Ok(Parts { dialect, location, named })
}

/// Whether the text before the first `@` is `host[:port][/database]?…name=…` rather than a user and a password, which may
/// contain an unescaped `/` or `?`.
fn ends_in_query(text: &str) -> bool {
    let Some((path, query)) = text.split_once('?') else { return false };
    let authority = path.split('/').next().unwrap_or_default();
    let has_valid_ports = hosts_and_ports(authority)
        .is_ok_and(|(_, ports)| ports.split(',').all(|port| port.is_empty() || port.parse::<u16>().is_ok()));
    has_valid_ports && query.split('&').filter_map(|pair| pair.split_once('=')).any(|(name, _)| is_known(name))
}

/// Turns `a:1,[::1],b:2` into libpq's two lists, `a,::1,b` and `1,,2`.
pub(super) fn hosts_and_ports(authority: &str) -> Result<(String, String), PostgresUrlError> {
    let (mut hosts, mut ports) = (Vec::new(), Vec::new());
    for entry in authority.split(',') {
        let (host, port) = match entry.strip_prefix('[').map(|rest| rest.split_once(']')) {
            None => entry.split_once(':').unwrap_or((entry, "")),
            Some(Some((address, ""))) => (address, ""),
            Some(Some((address, port))) if port.starts_with(':') => (address, &port[1..]),
            Some(_) => return Err(invalid("host is not a valid IPv6 address; write it as [::1] or [::1]:5432")),
        };
        hosts.push(host);
        ports.push(port);
    }
    Ok((hosts.join(","), ports.join(",")))
}

fn decode(name: &str, value: &str) -> Result<String, PostgresUrlError> {
    match percent_decode_str(value).decode_utf8() {
        Ok(value) if value.contains('\0') => Err(invalid(format!("{name} contains %00; write a literal % as %25"))),
        Ok(value) => Ok(value.into_owned()),
        Err(_) if name == "password" => Err(PostgresUrlError::Password),
        Err(_) => Err(invalid(format!("{name} is not UTF-8 after percent-decoding; write a literal % as %25"))),
    }
}

/// Splits `name=value name = 'quoted value'`.
fn keywords(text: &str) -> Result<Vec<Pair>, PostgresUrlError> {
    let mut named = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let (name, after) = rest.split_at(rest.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(rest.len()));
        if !is_known(name) && named.is_empty() && !name.is_empty() && printable(name) == name {
            let expected = "expected postgresql://user:password@host:port/database, or name=value pairs";
            return Err(invalid(format!("the parameter {name} is unknown; {expected}")));
        }
        if !is_known(name) {
            return Err(unknown(name, &named));
        }
        let Some(after) = after.trim_start().strip_prefix('=') else {
            return Err(invalid(format!("{name} has no value; write {name}=VALUE")));
        };
        let (value, after) = keyword_value(after.trim_start())
            .ok_or_else(|| invalid(format!("the value of {name} has no closing quote; write a literal ' as \\'")))?;
        named.push((name.to_owned(), value));
        rest = after.trim_start();
    }
    Ok(named)
}

/// A value and the text after it. It ends at white space unless it is in single quotes; a backslash escapes one character.
fn keyword_value(text: &str) -> Option<(String, &str)> {
    let is_quoted = text.starts_with('\'');
    let mut value = String::new();
    let mut characters = text[usize::from(is_quoted)..].chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => value.extend(characters.next()),
            '\'' if is_quoted => return Some((value, characters.as_str())),
            blank if !is_quoted && blank.is_whitespace() => return Some((value, characters.as_str())),
            other => value.push(other),
        }
    }
    (!is_quoted).then_some((value, ""))
}

fn is_known(name: &str) -> bool {
    parameters::known(name).is_some() || dialect::is_known(name)
}

fn unknown(name: &str, earlier: &[Pair]) -> PostgresUrlError {
    invalid(match earlier.last().map(|(previous, _)| previous.as_str()) {
        Some(secret @ ("password" | "sslpassword")) => format!(
            "the parameter after {secret} is unknown; remove it, or if it is part of the password, write & as %26 in a URL and quote the value in the key=value form"
        ),
        _ if !name.is_empty() && printable(name) == name => {
            format!("the parameter {name} is unknown; check its spelling or remove it")
        }
        Some(previous) => format!("the text after {previous} is not a parameter; expected name=value"),
        None => {
            "the first parameter is invalid; expected postgresql://user@host/database?name=value or name=value pairs"
                .to_owned()
        }
    })
}
