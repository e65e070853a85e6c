//! The client addresses that an ACL applies to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The parsed `host` of an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostPattern {
    /// `*`.
    Any,
    /// A CIDR block (KIP-1276), or a single address with its full length as prefix.
    Network { address: IpAddr, prefix_bits: u32 },
    /// Any other text, such as a host name. Kafka stores it and never resolves it.
    Unmatched,
}

impl HostPattern {
    /// Returns `None` for empty text and for an invalid CIDR block.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.split_once('/') {
            None if text.is_empty() => None,
            None if text == "*" => Some(Self::Any),
            // Java appends the zone to a link-local address.
            None => Some(text.split('%').next()?.parse().map_or(Self::Unmatched, |address: IpAddr| {
                let address = address.to_canonical();
                Self::Network { address, prefix_bits: bits(address).1 }
            })),
            Some((address, prefix)) => {
                let address = network_address(address)?;
                let prefix_bits = prefix.parse().ok().filter(|prefix_bits| *prefix_bits <= bits(address).1)?;
                Some(Self::Network { address, prefix_bits })
            }
        }
    }

    /// `host` must be canonical: an IPv4 address is not mapped into IPv6.
    pub(super) fn matches(self, host: IpAddr) -> bool {
        match self {
            Self::Any => true,
            Self::Network { address, prefix_bits } => {
                let ((network, length), (host, host_length)) = (bits(address), bits(host));
                length == host_length && (network ^ host).checked_shr(length - prefix_bits).unwrap_or(0) == 0
            }
            Self::Unmatched => false,
        }
    }
}

fn network_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse::<Ipv6Addr>().ok().filter(|address| address.to_ipv4_mapped().is_none()).map(IpAddr::V6);
    }
    // Kafka accepts leading zeros, and the standard library does not.
    let octets: Vec<u8> = text.split('.').map(|octet| octet.parse().ok()).collect::<Option<_>>()?;
    Some(Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?).into())
}

/// An address as a number, and its length in bits.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), Ipv4Addr::BITS),
        IpAddr::V6(address) => (address.to_bits(), Ipv6Addr::BITS),
    }
}
