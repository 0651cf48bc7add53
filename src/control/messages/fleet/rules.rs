//! The key `rules` of the fleet document: what each rule matches and does, and its traffic.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{RuleId, Version};
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_model::reports::traffic::share;
use tradewind_model::rule::condition::Party;
use tradewind_model::rule::passthrough::{Carried, Passthrough};
use tradewind_model::rule::{
    Action, Alternative, HostPattern, PathMatch, PathRewrite, Redirect, Rule, Target,
    TargetAddress, sets,
};
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::traffic::overview::Overview;
use tradewind_monitor::traffic::rule_row::RuleSums;
use tradewind_monitor::traffic::stats::UnansweredRequests;
use tradewind_rules::filters;
use tradewind_rules::filters::delegation::Delegation;

use super::document::events::RecentEvents;
use super::document::rules::{Label, RedirectEntry, RuleEntry};
use super::document::traffic::TrafficStats;
use super::facts::FleetFacts;
use super::stats::{connections, rounded, rounded_share, stats};
use super::targets::ListedTargets;
use super::{balance, cache, fault_locations, pools, refusals};

/// The maximum number of hosts, paths and targets that are listed for a rule.
const MAX_NAMES: usize = 20;
/// The number of attempts from which the `canary` label shows the actual share of a set of targets.
/// With fewer, the share is not meaningful.
const CANARY_REQUESTS: u64 = 50;

pub(super) fn rules(
    facts: &FleetFacts<'_>,
    targets: &ListedTargets<'_>,
    unanswered: &UnansweredRequests,
    seconds: f64,
) -> Vec<RuleEntry> {
    let sums = &facts.overview.rules;
    let refusals = &facts.overview.refusals;
    let none = Default::default();
    let connections = connections(facts, |tunnels| &tunnels.rule);
    let never: BTreeMap<&RuleId, &RuleId> =
        facts.never_matching.iter().map(|(rule, by)| (rule, by)).collect();

    // Rules with problems come first, followed by those with the most failures and requests.
    let failing: BTreeSet<&RuleId> = facts
        .problems
        .iter()
        .filter(|it| it.severity != Severity::Notice)
        .flat_map(|it| it.rules().into_iter().chain(&it.public_rules))
        .collect();
    let mut rows: Vec<(&RuleId, &(Version, std::sync::Arc<Rule>))> = facts.rules.iter().collect();
    rows.sort_by_cached_key(|(id, _)| {
        let answered = sums.get(id).map_or(0, |sums| sums.requests.answered);
        let answered = refusals.sites.get(id).map_or(answered, |site| site.answered);
        let failed = sums.get(id).map_or(0, |sums| sums.of_clients().0.failed);
        (!failing.contains(id), Reverse((failed, answered)), *id)
    });

    // Decide whether a rule without stats can be called idle. Nodes report only their busiest
    // rules, so that holds only if the reports cover nearly all requests.
    let named: u64 = sums.values().map(|sums| sums.requests.answered).sum();
    let is_complete = share(named, facts.overview.requests.answered) > 0.98
        && !facts.traffic.has_waiting_rules(facts.now);

    let listed = rows.into_iter().map(|(id, (version, rule))| {
        // Compute the rule's stats, including the requests that got no response.
        let left = unanswered.rules.get(id).copied();
        let own = sums.get(id).or(left.and(Some(&none))).map(RuleSums::of_clients);
        let all = own.map(|(own, latencies)| stats(own, left.unwrap_or(0), &latencies, seconds));
        let mut stats = all.unwrap_or_default();
        refusals::add_share(&mut stats, refusals.rules.get(id));
        stats.rejected_share = own
            .zip(unanswered.rejected.get(id))
            .map(|((own, _), rejected)| rounded_share(*rejected, own.answered + left.unwrap_or(0)));

        // For a site, use the stats of the requests that it applied to.
        let site = refusals::site_stats(refusals, id, seconds);
        let may_apply = site.is_some() || rule.action == Action::Site && refusals.has_more_sites;
        if let Some(site) = site {
            stats = TrafficStats { p99_ms: stats.p99_ms, ..site };
        }

        // Label the rule.
        let mut labels = Vec::new();
        // `no_traffic` would mislead for these actions: readiness checks are not counted, and
        // drains and pools take no requests.
        let is_counted =
            !matches!(rule.action, Action::Ready(_) | Action::Drain(_) | Action::Pool(_));
        if let Some(by) = never.get(id) {
            labels.push(Label { by: Some(by.to_string()), ..Label::new("never_matches") });
        } else if is_counted
            && is_complete
            && !may_apply
            && left.is_none()
            && !connections.contains_key(id)
            && own.is_none_or(|(own, _)| own.answered == 0)
        {
            labels.push(Label::new("no_traffic"));
        }
        labels.extend(canary(id, rule, facts.overview, targets));
        labels.extend(balance::labels(id, rule, facts.overview));
        labels.extend(cache::label(rule));

        let connections = connections.get(id).copied();
        RuleEntry {
            version: version.get(),
            labels,
            stats,
            connections,
            ..described(id, rule, facts, targets, seconds)
        }
    });

    facts.selection.first_rules(listed)
}

/// Describes what a rule matches and does. Adds details if the selection asks for this rule alone.
fn described(
    id: &RuleId,
    rule: &Rule,
    facts: &FleetFacts<'_>,
    targets: &ListedTargets<'_>,
    seconds: f64,
) -> RuleEntry {
    let used = rule.targets().iter();
    let used = used.filter_map(|target| targets.indexes.get(&target.address).copied());
    let passes = |it: &Passthrough| if it.carried == Carried::Tls { "tls" } else { "tcp" };
    let users = rule.internal.iter().flat_map(|internal| &internal.from);
    let mut row = RuleEntry {
        id: id.to_string(),
        internal_from: users.take(MAX_NAMES).map(RuleId::to_string).collect(),
        internal_rules: internal_rules(rule)
            .into_iter()
            .take(MAX_NAMES)
            .map(RuleId::to_string)
            .collect(),
        hosts: rule.named_hosts().iter().take(MAX_NAMES).map(HostPattern::text).collect(),
        ports: rule.ports.clone(),
        paths: rule.alternatives.iter().filter_map(describe_alternative).take(MAX_NAMES).collect(),
        action: action(rule).to_owned(),
        passes: Passthrough::of(rule).map(passes).map(str::to_owned),
        targets: used.take(MAX_NAMES).collect(),
        redirect: redirect(rule),
        events: events(id, rule, facts),
        ..RuleEntry::default()
    };

    pools::add_to_row(&mut row, rule);
    if facts.selection.is_of_rules() && facts.selection.is_detailed() {
        row.origins = fault_locations::origins(id, facts, seconds);
        row.traits = fault_locations::traits(id, facts);
        row.balance_changes = balance::changes(id, facts);
    }
    row
}

fn internal_rules(rule: &Rule) -> BTreeSet<&RuleId> {
    Delegation::of(rule).into_iter().flat_map(|settings| settings.rules.values()).collect()
}

/// Returns the lower-case text that a search for rules matches. It contains nothing that a reader
/// may not see.
pub fn search_text(id: &RuleId, rule: &Rule) -> String {
    let mut parts = vec![id.to_string(), action(rule).to_owned()];
    parts.extend_from_slice(&rule.ports);
    parts.extend(rule.named_hosts().iter().map(HostPattern::text));
    parts.extend(rule.internal.iter().map(|_| "internal".to_owned()));
    parts.extend(rule.alternatives.iter().filter_map(describe_alternative));
    parts.extend(rule.targets().iter().map(|target| target.address.to_string()));
    parts.extend(rule.pool_names().map(|name| name.as_str().to_owned()));
    parts.extend(rule.filters.iter().map(|filter| filters::describe(filter).0.to_owned()));

    if let Action::Pool(pool) = &rule.action {
        parts.push(pool.name.as_str().to_owned());
        parts.extend(pool.targets.iter().map(|target| target.address.to_string()));
    }
    parts.join(" ").to_lowercase()
}

/// Returns a rule's event counts. A rule that sets `retry.hedge` itself always shows its hedges.
fn events(id: &RuleId, rule: &Rule, facts: &FleetFacts<'_>) -> RecentEvents {
    let hedges = rule.retry.hedge == Some(true) && rule.action != Action::Site;
    let expected = hedges.then_some(RuleCounter::HedgesWon);
    RecentEvents::new(&facts.traffic.recent_events(id, facts.now), expected.as_slice())
}

/// Builds the `canary` label of a rule that splits its traffic. The label shows the intended and
/// the actual share of the smallest set.
fn canary(
    id: &RuleId,
    rule: &Rule,
    overview: &Overview,
    targets: &ListedTargets<'_>,
) -> Option<Label> {
    let used = rule.targets();
    let mut sums: BTreeMap<_, (u64, u64, Vec<&TargetAddress>)> = BTreeMap::new();

    // Sum the weights and the attempts of each set. Leave out standbys and leaving targets, which
    // get no share while all is well.
    let rank = |target: &Target| (target.leaving, target.priority);
    let first = used.iter().filter(|target| target.weight > 0).map(rank).min()?;
    let has_share = |target: &Target| target.weight > 0 && rank(target) == first;
    for (target, set) in used.iter().zip(sets::number(used)).filter(|(one, _)| has_share(one)) {
        let (weight, attempts, addresses) = sums.entry(set?).or_default();
        *weight += u64::from(target.weight);
        let key = (id.clone(), target.address.clone());
        *attempts += overview.shares.get(&key).copied().unwrap_or_default();
        addresses.push(&target.address);
    }

    // Find the smallest set. It is a canary only if its share is at most 40 %.
    let weights: u64 = sums.values().map(|(weight, ..)| weight).sum();
    let attempts: u64 = sums.values().map(|(_, attempts, _)| attempts).sum();
    let (weight, got, addresses) = sums.into_values().min_by_key(|set| set.0)?;
    let wanted = share(weight, weights);
    if wanted > 0.4 {
        return None;
    }

    let mut label = Label { wanted: Some(rounded(wanted, 1e4)), ..Label::new("canary") };
    if attempts >= CANARY_REQUESTS {
        label.actual = Some(rounded(share(got, attempts), 1e4));
    }
    if let [address] = addresses[..] {
        label.target = Some(targets.indexes.get(address).copied());
    }
    Some(label)
}

/// Describes a match alternative, such as `POST /api`, `= /exact` or `~ regex`, followed by its
/// other conditions. Returns `None` if it matches every request.
fn describe_alternative(alternative: &Alternative) -> Option<String> {
    let mut parts = alternative.methods.clone();
    parts.extend(match &alternative.path {
        Some(PathMatch::Prefix(path)) => Some(path.clone()),
        Some(PathMatch::Exact(path)) => Some(format!("= {path}")),
        Some(PathMatch::Regex(path)) => Some(format!("~ {path}")),
        None => None,
    });

    parts.extend(alternative.headers.iter().map(|(name, value)| format!("{name}: {value}")));
    parts.extend(alternative.query.iter().map(|(name, value)| format!("?{name}={value}")));
    parts.extend(alternative.scheme.map(|scheme| format!("over {}", scheme.as_str())));

    if let Some(further) = &alternative.further {
        let first = |(party, word)| Some(format!("{word} {}", further.networks(party).first()?));
        let named = [(Party::Client, "from"), (Party::Peer, "through")].map(first);
        let more = further.count() - named.iter().flatten().count();
        parts.extend(named.into_iter().flatten());
        parts.extend((more > 0).then(|| format!("and {more} more conditions")));
    }

    (!parts.is_empty()).then(|| parts.join(" "))
}

fn action(rule: &Rule) -> &'static str {
    match &rule.action {
        Action::Forward(_) => "forward",
        Action::Redirect(_) => "redirect",
        Action::Respond(_) => "respond",
        Action::Maintenance(_) => "maintenance",
        Action::Site => "site",
        Action::Ready(_) => "ready",
        Action::Drain(_) => "drain",
        Action::Pool(_) => "pool",
    }
}

fn redirect(rule: &Rule) -> Option<RedirectEntry> {
    let Action::Redirect(redirect) = &rule.action else { return None };
    Some(RedirectEntry { status: redirect.status_for("GET"), to: destination(redirect) })
}

/// Describes the destination of a redirect. Parts that are taken from the request appear as
/// placeholders, as in `https://{host}{path}`.
fn destination(redirect: &Redirect) -> String {
    let templates = redirect.templates.as_deref();
    let host = templates.and_then(|templates| templates.host.as_deref()).map(filters::shown);
    let path = templates.and_then(|templates| templates.path.as_deref()).map(filters::shown);
    let host = host.as_deref();
    let path = path.as_deref();
    let is_elsewhere = redirect.scheme.is_some()
        || redirect.host.is_some()
        || host.is_some()
        || redirect.port.is_some()
        || redirect.keeps_port;

    let mut url =
        redirect.scheme.as_ref().map_or_else(String::new, |scheme| format!("{scheme}://"));
    if is_elsewhere {
        url.push_str(host.or(redirect.host.as_deref()).unwrap_or("{host}"));
    }
    if let Some(port) = redirect.port {
        url.push_str(&format!(":{port}"));
    }

    url.push_str(match &redirect.path {
        None => path.unwrap_or("{path}"),
        Some(PathRewrite::Whole(path) | PathRewrite::Prefix(path)) => path,
    });
    if let Some(PathRewrite::Prefix(_)) = &redirect.path {
        url.push('…');
    }
    url
}
