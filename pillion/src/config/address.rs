//! Completes an address that lacks its port or its host.

use std::net::Ipv6Addr;

/// The port of a broker whose address has none.
pub(crate) const KAFKA_PORT: u16 = 9092;

/// `host:port` for a host, a port, or an IPv6 address. Any other text is unchanged, and fails where it is used.
pub(crate) fn with_port(address: &str, port: u16) -> String {
    let address = address.trim();
    let is_name = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let bare = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
    match address {
        "" => String::new(),
        _ if address.bytes().all(|byte| byte.is_ascii_digit()) => format!("127.0.0.1:{address}"),
        _ if bare.parse::<Ipv6Addr>().is_ok() => format!("[{bare}]:{port}"),
        _ if is_name(address) => format!("{address}:{port}"),
        _ => address.to_owned(),
    }
}

/// Completes each of a comma-separated list of brokers. `PLAINTEXT://`, as in a broker's listeners, is removed.
pub(crate) fn bootstrap_servers(list: &str) -> String {
    let complete = |server: &str| {
        let server = server.trim();
        let server = server.strip_prefix("PLAINTEXT://").unwrap_or(server);
        with_port(server.strip_prefix(':').filter(|port| port.parse::<u16>().is_ok()).unwrap_or(server), KAFKA_PORT)
    };
    list.split(',').map(complete).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_port_or_host_is_added() {
        for (given, expected) in [
            ("localhost", "localhost:9092"),
            ("a, b:1,10.0.0.7", "a:9092,b:1,10.0.0.7:9092"),
            ("19092,:19093", "127.0.0.1:19092,127.0.0.1:19093"),
            ("::1,[::1],[::1]:7", "[::1]:9092,[::1]:9092,[::1]:7"),
            ("PLAINTEXT://kafka:29092", "kafka:29092"),
        ] {
            assert_eq!(bootstrap_servers(given), expected);
        }
        for unchanged in ["", "a:1,", "SSL://kafka:9093", "host:port", "a b"] {
            assert_eq!(bootstrap_servers(unchanged), unchanged);
        }
    }
}
