//! Preserves published rules and their protection while part of the source is unreadable, and
//! `sync` has no stored copy of that part.
//!
//! A route is recognised by its port, host and path, because its id contains a position that an
//! edit can shift.
//!
//! Invariant: a rule is inherited until it is *explained*, which means that the readable part of
//! the source has produced it with all its protection. From then on it is changed and deleted as
//! usual, so a role that lacks one permission does not freeze the other routes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_client::api::FetchedRule;
use tradewind_import::input_state::InputState;
use tradewind_import::kubernetes::{PublishedRules, host_path, hsts_of_rule};
use tradewind_import::translation::port_of;
use tradewind_import::{deny_all, without_port};
use tradewind_model::ids::RuleId;
use tradewind_model::rule::ports::DEFAULT_PORT;
use tradewind_model::rule::{Action, Alternative, HostPattern, Rule};
use tradewind_rules::documents::document::rule_data_to_json;
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::filters::{FilterKind, ForwardAuth, KINDS, KeptBySync};

use super::fallbacks::{closed, edited, route_or_site, without_addresses};
use super::node_writer::Documents;
use super::stored_input;

/// A snapshot of the rules from when the source became incomplete. Holds `None` while the source is
/// complete.
#[derive(Default)]
pub(super) struct InheritedRules(Option<Vec<PreviousRule>>);

struct PreviousRule {
    id: RuleId,
    data: Bytes,
    /// The decoded route or site, or `None` for a pool.
    rule: Option<Rule>,
    /// Whether a translation has produced this route since the snapshot.
    was_seen: bool,
    /// Whether a translation has produced this route with all its protection.
    is_explained: bool,
}

/// A rule that the current translation has produced.
pub(super) struct WantedRule<'a> {
    pub(super) id: &'a RuleId,
    pub(super) rule: &'a Rule,
    /// The encoded rule to write, including any inherited protection.
    pub(super) data: Bytes,
}

impl InheritedRules {
    /// Adds the inherited protection to the `wanted` rules. Returns the previous rules that must be
    /// kept in addition.
    pub(super) fn preserve(
        &mut self,
        input: &InputState,
        held: &[&FetchedRule],
        wanted: &mut [WantedRule<'_>],
    ) -> Vec<(RuleId, Bytes)> {
        if !input.is_incomplete {
            self.0 = None;
            return Vec::new();
        }

        // Take the snapshot if there is none yet, and index its routes by host.
        let previous_rules = self
            .0
            .get_or_insert_with(|| held.iter().filter_map(|it| PreviousRule::of(it)).collect());
        let mut by_host: BTreeMap<Option<HostPattern>, BTreeSet<usize>> = BTreeMap::new();
        for (index, previous) in previous_rules.iter().enumerate() {
            for host in previous.route().into_iter().flat_map(hosts) {
                by_host.entry(host).or_default().insert(index);
            }
        }

        // Pair each wanted route with the previous routes of its hosts (`beside`), and with those
        // that are earlier versions of itself.
        let ids: BTreeSet<&RuleId> = wanted.iter().map(|it| it.id).collect();
        let mut routes = Vec::new();
        for one in wanted.iter_mut().filter(|it| is_route(it.rule)) {
            let mut beside: BTreeSet<usize> =
                hosts(one.rule).filter_map(|it| by_host.get(&it)).flatten().copied().collect();
            let has_moved = |it: &PreviousRule| !ids.contains(&it.id) && it.is_at_other_port(one);
            let has_port = |it: &PreviousRule| it.route().and_then(port_of) == port_of(one.rule);
            beside.retain(|it| has_port(&previous_rules[*it]) || has_moved(&previous_rules[*it]));

            let mut versions = beside.clone();
            versions.retain(|it| {
                has_moved(&previous_rules[*it])
                    || previous_rules[*it].route().is_some_and(|it| shares_path(it, one.rule))
            });

            // An earlier version is explained if the route still has all of its protection.
            for index in &versions {
                let previous = &mut previous_rules[*index];
                previous.was_seen = true;
                previous.is_explained =
                    previous.is_explained || with_protection(one, &previous.data, true).is_none();
            }
            routes.push((one, versions, beside));
        }

        // Add the protection of the previous routes that are not explained.
        for (one, versions, beside) in routes {
            // A new path inherits from all routes of its host, as it may take requests from any.
            let is_same_route = !versions.is_empty();
            let inherited_from = if is_same_route { versions } else { beside };
            for previous in inherited_from.into_iter().map(|index| &previous_rules[index]) {
                if !previous.is_explained
                    && let Some(data) = with_protection(one, &previous.data, is_same_route)
                {
                    one.data = data;
                }
            }
        }

        remaining(previous_rules, input, wanted)
    }
}

impl PreviousRule {
    fn of(stored: &FetchedRule) -> Option<PreviousRule> {
        let id = RuleId::parse(&stored.id)?;
        let data = stored.data.clone()?;
        Some(PreviousRule {
            id,
            rule: route_or_site(&data),
            data,
            was_seen: false,
            is_explained: false,
        })
    }

    /// Whether `wanted` is the same route as this previous rule, but at another port.
    fn is_at_other_port(&self, wanted: &WantedRule<'_>) -> bool {
        let before = self.route().and_then(port_of);
        let after = port_of(wanted.rule);
        before != after
            && without_port(self.id.as_str(), before.as_deref())
                == without_port(wanted.id.as_str(), after.as_deref())
    }

    fn route(&self) -> Option<&Rule> {
        self.rule.as_ref().filter(|rule| is_route(rule))
    }
}

/// The previous rules that the translation lacks, and that may still be needed.
fn remaining(
    previous_rules: &mut [PreviousRule],
    input: &InputState,
    wanted: &[WantedRule<'_>],
) -> Vec<(RuleId, Bytes)> {
    let ids: BTreeSet<&RuleId> = wanted.iter().map(|it| it.id).collect();
    let routed: BTreeSet<&HostPattern> = wanted.iter().flat_map(|it| &it.rule.hosts).collect();
    for previous in previous_rules.iter_mut().filter(|it| it.route().is_none()) {
        previous.was_seen |= ids.contains(&previous.id);
    }

    // Find the auth services that inherited filters may still call.
    let filters = previous_rules
        .iter()
        .filter(|it| !it.is_explained)
        .flat_map(PreviousRule::route)
        .flat_map(|it| &it.filters);
    let auth_services: BTreeSet<&RuleId> =
        filters.filter_map(|it| Some(&it.parts().0.settings::<ForwardAuth>()?.rule)).collect();

    // Keep pools without their addresses, and rules that are in use or may merely be unreadable.
    let kept = |previous: &PreviousRule| {
        let Some(rule) = &previous.rule else {
            return without_addresses(&previous.id, &previous.data).map(|it| it.data);
        };
        let is_hidden = input.hides_ingresses
            || input.hides_routes && !previous.id.as_str().contains(".ingress.");
        let is_used = auth_services.contains(&previous.id)
            || !is_route(rule) && rule.hosts.iter().any(|it| routed.contains(it));
        (is_hidden || is_used).then(|| previous.data.clone())
    };

    let unseen = previous_rules.iter().filter(|it| !it.was_seen && !ids.contains(&it.id));
    unseen.filter_map(|previous| Some((previous.id.clone(), kept(previous)?))).collect()
}

fn is_route(rule: &Rule) -> bool {
    !matches!(rule.action, Action::Site | Action::Pool(_))
}

/// The host patterns of a rule. A rule for all hosts yields a single `None`.
fn hosts(rule: &Rule) -> impl Iterator<Item = Option<HostPattern>> {
    rule.hosts.iter().cloned().map(Some).chain(rule.hosts.is_empty().then_some(None))
}

/// Whether two rules have an alternative in common. `further` conditions are ignored, because they
/// change with the other routes of the host.
fn shares_path(one: &Rule, other: &Rule) -> bool {
    let plain = |it: &Alternative| Alternative { further: None, ..it.clone() };
    one.alternatives.iter().any(|own| other.alternatives.iter().any(|it| plain(it) == plain(own)))
}

/// Returns `new` with the protection that only `previous` has, or `None` if no protection is
/// missing.
///
/// If the combined rule is invalid, or `new` has lost TLS to its targets, `previous` is returned.
/// If `previous` is another route or at another port, `new` is closed instead.
fn with_protection(new: &WantedRule<'_>, previous: &Bytes, is_same_route: bool) -> Option<Bytes> {
    let after = rule_data_to_json(&new.data).ok()?;
    let before = rule_data_to_json(previous).ok()?;

    // Never switch a route from TLS to plain text.
    let can_stay = is_same_route
        && RuleVersion::oldest(previous).ports() == RuleVersion::oldest(&new.data).ports();
    let fallback = || if can_stay { Some(previous.clone()) } else { closed(new.id, &new.data) };
    if is_same_route && uses_tls(&before) && !uses_tls(&after) {
        return fallback();
    }

    let mut filters = list(&after["filters"]).to_vec();
    // Reopen a route that was closed for lack of a Secret. The filter that it inherits below has
    // the Secret's contents.
    let is_lost =
        |kind: &FilterKind| has_filter(&before, kind.name) && !has_filter(&after, kind.name);
    let mut of_secrets = KINDS.iter().filter(|it| it.kept_by_sync == KeptBySync::InPlaceOfSecret);
    if is_same_route && of_secrets.any(is_lost) {
        filters.retain(|filter| filter["access"] != deny_all());
    }

    // Copy the inheritable filters that the new rule lacks.
    let count = filters.len();
    let is_kept = |kind: &&FilterKind| match kind.kept_by_sync {
        KeptBySync::Nowhere => false,
        KeptBySync::OnItsRoute | KeptBySync::InPlaceOfSecret => is_same_route,
        KeptBySync::OnItsHost => true,
    };
    let kinds: Vec<&str> = KINDS.iter().filter(is_kept).map(|kind| kind.name).collect();

    for mut filter in list(&before["filters"]).iter().cloned() {
        let Some(kind) = kinds.iter().find(|kind| !filter[**kind].is_null()) else { continue };
        // Any filter of the same kind replaces the previous one, except for `access`. The previous
        // list may come from the controller's settings, and then applies in addition to the route's
        // own list.
        let is_access = *kind == "access";
        let replaces =
            |own: &Value| own[kind] == filter[kind] || !is_access && !own[kind].is_null();
        if !filters.iter().any(replaces) {
            if is_access && filter["when"].is_null() {
                filter["when"] = json!([{ "path": { "prefix": "/" } }]);
            }
            filters.push(filter);
        }
    }

    if filters.len() == count {
        return None;
    }
    let combined = edited(new.id, &new.data, |data| data["filters"] = json!(filters));
    Some(combined.map(|rule| rule.data).or_else(fallback).unwrap_or_else(|| previous.clone()))
}

fn has_filter(data: &Value, kind: &str) -> bool {
    list(&data["filters"]).iter().any(|filter| filter[kind].is_object())
}

/// Whether a route reaches a Service over TLS. For a pool, this shows as the segment `https` in its
/// name.
fn uses_tls(data: &Value) -> bool {
    let has_tls = |target: &Value| {
        target["url"].as_str().is_some_and(|url| url.starts_with("https:"))
            || target["pool"].as_str().is_some_and(|pool| pool.split('/').any(|it| it == "https"))
    };
    data["pool"].is_null() && list(&data["targets"]).iter().any(has_tls)
}

/// Summarises the hosts, paths and ports that the stored rules of a prefix serve.
pub(super) fn published(prefix: &str, documents: Documents) -> PublishedRules {
    let mut published = PublishedRules { prefix: prefix.to_owned(), ..PublishedRules::default() };
    published.input =
        documents.get(&stored_input::id(prefix)).and_then(stored_input::read).unwrap_or_default();

    for (id, data) in documents {
        let is_closed = list(&data["filters"]).iter().any(|filter| filter["access"] == deny_all());
        let hosts = list(&data["match"]["hosts"]).iter().filter_map(Value::as_str);
        let hosts: Vec<String> = hosts.map(str::to_owned).collect();
        let port = data["match"]["ports"][0].as_str().filter(|it| *it != DEFAULT_PORT);

        // List closed rules, and open rules at named ports, under their port.
        if is_closed {
            let at_port = published.closed.entry(port.map(str::to_owned)).or_default();
            at_port.insert(id.clone(), hosts.clone());
        } else {
            published.alternatives.insert(id.clone(), list(&data["match"]["any"]).to_vec());
        }
        if let Some(port) = port {
            if !is_closed {
                published.at_ports.entry(port.to_owned()).or_default().insert(id, hosts);
            }
            continue;
        }

        // At the ordinary ports, also record the paths and the HSTS header of each host.
        let is_for_all_hosts = hosts.is_empty() && data["pool"].is_null();
        for host in hosts.iter().cloned().chain(is_for_all_hosts.then(String::new)) {
            if !is_closed && data["site"].is_null() {
                let any = list(&data["match"]["any"]);
                let paths =
                    any.iter().map(|it| it.get("path")).chain(any.is_empty().then_some(None));
                published.host_paths.extend(paths.map(|path| host_path(&host, path)));
            }
            let hsts = published.hsts.entry(host).or_default();
            if hsts.is_none() {
                *hsts = hsts_of_rule(&data).map(str::to_owned);
            }
        }

        if !is_closed {
            published.rules.insert(id, hosts);
        }
    }

    published
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
