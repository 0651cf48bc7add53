//! A range of addresses, as in `10.0.0.0/8`.

use std::cmp::Reverse;
use std::fmt;
use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// An address range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    // Invariant: the host bits of the address are zero.
    range: IpNet,
}

/// A set of networks that looks up addresses by binary search.
#[derive(Clone, Debug, Default)]
pub struct NetworkSet {
    // The first and last address of each IPv4 range. Invariant: the ranges are sorted and do not
    // overlap. The same holds for `v6`.
    v4: Vec<(u128, u128)>,
    v6: Vec<(u128, u128)>,
}

impl Network {
    /// Parses a range such as `10.0.0.0/8`, or a single address.
    pub fn parse(text: &str) -> Option<Network> {
        let (base, bits) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let base: IpAddr = base.parse().ok()?;
        let range = match bits {
            Some(bits) => IpNet::new(base, bits.parse().ok()?).ok()?.trunc(),
            None => base.into(),
        };
        Some(Network { range })
    }

    /// Whether the range contains `address`. An IPv4-mapped IPv6 address is treated as IPv4.
    pub fn contains(self, address: IpAddr) -> bool {
        self.range.contains(&address.to_canonical())
    }

    /// The first address of the range, and the first address after the range.
    pub fn bounds(self) -> [IpAddr; 2] {
        let next = match self.range.broadcast() {
            IpAddr::V4(last) => IpAddr::V4(last.to_bits().wrapping_add(1).into()),
            IpAddr::V6(last) => IpAddr::V6(last.to_bits().wrapping_add(1).into()),
        };
        [self.range.network(), next]
    }

    /// The two ranges that cover all IPv4 and all IPv6 addresses.
    pub fn everywhere() -> Vec<Network> {
        let all = |range| Network { range };
        vec![all(Ipv4Net::default().into()), all(Ipv6Net::default().into())]
    }
}

impl NetworkSet {
    /// The union of these networks.
    pub fn new(networks: &[Network]) -> NetworkSet {
        let mut set = NetworkSet::default();
        for network in networks {
            match network.range {
                IpNet::V4(it) => {
                    set.v4.push((it.network().to_bits().into(), it.broadcast().to_bits().into()));
                }
                IpNet::V6(it) => set.v6.push((it.network().to_bits(), it.broadcast().to_bits())),
            }
        }

        for ranges in [&mut set.v4, &mut set.v6] {
            // Networks that overlap are nested, so the outer one is enough.
            ranges.sort_by_key(|&(first, last)| (first, Reverse(last)));
            ranges.dedup_by(|inner, outer| inner.1 <= outer.1);
        }
        set
    }

    /// Whether the set contains no address.
    pub fn is_empty(&self) -> bool {
        self.v4.is_empty() && self.v6.is_empty()
    }

    /// Whether any network of the set contains `address`, as in `Network::contains`.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (ranges, address) = match address.to_canonical() {
            IpAddr::V4(address) => (&self.v4, address.to_bits().into()),
            IpAddr::V6(address) => (&self.v6, address.to_bits()),
        };

        let next = ranges.partition_point(|(_, last)| *last < address);
        ranges.get(next).is_some_and(|(first, _)| *first <= address)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.range.prefix_len() == self.range.max_prefix_len() {
            write!(f, "{}", self.range.addr())
        } else {
            write!(f, "{}", self.range)
        }
    }
}

/// Whether an address is private (RFC 1918, RFC 4193), link-local or loopback.
pub fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => it.is_private() || it.is_loopback() || it.is_link_local(),
        IpAddr::V6(it) => it.is_unique_local() || it.is_loopback() || it.is_unicast_link_local(),
    }
}

/// The host of a URL without the brackets of an IPv6 address.
pub fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_private_from_public_addresses() {
        let private = |text: &str| is_private(text.parse().unwrap());
        for text in ["10.1.2.3", "192.168.0.1", "127.0.0.1", "169.254.1.1", "::ffff:172.16.0.1"] {
            assert!(private(text), "{text}");
        }
        for text in ["::1", "fd00::1", "fe80::1"] {
            assert!(private(text), "{text}");
        }
        for text in ["192.0.2.1", "172.32.0.1", "::ffff:8.8.8.8", "2001:db8::1"] {
            assert!(!private(text), "{text}");
        }
    }

    #[test]
    fn network_set_lookup_matches_linear_scan() {
        let networks = [
            "10.0.0.0/16",
            "10.0.0.0/8",
            "10.1.0.0/16",
            "11.0.0.0",
            "255.255.255.255",
            "0.0.0.0/0",
            "2001:db8::/32",
            "2001:db8::1",
            "::ffff:10.0.0.0/104",
            "::/0",
        ];
        let addresses = [
            "0.0.0.0",
            "9.255.255.255",
            "10.0.0.0",
            "10.1.255.255",
            "10.2.0.0",
            "10.255.255.255",
            "11.0.0.0",
            "11.0.0.1",
            "255.255.255.255",
            "::ffff:10.0.0.1",
            "::10.0.0.1",
            "2001:db8::",
            "2001:db8::1",
            "2001:db8::2",
            "2001:db9::",
        ];

        for subset in 0..1 << networks.len() {
            let chosen = networks.iter().enumerate().filter(|(at, _)| subset >> at & 1 == 1);
            let chosen: Vec<Network> = chosen.map(|(_, it)| Network::parse(it).unwrap()).collect();
            let set = NetworkSet::new(&chosen);

            for address in addresses.map(|text| text.parse().unwrap()) {
                let expected = chosen.iter().any(|network| network.contains(address));
                assert_eq!(set.contains(address), expected, "{address} in {chosen:?}");
            }
        }
    }

    #[test]
    fn network_displays_in_canonical_cidr_form() {
        for (text, shown) in [
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("192.0.2.7", "192.0.2.7"),
            ("192.0.2.7/32", "192.0.2.7"),
            ("1.2.3.4/0", "0.0.0.0/0"),
            ("2001:DB8::7/33", "2001:db8::/33"),
            ("::1", "::1"),
        ] {
            let network = Network::parse(text).unwrap();
            assert_eq!(network.to_string(), shown);
            assert_eq!(Network::parse(shown), Some(network));
        }
    }

    #[test]
    fn network_contains_only_addresses_with_matching_prefix() {
        let within = |network: &str, address: &str| {
            Network::parse(network).unwrap().contains(address.parse().unwrap())
        };
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("192.0.2.128/25", "192.0.2.255", "192.0.2.127"),
            ("192.0.2.7", "192.0.2.7", "192.0.2.6"),
            ("10.0.0.0/8", "::ffff:10.1.1.1", "::10.1.1.1"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::1"),
            ("::1", "::1", "127.0.0.1"),
            ("0.0.0.0/0", "203.0.113.9", "2001:db8::1"),
        ] {
            assert!(within(network, inside), "{inside} in {network}");
            assert!(!within(network, outside), "{outside} in {network}");
        }
    }

    #[test]
    fn invalid_cidr_is_rejected() {
        for odd in ["10.0.0.0/33", "10.0.0/8", "::/129", "", "/8", "10.0.0.0/-1"] {
            assert_eq!(Network::parse(odd), None, "{odd}");
        }
    }
}
