//! For which hosts somebody may write rules.
//!
//! A prefix of rule ids alone protects nobody: a rule with another id can take the traffic of any host.

use super::name::Identity;
use crate::model::ids::RuleId;
use crate::model::rule::{Action, HostPattern, Rule};

/// In place of hosts: those for which only rules that one may write exist.
pub(crate) const UNCLAIMED: &str = "-";

impl Identity {
    /// Why it may not put this rule in force; `claimed` finds a rule that it may not write and that is for
    /// one of these hosts.
    pub(crate) fn refuses_hosts(
        &self,
        rule: &Rule,
        claimed: impl FnOnce(&[HostPattern]) -> Option<RuleId>,
    ) -> Option<String> {
        if self.hosts.is_empty() {
            return None;
        }
        let is_for_all = rule.hosts.is_empty() || matches!(rule.action, Action::Maintenance(_));
        if is_for_all {
            return Some(format!(
                "{self} may write no maintenance, and no rule without hosts: a token with --host '*' \
                 allows that"
            ));
        }
        let allowed = self.hosts.iter().map(|host| pattern(host));
        let allowed: Vec<HostPattern> = allowed.collect();
        let is_allowed = |host: &HostPattern| allowed.iter().any(|allowed| covers(allowed, host));
        let others: Vec<HostPattern> =
            rule.hosts.iter().filter(|host| !is_allowed(host)).cloned().collect();
        if others.is_empty() {
            return None;
        }
        if !self.hosts.iter().any(|host| host == UNCLAIMED) {
            return Some(format!("{self} may write rules for {} only", self.hosts.join(", ")));
        }
        claimed(&others).map(|id| {
            format!("{self} may not write rules for hosts of {id}: a token with --host allows that")
        })
    }
}

/// The pattern that `HostPattern::normal` shows so.
fn pattern(normal: &str) -> HostPattern {
    match normal.strip_prefix("*.") {
        Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
        None => HostPattern::Exact(normal.to_owned()),
    }
}

/// Whether all hosts of one pattern match the other.
pub(crate) fn covers(pattern: &HostPattern, host: &HostPattern) -> bool {
    let is_below = |name: &str, suffix: &str| {
        name.strip_suffix(suffix).is_some_and(|rest| rest.len() > 1 && rest.ends_with('.'))
    };
    match (pattern, host) {
        (HostPattern::Exact(own), HostPattern::Exact(other)) => own == other,
        (HostPattern::Suffix(own), HostPattern::Exact(other)) => is_below(other, own),
        (HostPattern::Suffix(own), HostPattern::Suffix(other)) => {
            own == other || is_below(other, own)
        }
        (HostPattern::Exact(_), HostPattern::Suffix(_)) => false,
    }
}

/// Whether a host can match both patterns.
pub(crate) fn overlap(one: &HostPattern, other: &HostPattern) -> bool {
    covers(one, other) || covers(other, one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::name::Role;
    use crate::model::ids::ClusterId;
    use crate::model::moment::WallTime;
    use crate::wire::rules::document::rules_from_yaml_or_json;

    fn refused(hosts: &[&str], rule: &str) -> bool {
        let identity = Identity {
            cluster: ClusterId([0; 32]),
            role: Role::Writer,
            name: "shop".to_owned(),
            region: String::new(),
            writes: vec!["shop-".to_owned()],
            hosts: hosts.iter().map(ToString::to_string).collect(),
            issued: WallTime(0),
        };
        let rules = rules_from_yaml_or_json(&format!("id: shop-a\ndata: {{ {rule} }}\n")).unwrap();
        let bank = pattern("bank.example");
        let claimed = |hosts: &[HostPattern]| {
            let is_banks = hosts.iter().any(|host| overlap(host, &bank));
            is_banks.then(|| RuleId::parse("bank").unwrap())
        };
        identity.refuses_hosts(&rules[0].rule, claimed).is_some()
    }

    #[test]
    fn rules_take_only_the_hosts_that_their_author_may_have() {
        let for_host = |host: &str| format!("match: {{ hosts: ['{host}'] }}, respond: {{}}");
        for (hosts, rule, is_refused) in [
            (&[][..], for_host("bank.example"), false),
            (&[], "respond: {}".to_owned(), false),
            (&["*.shop.example"], for_host("a.shop.example"), false),
            (&["*.shop.example"], for_host("*.a.shop.example"), false),
            (&["*.shop.example"], for_host("shop.example"), true),
            (&["a.shop.example"], for_host("*.shop.example"), true),
            (&["*.shop.example"], "respond: {}".to_owned(), true),
            (&[UNCLAIMED], for_host("shop.example"), false),
            (&[UNCLAIMED], for_host("bank.example"), true),
            (&[UNCLAIMED], for_host("*.example"), true),
            (&[UNCLAIMED], "maintenance: {}, match: { hosts: [a.example] }".to_owned(), true),
            (&[UNCLAIMED, "bank.example"], for_host("bank.example"), false),
        ] {
            assert_eq!(refused(hosts, &rule), is_refused, "{hosts:?}: {rule}");
        }
    }
}
