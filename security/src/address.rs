//! Parses and compares IP addresses and CIDR ranges.
//!
//! One address has several notations: Java writes IPv6 addresses uncompressed, and an IPv4 address may be
//! mapped into IPv6. The original text is never rewritten, because ACLs and quotas are looked up by it.

use std::net::IpAddr;

/// The number of bits before the IPv4 part of an IPv4-mapped IPv6 address.
const IPV4_MAPPED_PREFIX_LEN: u32 = 96;

/// Parses an address, ignoring the `%zone` suffix that Java sometimes appends.
#[must_use]
pub fn parse(text: &str) -> Option<IpAddr> {
    let address = text.split_once('%').map_or(text, |(address, _zone)| address);
    address.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// A CIDR range, such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    base: IpAddr,
    prefix_len: u32,
}

impl Network {
    /// Parses CIDR notation. Address bits beyond the prefix length are ignored.
    ///
    /// # Errors
    /// The reason why the text is invalid.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (address, prefix_len) = text.split_once('/').ok_or("it has no /")?;
        let base: IpAddr = address.parse().map_err(|_| "it does not begin with an address")?;
        let is_number =
            !prefix_len.is_empty() && prefix_len.bytes().all(|byte| byte.is_ascii_digit());
        let prefix_len: u32 = is_number
            .then(|| prefix_len.parse().ok())
            .flatten()
            .ok_or("the prefix length is not a valid number")?;
        if prefix_len > width(base) {
            return Err("the prefix is longer than the address");
        }
        Ok(match base.to_canonical() {
            ipv4 @ IpAddr::V4(_) if base.is_ipv6() && prefix_len >= IPV4_MAPPED_PREFIX_LEN => {
                Self { base: ipv4, prefix_len: prefix_len - IPV4_MAPPED_PREFIX_LEN }
            }
            _ => Self { base, prefix_len },
        })
    }

    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        let difference = match (self.base, address.to_canonical()) {
            (IpAddr::V4(base), IpAddr::V4(other)) => u128::from(base.to_bits() ^ other.to_bits()),
            (IpAddr::V6(base), IpAddr::V6(other)) => base.to_bits() ^ other.to_bits(),
            _ => return false,
        };
        difference.checked_shr(width(self.base) - self.prefix_len).unwrap_or(0) == 0
    }
}

const fn width(address: IpAddr) -> u32 {
    match address {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_the_same_however_it_is_written() {
        let one = parse("::1").unwrap();
        assert_eq!(parse("0:0:0:0:0:0:0:1"), Some(one));
        assert_eq!(parse("fe80:0:0:0:1:2:3:4%eth0"), parse("fe80::1:2:3:4"));
        assert_eq!(parse("::ffff:10.0.0.7"), parse("10.0.0.7"));
        assert_eq!(parse("localhost"), None);
    }

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.0"),
            ("10.1.2.3/16", "10.1.0.0", "10.2.2.3"),
            ("10.0.0.7/32", "10.0.0.7", "10.0.0.6"),
            ("0.0.0.0/0", "200.0.0.1", "::1"),
            ("::/0", "2001:db8::1", "10.0.0.7"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::1"),
            ("::ffff:10.0.0.0/104", "10.7.7.7", "11.0.0.1"),
        ] {
            let network = Network::parse(network).unwrap();
            assert!(network.contains(parse(inside).unwrap()), "{network:?} {inside}");
            assert!(!network.contains(parse(outside).unwrap()), "{network:?} {outside}");
        }
        for text in ["10.0.0.0", "10.0.0.0/99", "10.0.0.0/", "10.0.0.0/+8", "a/8", "10.0.0.0/8/8"] {
            assert!(Network::parse(text).is_err(), "{text}");
        }
    }
}
