//! The hosts for which a handshake asks the client for a certificate: those of the active rules and
//! sites that have the filter `clientCertificate`.

use std::net::IpAddr;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::network::without_brackets;
use tradewind_model::rule::{HostPattern, Rule};
use tradewind_rules::filters::CertificateAuth;

/// A copy is a few pointers.
#[derive(Clone, Default)]
pub(crate) struct AskingHosts {
    /// How many rules have each key: a name, `.example.com` for `*.example.com`, or nothing for an IP
    /// address, because its clients request no name (RFC 6066, section 3).
    counts: OrdMap<String, usize>,
    keys: OrdMap<RuleId, Vec<String>>,
}

impl AskingHosts {
    /// Records the active version of a rule, or that it has none.
    pub(super) fn set(&mut self, id: &RuleId, rule: Option<&Rule>) {
        for key in self.keys.remove(id).into_iter().flatten() {
            if let Some(count @ 2..) = self.counts.remove(&key) {
                self.counts.insert(key, count - 1);
            }
        }
        let Some(rule) = rule.filter(|it| CertificateAuth::of(it).next().is_some()) else { return };
        let keys: Vec<String> = rule.hosts.iter().map(key).collect();
        keys.iter().for_each(|key| *self.counts.entry(key.clone()).or_default() += 1);
        self.keys.insert(id.clone(), keys);
    }

    /// Whether a client that requests this name, which is in lower case, is asked.
    pub(crate) fn asks(&self, name: Option<&str>) -> bool {
        let name = name.unwrap_or_default();
        let suffixes = name.match_indices('.').map(|(at, _)| &name[at..]);
        !self.counts.is_empty() && suffixes.chain([name]).any(|key| self.counts.contains_key(key))
    }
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
    use tradewind_rules::wire::document::rule_data_from_json;

    use super::*;

    #[test]
    fn a_host_is_asked_for_as_long_as_one_rule_for_it_has_the_filter() {
        let ca = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----";
        let mut hosts = AskingHosts::default();
        let mut set = |id: &str, names: &[&str]| {
            let filters = json!([{ "clientCertificate": { "ca": ca } }]);
            let data = json!({ "site": {}, "match": { "hosts": names }, "filters": filters });
            // A rule without hosts is refused, which stands for a deletion here.
            let rule = rule_data_from_json(id, &data).ok();
            hosts.set(&RuleId::parse(id).unwrap(), rule.as_ref().map(|it| &it.rule));
            [Some("a.example"), Some("x.y.a.example"), Some("ba.example"), None]
                .map(|it| hosts.asks(it))
        };
        assert_eq!(set("one", &["a.example"]), [true, false, false, false]);
        assert_eq!(set("two", &["a.example", "*.a.example"]), [true, true, false, false]);
        assert_eq!(set("one", &["192.0.2.1"]), [true, true, false, true]);
        assert_eq!(set("two", &[]), [false, false, false, true]);
        assert_eq!(set("one", &[]), [false; 4]);
    }
}
