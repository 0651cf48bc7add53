//! Named ports: those that a node opens, and those at which a rule applies.
//!
//! Functions take the port of a request as an `Option`, in which `None` means the ordinary ports
//! (`--listen` and `--listen-tls`).

use std::fmt;
use std::net::SocketAddr;

use crate::rule::{Action, Rule};
use crate::words;

/// The name by which rules refer to the ordinary ports, `--listen` and `--listen-tls`.
pub const DEFAULT_PORT: &str = "default";
/// Maximum names in one `match.ports`.
pub const PORTS_PER_RULE: usize = 64;
/// Maximum named ports of a node, counting each port of a range. Each takes two file descriptors
/// per thread.
pub const PORTS_PER_NODE: usize = 1_024;
/// Describes valid port names in error messages.
pub const PORT_NAME_FORM: &str =
    "up to 63 lower-case letters, digits and hyphens, beginning with a letter";
const NAME_BYTES: usize = 63;

/// The ports at which a rule or site applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RulePorts {
    /// Only the ordinary ports. This is the default for a rule without `match.ports`.
    Ordinary,
    /// The ports in `match.ports`. Invariant: never empty.
    Named(Vec<String>),
    /// Every port. This is the default for sites and maintenance rules, so that a forgotten port is
    /// not left unprotected.
    Every,
}

/// One `--port` of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPort {
    /// The port's name. The ports of a range get the suffixes `-0`, `-1` and so on.
    pub name: String,
    /// The address to listen on. For a range, it has the first port.
    pub address: SocketAddr,
    /// The last port of a range.
    pub last: Option<u16>,
    /// The only protocol that the port serves. `None` means both HTTP and TLS.
    pub only: Option<PortProtocol>,
}

words! {
    /// The protocol of a named port, unless a TCP rule handles the port.
    pub enum PortProtocol {
        /// HTTP in clear text.
        Http = "http",
        /// HTTPS, and whatever else begins with TLS.
        Tls = "tls",
    }
}

impl RulePorts {
    /// Interprets the names in `match.ports`, applying the default if there are none.
    pub fn new(names: Vec<String>, is_site_or_maintenance: bool) -> RulePorts {
        if !names.is_empty() {
            RulePorts::Named(names)
        } else if is_site_or_maintenance {
            RulePorts::Every
        } else {
            RulePorts::Ordinary
        }
    }

    /// The ports at which `rule` applies.
    pub fn of(rule: &Rule) -> RulePorts {
        RulePorts::new(
            rule.ports.clone(),
            matches!(rule.action, Action::Site | Action::Maintenance(_)),
        )
    }

    /// The names of the ports. Yields nothing for `RulePorts::Every`.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let named = if let RulePorts::Named(names) = self { &names[..] } else { &[] };
        named
            .iter()
            .map(String::as_str)
            .chain((*self == RulePorts::Ordinary).then_some(DEFAULT_PORT))
    }

    /// Whether the set includes `port`. `None` means the ordinary ports.
    pub fn has(&self, port: Option<&str>) -> bool {
        *self == RulePorts::Every || self.names().any(|name| name == port.unwrap_or(DEFAULT_PORT))
    }

    /// Whether the set includes every port of `other`.
    pub fn includes(&self, other: &RulePorts) -> bool {
        match other {
            RulePorts::Every => *self == RulePorts::Every,
            _ => other.names().all(|name| self.has(Some(name))),
        }
    }

    /// Whether the two sets have a port in common.
    pub fn overlaps(&self, other: &RulePorts) -> bool {
        *other == RulePorts::Every || other.names().any(|name| self.has(Some(name)))
    }
}

/// Whether a node can receive traffic for a rule: it has one of the rule's ports, or may relay to
/// the rule's targets.
pub fn gets_traffic(rule: &Rule, region: &str, own_ports: &[NamedPort]) -> bool {
    let ports = RulePorts::of(rule);

    ports.has(None)
        || ports.names().any(|name| own_ports.iter().any(|own| own.has_name(name)))
        || rule.pools.is_some()
        || rule.targets().iter().any(|target| target.is_relayed_by(region))
}

impl NamedPort {
    /// Parses `NAME=ADDRESS:PORT[-LAST][/http|/tls]`, using `read_address` for `ADDRESS:PORT`.
    pub fn read(
        text: &str,
        read_address: impl Fn(&str) -> Result<SocketAddr, String>,
    ) -> Result<NamedPort, String> {
        let form = "expected NAME=ADDRESS, such as ssh=:2222 or internal=10.0.0.5:8443";
        let (name, rest) = text.trim().split_once('=').ok_or(form)?;

        // Split off the protocol.
        let (rest, only) = match rest.split_once('/') {
            Some((rest, word)) => {
                let unknown =
                    "invalid address suffix: expected /http or /tls (omit it for TCP rules)";
                (rest, Some(PortProtocol::parse(word).ok_or(unknown)?))
            }
            None => (rest, None),
        };

        // Split off the end of a range, and parse the address.
        let range =
            rest.rsplit_once('-').and_then(|(first, last)| Some((first, last.parse().ok()?)));
        let address = read_address(range.map_or(rest, |(first, _)| first))?;
        let port = NamedPort { name: name.to_owned(), address, last: range.map(|it| it.1), only };

        // Validate the range and the name, including the longest name that a range generates.
        if port.last.is_some_and(|last| address.port() == 0 || last < address.port()) {
            return Err("invalid port range: expected FIRST-LAST, such as :20000-20063".to_owned());
        }
        if name == DEFAULT_PORT {
            return Err(format!(
                "the name {name} is reserved for --listen and --listen-tls; choose another name"
            ));
        }
        if !is_port_name(name)
            || port.singles().next_back().is_some_and(|it| !is_port_name(&it.name))
        {
            return Err(format!("a port name must consist of {PORT_NAME_FORM}"));
        }

        Ok(port)
    }

    /// Parses the format that `Display` writes.
    pub fn parse(text: &str) -> Option<NamedPort> {
        NamedPort::read(text, |address| address.parse().map_err(|_| String::new())).ok()
    }

    /// Expands a range into individually named ports. A single port yields itself.
    pub fn singles(&self) -> impl DoubleEndedIterator<Item = NamedPort> {
        let first = self.address.port();
        (first..=self.last.unwrap_or(first)).map(move |number| {
            let mut single = NamedPort { last: None, ..self.clone() };
            single.address.set_port(number);
            if self.last.is_some() {
                single.name = format!("{}-{}", self.name, number - first);
            }
            single
        })
    }

    /// Whether this port, or a port of this range, is called `name`.
    pub fn has_name(&self, name: &str) -> bool {
        let Some(last) = self.last else { return self.name == name };
        let Some((start, index)) = name.rsplit_once('-') else { return false };

        let is_in_range = |it: u16| it <= last - self.address.port() && it.to_string() == index;
        start == self.name && index.parse().is_ok_and(is_in_range)
    }
}

impl fmt::Display for NamedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.address)?;
        if let Some(last) = self.last {
            write!(f, "-{last}")?;
        }
        self.only.map_or(Ok(()), |only| write!(f, "/{}", only.as_str()))
    }
}

/// Whether `text` is a valid port name. A name must begin with a letter, so that it cannot be
/// confused with a port number.
pub fn is_port_name(text: &str) -> bool {
    text.len() <= NAME_BYTES
        && text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_port_round_trips_through_string() {
        for text in ["ssh=0.0.0.0:2222", "a-1=[::1]:8443/tls", "spare=10.0.0.5:20000-20063/http"] {
            assert_eq!(NamedPort::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn invalid_named_ports_are_rejected() {
        let too_long = format!("{}=[::]:1-20", "a".repeat(61));
        let invalid =
            ["[::]:1", "=[::]:1", "80=[::]:80", "Ssh=[::]:1", "default=[::]:1", "a=[::]:1/tcp"];
        for text in
            invalid.into_iter().chain(["a=[::]:9-8", "a=[::]:0-8", "a=[::]:1-70000", &too_long])
        {
            assert_eq!(NamedPort::parse(text), None, "{text}");
        }
    }

    #[test]
    fn port_range_expands_to_numbered_port_names() {
        let range = NamedPort::parse("spare=[::]:65534-65535/tls").unwrap();
        let singles = Vec::from_iter(range.singles().map(|it| it.to_string()));
        assert_eq!(singles, ["spare-0=[::]:65534/tls", "spare-1=[::]:65535/tls"]);
        assert!(range.singles().all(|it| range.has_name(&it.name) && it.has_name(&it.name)));
        assert!(!["spare", "spare-2", "spare-01", "other-1"].iter().any(|it| range.has_name(it)));
    }
}
