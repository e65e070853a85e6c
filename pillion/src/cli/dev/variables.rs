//! The content of `.pillion-dev/env`, which a shell reads before it starts the services.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::trace_view::DEV_ENDPOINT;

const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const PROTOCOL: &str = "OTEL_EXPORTER_OTLP_PROTOCOL";
const TRACES_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
const TRACES_PROTOCOL: &str = "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL";
const HTTP: &str = "http/protobuf";

/// The lines for the databases. `names` has the database of each variable, and `server` is a URL without a database.
pub(super) fn of_databases(server: &str, names: &BTreeMap<String, String>) -> Vec<String> {
    names.iter().map(|(variable, name)| format!("export {variable}={server}{name}")).collect()
}

/// The same databases for JDBC, which accepts no credentials before the host.
pub(super) fn of_jdbc(server: &str, names: &BTreeMap<String, String>) -> Vec<String> {
    let line = |(variable, name): (&String, &String)| {
        let variable = format!("{}JDBC_DATABASE_URL", variable.strip_suffix("DATABASE_URL")?);
        let (credentials, address) = server.strip_prefix("postgresql://")?.split_once('@')?;
        let (user, password) = credentials.split_once(':')?;
        let url = format!("jdbc:postgresql://{address}{name}?user={user}&password={password}");
        (!names.contains_key(&variable)).then(|| export(&variable, &url))
    };
    names.iter().filter_map(line).collect()
}

/// The broker's address, if it is known before the start.
pub(super) fn fixed_address(broker: &pillion_broker::BrokerConfig) -> Option<SocketAddr> {
    let address: SocketAddr = broker.listeners.first()?.bind.parse().ok()?;
    (address.port() != 0).then_some(address)
}

pub(super) fn of_broker(address: SocketAddr) -> String {
    export("KAFKA_BOOTSTRAP_SERVERS", &address.to_string())
}

/// The lines for this process's receiver. It accepts and discards metrics and logs, so their exporters can stay on.
pub(super) fn of_receiver(endpoint: &str, chosen_port: Option<u16>) -> Vec<String> {
    let mut lines = vec![export(ENDPOINT, endpoint), export(PROTOCOL, HTTP)];
    // A port that the user chose, such as 4318, may later belong to a real collector, which no command may ignore.
    if chosen_port.is_none_or(|port| port == 0) {
        lines.push(export(DEV_ENDPOINT, endpoint));
    }
    lines
}

/// The lines for the collector that the user's variables name.
pub(super) fn of_collector(lookup: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let mut lines = Vec::new();
    for (endpoint_name, protocol_name) in [(ENDPOINT, PROTOCOL), (TRACES_ENDPOINT, TRACES_PROTOCOL)] {
        let Some(endpoint) = lookup(endpoint_name) else { continue };
        // Such a URL is omitted, because a copy without its credentials would replace the one that works.
        let may_have_credentials = endpoint.contains(['@', '?', '#']);
        if may_have_credentials || lookup(DEV_ENDPOINT).as_ref() == Some(&endpoint) {
            continue;
        }
        lines.push(export(endpoint_name, &endpoint));
        let chosen = lookup(protocol_name).or_else(|| lookup(PROTOCOL)).or_else(|| lookup(TRACES_PROTOCOL));
        let protocol = chosen.as_deref().or_else(|| usual_protocol(&endpoint));
        lines.extend(protocol.map(|protocol| export(protocol_name, protocol)));
    }
    lines
}

/// Pillion detects a collector's protocol, but the SDKs do not, and their defaults differ.
fn usual_protocol(endpoint: &str) -> Option<&'static str> {
    match endpoint.rsplit(':').next()?.split('/').next()? {
        "4317" => Some("grpc"),
        "4318" => Some(HTTP),
        _ => None,
    }
}

fn export(name: &str, value: &str) -> String {
    if value.chars().all(|it| it.is_ascii_alphanumeric() || "/._-:".contains(it)) {
        format!("export {name}={value}")
    } else {
        format!("export {name}='{}'", value.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collector(variables: &[(&str, &str)]) -> Vec<String> {
        of_collector(|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
    }

    #[test]
    fn each_database_url_gets_a_quoted_jdbc_form() {
        let names = ["A_DATABASE_URL", "DATABASE_URL", "OTHER"].map(|variable| (variable.to_owned(), "db".to_owned()));
        let url = "'jdbc:postgresql://127.0.0.1:1/db?user=u&password=p'";
        assert_eq!(
            of_jdbc("postgresql://u:p@127.0.0.1:1/", &names.into()),
            [format!("export A_JDBC_DATABASE_URL={url}"), format!("export JDBC_DATABASE_URL={url}")]
        );
    }

    #[test]
    fn only_a_port_that_pillion_chose_is_marked_as_its_own() {
        let url = "http://127.0.0.1:4318";
        assert!(of_receiver(url, None).contains(&export(DEV_ENDPOINT, url)));
        assert!(!of_receiver(url, Some(4318)).contains(&export(DEV_ENDPOINT, url)));
    }

    #[test]
    fn another_collector_is_passed_on_with_its_protocol() {
        let url = "http://jaeger:4317";
        assert_eq!(collector(&[(ENDPOINT, url)]), [export(ENDPOINT, url), export(PROTOCOL, "grpc")]);
        assert_eq!(
            collector(&[(TRACES_ENDPOINT, url), (PROTOCOL, HTTP), ("OTEL_EXPORTER_OTLP_HEADERS", "key=hunter2")]),
            [export(TRACES_ENDPOINT, url), export(TRACES_PROTOCOL, HTTP)]
        );
    }

    #[test]
    fn credentials_and_an_earlier_receiver_are_not_passed_on() {
        for url in ["https://u:hunter2@host", "https://host/?key=hunter2", "http://127.0.0.1:1"] {
            assert!(collector(&[(ENDPOINT, url), (DEV_ENDPOINT, "http://127.0.0.1:1")]).is_empty(), "{url}");
        }
    }
}
