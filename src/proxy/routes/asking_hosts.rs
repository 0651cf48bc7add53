//! The hosts for which a TLS handshake requests a client certificate, with the names of their CAs.
//! These are the hosts of the active rules and sites with a `clientCertificate` filter.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::network::without_brackets;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{HostPattern, Rule};
use tradewind_platform::tls::x509::X509;
use tradewind_rules::filters::CertificateAuth;

/// The maximum total size of the CA names in a handshake, which keeps the certificate request below
/// 16 KiB. Clients limit the size of handshake messages: Java, for example, to 32 KiB.
const MAX_NAMES_BYTES: usize = 16_000;
/// The size of the length prefix before each CA name.
const LENGTH_BYTES: usize = 2;
/// The key for rules without hosts. Such a rule can request certificates only at a named port.
const ANY_NAME: &str = "*";

/// An index of the hosts that request client certificates. Cloning it is cheap.
#[derive(Clone, Default)]
pub(crate) struct AskingHosts {
    /// For each host key, the names of the trusted CAs, each with the number of its uses in rules.
    ///
    /// A key is a host name, or `.example.com` for `*.example.com`. It is empty for an IP address,
    /// whose clients send no server name (RFC 6066, section 3).
    counts: OrdMap<String, OrdMap<Authority, usize>>,
    rules: OrdMap<RuleId, Arc<AskingRule>>,
}

/// One rule's contribution to `AskingHosts::counts`.
struct AskingRule {
    keys: Vec<String>,
    /// The names of the rule's CAs. A CA that cannot be parsed has an empty name.
    names: Vec<Authority>,
}

/// The name of a CA, with the ports of a rule that trusts it.
type Authority = (Arc<[u8]>, RulePorts);

impl AskingHosts {
    /// Records the active version of a rule. `None` removes the rule.
    pub(super) fn set(&mut self, id: &RuleId, rule: Option<&Rule>) {
        self.remove(id);
        let Some(rule) = rule.filter(|it| CertificateAuth::of(it).next().is_some()) else { return };

        let name =
            |der| X509::parse(der).map(|it| Arc::from(it.authority_name())).unwrap_or_default();
        let authorities = CertificateAuth::of(rule).flat_map(|it| &it.authorities);
        let names: Vec<Authority> =
            authorities.map(|der| (name(der), RulePorts::of(rule))).collect();
        let mut keys: Vec<String> = rule.hosts.iter().map(key).collect();
        if rule.hosts.is_empty() {
            keys.push(ANY_NAME.to_owned());
        }

        for key in &keys {
            let counts = self.counts.entry(key.clone()).or_default();
            for name in &names {
                *counts.entry(name.clone()).or_default() += 1;
            }
        }
        self.rules.insert(id.clone(), Arc::new(AskingRule { keys, names }));
    }

    fn remove(&mut self, id: &RuleId) {
        let Some(rule) = self.rules.remove(id) else { return };
        for key in &rule.keys {
            let mut counts = self.counts.remove(key).unwrap_or_default();
            for name in &rule.names {
                if let Some(count @ 2..) = counts.remove(name) {
                    counts.insert(name.clone(), count - 1);
                }
            }

            if !counts.is_empty() {
                self.counts.insert(key.clone(), counts);
            }
        }
    }

    /// Whether a client with this server name is asked for a certificate. `name` must be in lower
    /// case.
    pub(crate) fn asks(&self, port: Option<&str>, name: Option<&str>) -> bool {
        !self.counts.is_empty() && self.authorities(port, name).next().is_some()
    }

    /// The DER-encoded CA names to send to a client with this server name.
    ///
    /// Returns no names if they exceed the size limit, because a partial list would keep the
    /// clients of the other CAs from sending their certificates.
    pub(crate) fn authority_names(&self, port: Option<&str>, name: Option<&str>) -> Vec<Arc<[u8]>> {
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        for name in self.authorities(port, name) {
            if !name.is_empty() && names.insert(name.clone()) {
                bytes += LENGTH_BYTES + name.len();
            }
            if bytes > MAX_NAMES_BYTES {
                return Vec::new();
            }
        }

        Vec::from_iter(names)
    }

    fn authorities(
        &self,
        port: Option<&str>,
        name: Option<&str>,
    ) -> impl Iterator<Item = &Arc<[u8]>> {
        let all = keys_for(name).filter_map(|key| self.counts.get(key)).flat_map(OrdMap::keys);
        all.filter(move |(_, ports)| ports.has(port)).map(|(name, _)| name)
    }
}

/// The keys of the hosts that cover a requested name.
fn keys_for(name: Option<&str>) -> impl Iterator<Item = &str> {
    let name = name.unwrap_or_default();
    name.match_indices('.').map(|(at, _)| &name[at..]).chain([name, ANY_NAME])
}

fn key(host: &HostPattern) -> String {
    match host {
        HostPattern::Exact(name) if without_brackets(name).parse::<IpAddr>().is_ok() => {
            String::new()
        }
        HostPattern::Exact(name) => name.clone(),
        HostPattern::Suffix(suffix) => format!(".{suffix}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tradewind_rules::documents::document::rule_data_from_json;

    use super::*;

    #[test]
    fn client_certificate_is_requested_while_any_rule_needs_it() {
        let ca = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----";
        let mut hosts = AskingHosts::default();
        let (exact, subdomain) = (Some("a.example"), Some("x.y.a.example"));
        let (unrelated, without_sni) = (Some("ba.example"), None);
        // Updates a rule, and returns the server names that then need a certificate.
        let mut set = |id: &str, names: &[&str]| {
            let filters = json!([{ "clientCertificate": { "ca": ca } }]);
            let data = json!({ "site": {}, "match": { "hosts": names }, "filters": filters });
            // A rule without hosts is invalid, so an empty list deletes the rule.
            let rule = rule_data_from_json(id, &data).ok();
            hosts.set(&RuleId::parse(id).unwrap(), rule.as_ref().map(|it| &it.rule));
            [exact, subdomain, unrelated, without_sni]
                .into_iter()
                .filter(|it| hosts.asks(None, *it))
                .collect::<Vec<_>>()
        };

        assert_eq!(set("one", &["a.example"]), [exact]);
        assert_eq!(set("two", &["a.example", "*.a.example"]), [exact, subdomain]);
        assert_eq!(set("one", &["192.0.2.1"]), [exact, subdomain, without_sni]);
        assert_eq!(set("two", &[]), [without_sni]);
        assert!(set("one", &[]).is_empty());
    }
}
