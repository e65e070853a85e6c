//! Network addresses of the form `HOST:PORT`, in which an IPv6 host has brackets.

/// The host, without brackets, and the port. Returns `None` if the text does not end with a port.
pub fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((without_brackets(host), port.parse().ok()?))
}

/// The host, without brackets, of an address whose port is optional.
pub fn host(address: &str) -> &str {
    split(address).map_or_else(|| without_brackets(address), |(host, _)| host)
}

/// The address of this host and port.
pub fn join(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The port of an address that is exactly one host and one port, and so not a URL, a list or a bare IPv6 address.
pub fn valid_port(address: &str) -> Option<u16> {
    let (host, port) = split(address)?;
    let is_host = !host.is_empty() && !host.contains([' ', ';', ',', '/', '?', '#', '@', '[', ']']);
    (is_host && (address.starts_with('[') || !host.contains(':'))).then_some(port)
}

fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_split_and_joined_again() {
        for (address, expected) in [("kafka:9092", ("kafka", 9092)), ("[::1]:0", ("::1", 0))] {
            assert_eq!(split(address), Some(expected));
            assert_eq!(join(expected.0, expected.1), address);
            assert_eq!(valid_port(address), Some(expected.1));
        }
        assert_eq!(["kafka", "kafka:1", "[::1]", "[::1]:1"].map(host), ["kafka", "kafka", "::1", "::1"]);
    }

    #[test]
    fn other_forms_are_not_valid() {
        for text in
            ["", "kafka", ":1", "a:b", "a:65536", "::1:9092", "[::1]", "http://a:1", "a b:1", "a:1;b:1", "u@a:1"]
        {
            assert_eq!(valid_port(text), None, "{text}");
        }
    }
}
