//! What a token that is limited to hosts may do to rules and certificates.
//!
//! A prefix of rule ids alone protects nothing, because a rule with any id can take the traffic of
//! any host. A token therefore either lists its hosts, or may use all hosts that no rule outside
//! its prefixes names.
//!
//! Orchestrators and nodes run the same checks, each on its own rules. The checks may parse every
//! rule that they receive, so call them only where blocking is allowed.
//!
//! A limited token also needs permissions beyond hosts:
//!
//! - It needs the right to each pool that its rules add to or use. Adding to a pool attracts the
//!   pool's traffic, and using one reaches the pool's targets.
//! - It needs the right to each port that its rules name.
//! - It must be allowed to change each rule that it mirrors, dispatches or replays to, because such
//!   requests bypass that rule's protection.
//! - It needs a prefix to write or use an internal rule, which has no host that shows its owner.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_identity::hosts::covers;
use tradewind_identity::name::Identity;
use tradewind_matching::host_expression::matches_any;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::HostPattern;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::version::{RuleVersion, RuleVersions};

/// The id of a rule and its new data. `None` means that the change deletes the rule or controls its
/// rollout.
pub type RuleChange = (RuleId, Option<Bytes>);

/// Checks whether a token may make `changes` to the existing `rules`. Returns the reason for a
/// refusal.
pub fn refuse_changes(
    identity: &Identity,
    changes: &[RuleChange],
    mut rules: impl Iterator<Item = (RuleId, Bytes)>,
) -> Option<String> {
    let written = changes.iter().filter_map(|(_, data)| data.as_ref());
    let named = Vec::from_iter(written.clone().map(NamedHosts::of_newest));
    if let Some(why) = refuse_pools_and_ports(identity, written.clone(), &named) {
        return Some(why);
    }

    // Check the rules that they send requests to. Any token may use an auth service, unless it is
    // internal.
    let used = named.iter().flat_map(|it| &it.used).map(|(filter, id)| (*filter, id.as_str()));
    let (services, receivers): (Vec<_>, Vec<_>) = used.partition(|it| it.0 == "forwardAuth");
    if let Some((filter, id)) = receivers.iter().find(|(_, id)| !identity.may_write(id)) {
        return Some(format!(
            "{identity} may not {filter} to rule {id}; use a token that is allowed to change that \
             rule"
        ));
    }

    if identity.has_all_hosts() {
        return None;
    }

    // Collect their hosts, and refuse the kinds of rule that need the right to all hosts.
    let mut hosts = Vec::new();
    for data in written.filter(|data| !RuleVersion::newest(data).is_pool) {
        if identity.has_only_pools() {
            return Some(format!(
                "{identity} may only write rules that add targets to {}; to write routes, use a \
                 token with --host or --prefix",
                scope(identity)
            ));
        }

        // Only the newest version is checked, because a rollout's old version is already active.
        let newest = NamedHosts::of_newest(data);
        if newest.internal_from.is_some() {
            if owns_internal_rules(identity) {
                continue;
            }
            return Some(format!(
                "{identity} may not write internal rules; use a token with a --prefix that covers \
                 their ids"
            ));
        }
        if newest.patterns.is_empty() && !newest.takes_whole_ports || newest.takes_precedence {
            return Some(format!(
                "{identity} may not write maintenance rules, ready rules or rules without hosts; \
                 use a token with --host '*'"
            ));
        }
        hosts.extend(newest.patterns);
    }

    // A token that lists its hosts must also have the current hosts of each existing rule that it
    // changes or sends requests to.
    if !identity.has_unclaimed_hosts() {
        let mut changed: BTreeSet<&str> = changes.iter().map(|(id, _)| id.as_str()).collect();
        changed.extend(receivers.iter().map(|(_, id)| id));
        let is_checked = |id: &RuleId, data: &Bytes| {
            changed.contains(id.as_str())
                || services.contains(&("forwardAuth", id.as_str()))
                    && NamedHosts::of_newest(data).internal_from.is_some()
        };
        let foreign =
            rules.find(|(id, data)| is_checked(id, data) && !has_hosts_of(identity, data));
        if let Some((id, _)) = foreign {
            let own = scope(identity);
            return Some(format!(
                "{identity} may not change rule {id} because its pool, port or host is outside the \
                 token's scope ({own}); use a different rule id, or a token that covers the rule's \
                 hosts"
            ));
        }
    }

    refuse_hosts(identity, &hosts, "write rules", rules)
}

/// Checks the pools that the `written` rules add to or use, and their named ports.
fn refuse_pools_and_ports<'a>(
    identity: &Identity,
    written: impl Iterator<Item = &'a Bytes>,
    named: &[NamedHosts],
) -> Option<String> {
    let mut pools = written.flat_map(|data| RuleVersion::newest(data).named_pools());
    if let Some(pool) = pools.find(|pool| !identity.has_pool(pool)) {
        return Some(format!(
            "{identity} may not use or add targets to pool {pool}; use a token with --pool {pool}"
        ));
    }

    let port = named.iter().flat_map(|it| &it.ports).find(|port| !identity.has_port(port))?;
    Some(format!("{identity} may not write rules for port {port}; use a token with --port {port}"))
}

/// Checks whether a token may use all `hosts`, and returns the reason for a refusal. `action` names
/// the attempted operation in that message, such as "write rules".
pub fn refuse_hosts(
    identity: &Identity,
    hosts: &[HostPattern],
    action: &str,
    rules: impl Iterator<Item = (RuleId, Bytes)>,
) -> Option<String> {
    let unlisted = hosts.iter().filter(|host| !identity.lists_host(host));
    let unlisted: BTreeSet<&HostPattern> = unlisted.collect();
    if identity.has_all_hosts() || unlisted.is_empty() {
        return None;
    }
    if !identity.has_unclaimed_hosts() {
        return Some(format!("{identity} may {action} for {} only", scope(identity)));
    }

    let (own, foreign): (Vec<_>, Vec<_>) =
        rules.partition(|(id, _)| identity.may_write(id.as_str()));
    let own = own.iter().flat_map(|(_, data)| NamedHosts::of_versions(data));
    let own: BTreeSet<HostPattern> = own.flat_map(|named| named.patterns).collect();
    let own = indexed(&own);

    let new = unlisted.iter().copied().filter(|host| own.including(Some(host)).is_empty());
    let new: Vec<HostPattern> = new.cloned().collect();
    let wanted = indexed(unlisted);
    let (id, _) = foreign.iter().find(|(_, data)| claims_any(data, &wanted, &own, &new))?;
    Some(format!(
        "{identity} may not {action} for the hosts of rule {id}; use a token that lists these \
         hosts with --host"
    ))
}

fn indexed<'a>(patterns: impl IntoIterator<Item = &'a HostPattern>) -> HostIndex<&'a HostPattern> {
    let mut index = HostIndex::default();
    for pattern in patterns {
        index.insert(Some(pattern), pattern);
    }
    index
}

/// Whether the hosts of an existing rule allow a token to change it. A token that lists no hosts owns
/// its rules by their ids alone.
pub(super) fn has_hosts_of(identity: &Identity, data: &Bytes) -> bool {
    if identity.has_all_hosts() || identity.has_unclaimed_hosts() {
        return true;
    }
    let versions = RuleVersions::of(data);
    if versions.iter().all(|version| version.is_pool) {
        return versions.newest().named_pools().iter().all(|pool| identity.has_pool(pool));
    }

    versions.iter().map(NamedHosts::of).all(|rule| {
        if rule.internal_from.is_some() {
            return owns_internal_rules(identity);
        }
        (!rule.patterns.is_empty() || rule.takes_whole_ports)
            && rule.ports.iter().all(|port| identity.has_port(port))
            && rule.patterns.iter().all(|host| identity.lists_host(host))
    })
}

/// Whether a token owns the internal rules whose ids it may write. Without a prefix, that would be
/// those of all teams.
fn owns_internal_rules(identity: &Identity) -> bool {
    !identity.writes.is_empty() && !identity.has_only_pools()
}

/// Whether the foreign rule in `data` claims a host that a token wants to use.
///
/// The rule's host patterns are compared with all wanted `hosts`. Its `hostRegex` is compared only
/// with the `new` ones, which the token's `own` rules do not have yet. Otherwise an expression such
/// as `www[.].+`, which often covers the whole fleet, would take hosts from their owners.
fn claims_any(
    data: &Bytes,
    hosts: &HostIndex<&HostPattern>,
    own: &HostIndex<&HostPattern>,
    new: &[HostPattern],
) -> bool {
    NamedHosts::of_versions(data).iter().any(|rule| {
        let is_route = !rule.is_site && !rule.takes_precedence;
        let claims = |named: &HostPattern, host: &HostPattern| {
            !own.including(Some(host)).iter().any(|own| keeps(own, host, named, is_route))
        };
        rule.patterns
            .iter()
            .any(|named| hosts.overlapping(Some(named)).iter().any(|host| claims(named, host)))
            || !new.is_empty()
                && rule.expressions.iter().any(|expression| matches_any(expression, new))
    })
}

/// Whether a token may keep using `host`, although a foreign rule has the pattern `named`. `own` is
/// a host pattern of one of the token's rules.
///
/// A wider wildcard, a site or a maintenance page does not take a host from its owner.
fn keeps(own: &HostPattern, host: &HostPattern, named: &HostPattern, is_route: bool) -> bool {
    if !covers(own, host) {
        return false;
    }
    if is_route { covers(named, own) && named != own } else { covers(named, own) || own == host }
}

/// Lists a token's hosts for an error message, or its pools if it has only pools.
fn scope(identity: &Identity) -> String {
    if identity.has_only_pools() {
        return format!("the pools {}", identity.pools().collect::<Vec<_>>().join(", "));
    }
    identity.own_hosts().join(", ")
}

#[cfg(test)]
mod tests {
    use tradewind_identity::hosts::UNCLAIMED;
    use tradewind_identity::name::Role;
    use tradewind_identity::pools::with_pools;
    use tradewind_model::ids::ClusterId;
    use tradewind_model::moment::WallTime;
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    fn rule(id: &str, data: &str) -> (RuleId, Bytes) {
        let text = format!("id: {id}\ndata: {{ {data} }}\n");
        let rule = rules_from_yaml_or_json(&text).unwrap().remove(0);
        (rule.id, rule.data)
    }

    fn for_host(host: &str) -> String {
        format!("match: {{ hosts: ['{host}'] }}, respond: {{}}")
    }

    fn shop_token(hosts: &[&str]) -> Identity {
        Identity {
            cluster: ClusterId([0; 32]),
            role: Role::Writer,
            name: "shop".to_owned(),
            region: String::new(),
            writes: vec!["shop-".to_owned()],
            hosts: hosts.iter().map(ToString::to_string).collect(),
            issued: WallTime(0),
            issuers: Vec::new(),
        }
    }

    /// Whether a token for the prefix `shop-` and these hosts may not write or delete a rule.
    fn is_refused(hosts: &[&str], id: &str, data: Option<&str>) -> bool {
        is_refused_beside(&[], hosts, id, data)
    }

    /// The same in a fleet that has further rules.
    fn is_refused_beside(
        further: &[(RuleId, Bytes)],
        hosts: &[&str],
        id: &str,
        data: Option<&str>,
    ) -> bool {
        let identity = shop_token(hosts);
        let rules = [
            rule("bank", &for_host("bank.example")),
            rule("mail", "match: { any: [{ hostRegex: 'mail[0-9]+[.]test' }] }, respond: {}"),
            rule("news", "match: { hosts: [news.test], any: [{ hostRegex: '.+' }] }, respond: {}"),
            rule("rest", "match: { any: [{ not: [{ hostRegex: 'shop.+' }] }] }, respond: {}"),
            rule("shop-eu", &for_host("eu.shop.example")),
            rule("shop-mail", &for_host("mail2.test")),
            rule("shop-all", "respond: {}"),
            rule("shop-pool", "pool: { name: bank/web }"),
        ];
        let change = (RuleId::parse(id).unwrap(), data.map(|data| rule(id, data).1));
        refuse_changes(&identity, &[change], rules.iter().chain(further).cloned()).is_some()
    }

    #[test]
    fn token_can_write_rules_only_for_permitted_hosts() {
        let ready = "ready: {}, match: { hosts: [a.example], any: [{ path: { exact: /ready } }] }";

        for (hosts, rule, expected) in [
            (&[][..], for_host("bank.example"), false),
            (&[], "respond: {}".to_owned(), false),
            (&["*.shop.example"], for_host("a.shop.example"), false),
            (&["*.shop.example"], for_host("*.a.shop.example"), false),
            (&["*.shop.example"], for_host("shop.example"), true),
            (&["a.shop.example"], for_host("*.shop.example"), true),
            (&["*.shop.example"], "respond: {}".to_owned(), true),
            (&["mail1.test"], for_host("mail1.test"), false),
            (&[UNCLAIMED], for_host("shop.example"), false),
            (&[UNCLAIMED], for_host("*.shop.example"), false),
            (&[UNCLAIMED], for_host("bank.example"), true),
            (&[UNCLAIMED], for_host("*.example"), true),
            (&[UNCLAIMED], for_host("mail1.test"), true),
            (&[UNCLAIMED], for_host("mail2.test"), false),
            (&[UNCLAIMED], for_host("mail.test"), false),
            (&[UNCLAIMED], "maintenance: {}, match: { hosts: [a.example] }".to_owned(), true),
            (&["a.example"], ready.to_owned(), true),
            (&[UNCLAIMED, "bank.example"], for_host("bank.example"), false),
        ] {
            assert_eq!(is_refused(hosts, "shop-a", Some(&rule)), expected, "{hosts:?}: {rule}");
        }
    }

    #[test]
    fn restricted_token_needs_permission_to_use_pool() {
        let adding = "pool: { name: prod/shop }, targets: [{ url: 'http://10.0.0.1' }]";
        let using = "match: { hosts: [shop.example] }, targets: [{ pool: prod/shop }]";

        for hosts in [&[][..], &[UNCLAIMED], &["shop.example"]] {
            for (pools, expected) in [
                (&[][..], true),
                (&["prod/shop-next", "prod", "test/*"], true),
                (&["prod/shop"], false),
                (&["test/*", "prod/*"], false),
                (&["*"], false),
            ] {
                let texts = |all: &[&str]| all.iter().map(ToString::to_string).collect::<Vec<_>>();
                let stored = with_pools(texts(hosts), &texts(pools));
                let stored: Vec<&str> = stored.iter().map(String::as_str).collect();
                for rule in [adding, using] {
                    assert_eq!(
                        is_refused(&stored, "shop-a", Some(rule)),
                        expected,
                        "{stored:?}: {rule}"
                    );
                }
            }
        }

        let other_host = "match: { hosts: [bank.example] }, targets: [{ pool: prod/shop }]";
        assert!(is_refused(&["shop.example", "pool:*"], "shop-a", Some(other_host)));
        assert!(is_refused(&["shop.example", "pool:prod/*"], "shop-pool", None));
        assert!(!is_refused(&["shop.example", "pool:bank/*"], "shop-pool", None));
    }

    #[test]
    fn token_cannot_replace_or_delete_rules_of_other_hosts() {
        let own = for_host("us.shop.example");
        for (hosts, id, expected) in [
            (&["us.shop.example"][..], "shop-eu", true),
            (&["*.shop.example"], "shop-eu", false),
            (&["*.shop.example"], "shop-all", true),
            (&[UNCLAIMED], "shop-eu", false),
            (&[], "shop-all", false),
        ] {
            assert_eq!(is_refused(hosts, id, Some(&own)), expected, "{hosts:?} replaces {id}");
            assert_eq!(is_refused(hosts, id, None), expected, "{hosts:?} deletes {id}");
        }
    }

    #[test]
    fn restricted_token_needs_permission_for_each_named_port() {
        let at = |port: &str| {
            format!("match: {{ hosts: [shop.example], ports: [{port}] }}, respond: {{}}")
        };
        let tcp = "match: { ports: [ssh] }, filters: [{ tcp: {} }], targets: ['tcp://10.0.0.1:22']";

        for hosts in ["*", UNCLAIMED, "shop.example"] {
            assert!(!is_refused(&[hosts], "shop-a", Some(&at("default"))));
            for (port, expected) in
                [("port:ssh", false), ("port:s*", false), ("port:s", true), ("pool:ssh", true)]
            {
                for rule in [&at("ssh"), tcp] {
                    assert_eq!(
                        is_refused(&[hosts, port], "shop-a", Some(rule)),
                        expected,
                        "{hosts} {port}: {rule}"
                    );
                }
            }
        }

        let for_all_teams = "match: { ports: [ssh] }, site: {}";
        assert!(is_refused(&["shop.example", "port:ssh"], "shop-a", Some(for_all_teams)));
    }

    #[test]
    fn pool_only_token_can_write_only_its_pools() {
        let using = "match: { hosts: [shop.example] }, targets: [{ pool: prod/shop }]";
        let adding = "pool: { name: prod/shop }";
        assert!(!is_refused(&["pool:prod/*"], "shop-a", Some(adding)));
        assert!(is_refused(&["pool:prod/*"], "shop-a", Some(using)));
        for foreign in ["shop-eu", "shop-all", "shop-pool"] {
            assert!(is_refused(&["pool:prod/*"], foreign, Some(adding)), "{foreign}");
            assert!(is_refused(&["pool:prod/*"], foreign, None), "{foreign}");
        }
        assert!(!is_refused(&["pool:bank/*"], "shop-pool", None));
    }

    #[test]
    fn team_keeps_its_hosts_despite_overlapping_foreign_rules() {
        for (action, named, written, expected) in [
            ("site", "*.example", "eu.shop.example", false),
            ("site", "eu.shop.example", "eu.shop.example", false),
            ("maintenance", "eu.shop.example", "eu.shop.example", false),
            ("maintenance", "a.wide.org", "*.wide.org", false),
            ("respond", "*.example", "eu.shop.example", false),
            ("site", "*.org", "a.wide.org", false),
            ("respond", "eu.shop.example", "eu.shop.example", true),
            ("respond", "*.example", "us.shop.example", true),
            ("site", "*.example", "us.shop.example", true),
            ("respond", "*.bank.wide.org", "a.bank.wide.org", true),
        ] {
            let further = [
                rule("owner", &format!("match: {{ hosts: ['{named}'] }}, {action}: {{}}")),
                rule("shop-wide", &for_host("*.wide.org")),
            ];

            let refused =
                is_refused_beside(&further, &[UNCLAIMED], "shop-eu", Some(&for_host(written)));
            assert_eq!(refused, expected, "{written} beside {action} for {named}");
        }
    }

    #[test]
    fn restricted_token_can_mirror_only_to_writable_rules() {
        for (hosts, receiver, expected) in [
            (&[][..], "shop-mail", false),
            (&[], "bank", true),
            (&["*.shop.example"], "shop-eu", false),
            (&["*.shop.example"], "shop-mail", true),
        ] {
            let data = format!(
                "match: {{ hosts: [a.shop.example] }}, targets: ['http://10.0.0.1'], \
                 filters: [{{ mirror: {{ rule: {receiver} }} }}]"
            );
            assert_eq!(is_refused(hosts, "shop-a", Some(&data)), expected, "{hosts:?} {receiver}");
        }
    }

    #[test]
    fn restricted_token_reaches_only_its_own_internal_rules() {
        let internal = "internal: { from: [shop-a] }, targets: ['http://10.0.0.1']";
        let cells = [rule("shop-cell", internal), rule("bank-cell", internal)];
        assert!(!is_refused_beside(&cells, &["a.shop.example"], "shop-cell", Some(internal)));
        assert!(!is_refused_beside(&cells, &[UNCLAIMED], "shop-new", Some(internal)));

        for (filter, is_open_to_listed_rule) in [
            ("dispatch: { by: { header: a }, rules: { b: CELL } }", false),
            ("replay: { rules: { b: CELL } }", false),
            ("mirror: { rule: CELL }", false),
            ("forwardAuth: { rule: CELL, path: / }", true),
        ] {
            let using = |cell| {
                let filter = filter.replace("CELL", cell);
                format!(
                    "match: {{ hosts: [a.shop.example] }}, targets: ['http://10.0.0.1'], filters: [{{ {filter} }}]"
                )
            };
            let is_refused =
                |cell| is_refused_beside(&cells, &["a.shop.example"], "shop-a", Some(&using(cell)));
            assert!(!is_refused("shop-cell"), "{filter}");
            assert_eq!(is_refused("bank-cell"), !is_open_to_listed_rule, "{filter}");

            // A token without a prefix could take any id that an internal rule lists.
            let by_host = Identity { writes: Vec::new(), ..shop_token(&["a.shop.example"]) };
            for (id, data) in [rule("shop-a", &using("bank-cell")), cells[1].clone()] {
                let rules = cells.iter().cloned();
                assert!(refuse_changes(&by_host, &[(id, Some(data))], rules).is_some(), "{filter}");
            }
        }
    }
}
