//! The fleet as one JSON document: `GET /v1/fleet`, which the dashboard, `tradewind top` and
//! scripts read.
//!
//! Orchestrators and nodes make it from what they know; fields that they do not know are absent.
//! docs/internals/protocol.md describes the fields. Invariant: the number of entries is bounded,
//! whatever the size of the fleet, and `nodesTotal` and `rulesTotal` say how many there are.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tradewind_engine::fleet::node_state::Severity;
use tradewind_engine::fleet::problem::Problem;
use tradewind_engine::traffic::fleet_traffic::{FleetTraffic, STEP};
use tradewind_engine::traffic::overview::{Overview, Rules, TargetOverview, TargetState};
use tradewind_model::head::Position;
use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::latencies::Latencies;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::rule::{
    Action, Alternative, HostPattern, PathMatch, PathRewrite, Redirect, Rule, Target, TargetAddress,
};
use tradewind_model::traffic::{Requests, share};
use tradewind_routing::sets;
use tradewind_rules::filters;

use super::fleet_figures::{rate, rounded};
use super::{fleet_balance, fleet_cache, fleet_refusals};

/// What a document is made from.
pub struct FleetFacts<'a> {
    /// `orchestrator` or `node`, and its name.
    pub source: (&'static str, &'a str),
    /// The release of the source.
    pub release: &'static str,
    pub cluster: String,
    pub position: Position,
    pub now: Moment,
    /// The wall clock at `now`.
    pub wall: WallTime,
    pub traffic: &'a FleetTraffic,
    pub overview: &'a Overview,
    /// The rules to list; also those that the overview was made with.
    pub rules: &'a Rules,
    pub rules_total: usize,
    /// Rules that never match, each with the one that takes its requests.
    pub never_matching: &'a [(RuleId, RuleId)],
    pub problems: &'a [Problem],
    pub nodes: Vec<NodeRow>,
    pub changes: Vec<Value>,
}

/// One node of the fleet.
pub struct NodeRow {
    pub name: NodeId,
    pub region: String,
    pub state: &'static str,
    /// Whether somebody has to look after it.
    pub needs_attention: bool,
    /// Whether it is taken out of service, whatever else its state says.
    pub draining: bool,
    pub detail: String,
    pub next: String,
    /// The neighbour that reports for it, and whether `revision` is confirmed to be in force.
    pub fed_by: Option<(NodeId, bool)>,
    pub revision: Option<u64>,
    pub program_version: String,
    pub last_message: Option<Moment>,
    /// The address on which it is a relay.
    pub relay_address: Option<SocketAddr>,
}

/// The document.
pub fn fleet_document(facts: FleetFacts<'_>) -> Value {
    let FleetFacts { overview, traffic, now, problems, .. } = facts;
    let targets = Targets::choose(overview);
    let seconds = overview.covered.as_secs_f64();
    let errors = problems.iter().filter(|problem| problem.severity == Severity::Error);
    let mut totals = figures(overview.requests, &overview.latencies, seconds);
    fleet_refusals::add_share(&mut totals, Some(&overview.refusals.total));
    if traffic.nodes(now).next().is_none() {
        totals = Map::new();
    }
    let (kind, name) = facts.source;
    let mut document = json!({
        "version": 1,
        "cluster": facts.cluster,
        "source": { "kind": kind, "name": name, "programVersion": facts.release },
        "at": facts.wall.0,
        "ageMs": 0,
        "position": {
            "epoch": facts.position.epoch.0,
            "revision": facts.position.revision.0,
        },
        "windowMs": millis(overview.covered),
        "traffic": totals,
        "healthy": errors.count() == 0,
        "problems": problems.iter().map(|one| problem(one, &facts)).collect::<Vec<_>>(),
        "regions": regions(&facts, seconds),
        "targets": targets.listed(seconds),
        "flows": flows(overview, &targets, seconds),
        "distances": distances(traffic, now),
        "changes": facts.changes,
        "nodesTotal": facts.nodes.len(),
        "rulesTotal": facts.rules_total,
        "rules": rules(&facts, &targets, seconds),
    });
    document["history"] = history(&facts);
    fleet_refusals::add_history(&mut document["history"], &traffic.refusal_hour(now));
    document["refusals"] = fleet_refusals::reasons(&overview.refusals, seconds).into();
    if let Some(cache) = fleet_cache::cache(traffic, now, seconds) {
        document["cache"] = cache;
    }
    document["nodes"] = nodes(facts).into();
    document
}

/// The targets in the document: flows and rules name them by their place.
struct Targets<'a> {
    chosen: Vec<(&'a TargetAddress, &'a TargetOverview)>,
    places: BTreeMap<&'a TargetAddress, usize>,
}

impl<'a> Targets<'a> {
    /// Those in trouble and the busiest, by region.
    fn choose(overview: &'a Overview) -> Targets<'a> {
        let mut chosen: Vec<_> = overview.targets.iter().collect();
        if chosen.len() > TARGETS {
            let is_fine = |target: &TargetOverview| target.state < TargetState::Draining;
            chosen.sort_by_key(|(_, of)| (is_fine(of), Reverse(of.attempts.total())));
            chosen.truncate(TARGETS);
        }
        chosen.sort_by_key(|(address, of)| (&of.region, *address));
        let numbered = chosen.iter().enumerate();
        let places = numbered.map(|(place, (address, _))| (*address, place)).collect();
        Targets { chosen, places }
    }

    fn listed(&self, seconds: f64) -> Vec<Value> {
        let listed = self.chosen.iter().map(|(address, of)| {
            json!({
                "url": address.to_string(),
                "region": of.region,
                "rules": of.rules,
                "requestsPerSecond": rate(of.attempts.total(), seconds),
                "state": of.state.as_str(),
                "detail": of.state.detail(),
            })
        });
        listed.collect()
    }
}

fn figures(requests: Requests, latencies: &Latencies, seconds: f64) -> Map<String, Value> {
    let mut figures = Map::new();
    figures.insert("requestsPerSecond".to_owned(), rate(requests.answered, seconds).into());
    if requests.answered > 0 {
        figures.insert("failedShare".to_owned(), rounded(requests.failed_share(), 1e5).into());
    }
    for (name, quantile) in [("p50Ms", 0.5), ("p99Ms", 0.99)] {
        if let Some(ms) = latencies.quantile(quantile) {
            figures.insert(name.to_owned(), rounded(ms, 10.0).into());
        }
    }
    figures
}

fn problem(problem: &Problem, facts: &FleetFacts<'_>) -> Value {
    let mut shown = json!({
        "severity": problem.severity.as_str(),
        "kind": problem.kind,
        "text": problem.text,
        "next": problem.next,
    });
    let subjects = [
        ("node", problem.node.as_ref().map(NodeId::to_string)),
        ("region", problem.region.clone()),
        ("rule", problem.rule.as_ref().map(RuleId::to_string)),
        ("target", problem.target.clone()),
        ("command", problem.command()),
    ];
    for (name, subject) in subjects {
        if let Some(subject) = subject {
            shown[name] = subject.into();
        }
    }
    if let Some(revision) = problem.revision {
        shown["revision"] = revision.0.into();
    }
    if let Some(since) = problem.since {
        shown["since"] = facts.wall_at(since).into();
    }
    shown
}

impl FleetFacts<'_> {
    /// Milliseconds since 1970.
    fn wall_at(&self, moment: Moment) -> u64 {
        self.wall.0.saturating_sub(millis(self.now.since(moment)))
    }
}

fn regions(facts: &FleetFacts<'_>, seconds: f64) -> Vec<Value> {
    let mut nodes: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
    for node in &facts.nodes {
        let [all, attention] = nodes.entry(&node.region).or_default();
        *all += 1;
        *attention += usize::from(node.needs_attention);
    }
    let known = &facts.overview.regions;
    let listed = nodes.iter().map(|(name, [all, attention])| {
        let (requests, latencies) = known.get(*name).cloned().unwrap_or_default();
        let mut region = figures(requests, &latencies, seconds);
        fleet_refusals::add_share(&mut region, facts.overview.refusals.regions.get(*name));
        region.insert("name".to_owned(), (*name).into());
        region.insert("nodes".to_owned(), (*all).into());
        region.insert("attention".to_owned(), (*attention).into());
        Value::Object(region)
    });
    listed.collect()
}

fn flows(overview: &Overview, targets: &Targets<'_>, seconds: f64) -> Vec<Value> {
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for ((region, _), (attempts, _)) in &overview.flows {
        *totals.entry(region).or_default() += attempts.total();
    }
    let listed = overview.flows.iter().filter_map(|((region, address), (attempts, latencies))| {
        let target = *targets.places.get(address)?;
        let total = totals.get(region.as_str()).copied().unwrap_or_default();
        let mut flow = json!({
            "region": region,
            "target": target,
            "share": rounded(share(attempts.total(), total), 1e4),
            "requestsPerSecond": rate(attempts.total(), seconds),
            "failedShare": rounded(share(attempts.unsuccessful(), attempts.total()), 1e4),
        });
        for (name, quantile) in [("latencyMs", 0.5), ("p99Ms", 0.99)] {
            if let Some(ms) = latencies.quantile(quantile) {
                flow[name] = rounded(ms, 10.0).into();
            }
        }
        Some(flow)
    });
    listed.collect()
}

/// The shortest round trip between each two regions.
fn distances(traffic: &FleetTraffic, now: Moment) -> Vec<Value> {
    let mut shortest: BTreeMap<(&str, &str), Duration> = BTreeMap::new();
    for (_, node) in traffic.nodes(now).filter(|(_, node)| !node.region.is_empty()) {
        for (to, rtt) in node.distances.iter().filter(|(to, _)| *to != node.region) {
            let held = shortest.entry((&node.region, to)).or_insert(*rtt);
            *held = (*held).min(*rtt);
        }
    }
    let listed = shortest.into_iter().map(|((from, to), rtt)| {
        json!({ "from": from, "to": to, "rttMs": rounded(rtt.as_secs_f64() * 1e3, 10.0) })
    });
    listed.collect()
}

/// The last hour; `null` where nothing was heard.
fn history(facts: &FleetFacts<'_>) -> Value {
    let hour = facts.traffic.hour(facts.now);
    let seconds = STEP.as_secs_f64();
    let series = |of: &dyn Fn(&Requests, &Latencies) -> Option<f64>| -> Vec<Option<f64>> {
        hour.iter().map(|step| step.and_then(|step| of(&step.requests, &step.latencies))).collect()
    };
    let since_end = millis(facts.now.since(Moment::START)) % millis(STEP);
    json!({
        "stepMs": millis(STEP),
        "end": facts.wall.0.saturating_sub(since_end),
        "requestsPerSecond": series(&|requests, _| Some(rate(requests.answered, seconds))),
        "failedShare": series(&|requests, _| {
            (requests.answered > 0).then(|| rounded(requests.failed_share(), 1e5))
        }),
        "p50Ms": series(&|_, latencies| latencies.quantile(0.5).map(|ms| rounded(ms, 10.0))),
        "p99Ms": series(&|_, latencies| latencies.quantile(0.99).map(|ms| rounded(ms, 10.0))),
    })
}

fn nodes(facts: FleetFacts<'_>) -> Vec<Value> {
    let traffic: BTreeMap<&NodeId, _> = facts.traffic.nodes(facts.now).collect();
    let wall_at = |moment| facts.wall_at(moment);
    let mut rows: Vec<&NodeRow> = facts.nodes.iter().collect();
    rows.sort_by_key(|row| (!row.needs_attention, row.state == "live", &row.region, &row.name));
    rows.truncate(NODES);
    let listed = rows.into_iter().map(|row| {
        let mut node = json!({
            "name": row.name.to_string(),
            "region": row.region,
            "state": row.state,
            "draining": row.draining,
            "detail": row.detail,
            "next": row.next,
            "revision": row.revision,
            "programVersion": row.program_version,
            "lastMessageAt": row.last_message.map(wall_at),
        });
        if let Some((neighbour, is_confirmed)) = &row.fed_by {
            node["fedBy"] = neighbour.as_str().into();
            node["confirmed"] = (*is_confirmed).into();
        }
        if let Some(address) = row.relay_address {
            node["relayAddress"] = address.to_string().into();
        }
        let is_there = !matches!(row.state, "gone" | "shut_down" | "unknown");
        if let Some(heard) = traffic.get(&row.name).filter(|_| is_there) {
            let seconds = heard.window.as_secs_f64().max(0.1);
            node["requestsPerSecond"] = rate(heard.requests.answered, seconds).into();
            node["p99Ms"] = heard.p99_ms.map(|ms| rounded(ms, 10.0)).into();
        }
        node
    });
    listed.collect()
}

fn rules(facts: &FleetFacts<'_>, targets: &Targets<'_>, seconds: f64) -> Vec<Value> {
    let sums = &facts.overview.rules;
    let refusals = &facts.overview.refusals;
    let never: BTreeMap<&RuleId, &RuleId> =
        facts.never_matching.iter().map(|(rule, by)| (rule, by)).collect();
    let failing: BTreeSet<&RuleId> =
        facts.problems.iter().filter_map(|problem| problem.rule.as_ref()).collect();
    let mut rows: Vec<(&RuleId, &(Version, std::sync::Arc<Rule>))> = facts.rules.iter().collect();
    rows.sort_by_key(|(id, _)| {
        let answered = sums.get(id).map_or(0, |sums| sums.requests.answered);
        let answered = refusals.sites.get(id).map_or(answered, |site| site.answered);
        (!failing.contains(id), Reverse(answered), *id)
    });
    rows.truncate(RULES);
    // Summaries name the busiest rules only: silence says nothing where others are left out.
    let named: u64 = sums.values().map(|sums| sums.requests.answered).sum();
    let is_complete = share(named, facts.overview.requests.answered) > 0.98;
    let listed = rows.into_iter().map(|(id, (version, rule))| {
        let own = sums.get(id);
        let mut row = own.map_or_else(Map::new, |own| {
            let mut row = figures(own.requests, &own.latencies, seconds);
            row.remove("p50Ms");
            row
        });
        fleet_refusals::add_share(&mut row, refusals.rules.get(id));
        let site = fleet_refusals::site_figures(refusals, id, seconds);
        let may_apply = site.is_some() || rule.action == Action::Site && refusals.has_more_sites;
        row.extend(site.unwrap_or_default());
        let mut labels = Vec::new();
        // Readiness checks are not counted, and drains and pools take no requests.
        let is_counted =
            !matches!(rule.action, Action::Ready(_) | Action::Drain(_) | Action::Pool(_));
        if let Some(by) = never.get(id) {
            labels.push(json!({ "kind": "never_matches", "by": by.to_string() }));
        } else if is_counted
            && is_complete
            && !may_apply
            && own.is_none_or(|own| own.requests.answered == 0)
        {
            labels.push(json!({ "kind": "no_traffic" }));
        }
        labels.extend(canary(id, rule, facts.overview, targets));
        labels.extend(fleet_balance::labels(id, rule, facts.overview));
        labels.extend(fleet_cache::label(rule));
        let used = rule.targets().iter();
        let used = used.filter_map(|target| targets.places.get(&target.address).copied());
        for (name, value) in [
            ("id", json!(id.to_string())),
            ("version", json!(version.get())),
            ("hosts", rule.hosts.iter().take(NAMES).map(HostPattern::text).collect()),
            ("paths", rule.alternatives.iter().filter_map(path).take(NAMES).collect()),
            ("action", json!(action(rule))),
            ("targets", used.take(NAMES).collect()),
            ("labels", labels.into()),
        ] {
            row.insert(name.to_owned(), value);
        }
        super::fleet_pools::add_to_row(&mut row, rule);
        if let Action::Redirect(redirect) = &rule.action {
            let to = json!({ "status": redirect.status, "to": destination(redirect) });
            row.insert("redirect".to_owned(), to);
        }
        Value::Object(row)
    });
    listed.collect()
}

/// The smallest set of a rule that divides its traffic: the share that it should have, and has.
fn canary(id: &RuleId, rule: &Rule, overview: &Overview, targets: &Targets<'_>) -> Option<Value> {
    let used = rule.targets();
    let mut sums: BTreeMap<_, (u64, u64, Vec<&TargetAddress>)> = BTreeMap::new();
    // Standbys and leaving targets have no share while all is well.
    let rank = |target: &Target| (target.leaving, target.priority);
    let first = used.iter().filter(|target| target.weight > 0).map(rank).min()?;
    let has_share = |target: &Target| target.weight > 0 && rank(target) == first;
    for (target, set) in used.iter().zip(sets::number(used)).filter(|(one, _)| has_share(one)) {
        let set = sums.entry(set?).or_default();
        set.0 += u64::from(target.weight);
        let key = (id.clone(), target.address.clone());
        set.1 += overview.shares.get(&key).copied().unwrap_or_default();
        set.2.push(&target.address);
    }
    let [weights, attempts] =
        [0, 1].map(|of| sums.values().map(|set| if of == 0 { set.0 } else { set.1 }).sum::<u64>());
    let (weight, got, addresses) = sums.into_values().min_by_key(|set| set.0)?;
    let wanted = share(weight, weights);
    if wanted > 0.4 {
        return None;
    }
    let mut label = json!({ "kind": "canary", "wanted": rounded(wanted, 1e4) });
    if attempts >= CANARY_REQUESTS {
        label["actual"] = rounded(share(got, attempts), 1e4).into();
    }
    if let [address] = addresses[..] {
        label["target"] = targets.places.get(address).copied().into();
    }
    Some(label)
}

/// `POST /api`, `= /exact`, `~ regex`, with the headers and the scheme that it needs; none where all
/// match.
fn path(alternative: &Alternative) -> Option<String> {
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
        parts.extend(further.client_addresses.first().map(|network| format!("from {network}")));
        let more = further.count() - usize::from(!further.client_addresses.is_empty());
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

/// Where a redirect leads, with what it keeps of the request as in a `template`:
/// `https://{host}{path}`.
fn destination(redirect: &Redirect) -> String {
    let templates = redirect.templates.as_deref();
    let host = templates.and_then(|templates| templates.host.as_deref()).map(filters::shown);
    let path = templates.and_then(|templates| templates.path.as_deref()).map(filters::shown);
    let (host, path) = (host.as_deref(), path.as_deref());
    let is_elsewhere = redirect.scheme.is_some()
        || redirect.host.is_some()
        || host.is_some()
        || redirect.port.is_some();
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

/// Targets, nodes and rules that are listed.
const TARGETS: usize = 300;
const NODES: usize = 200;
pub const RULES: usize = 200;
/// Hosts, paths and targets of one rule.
const NAMES: usize = 20;
/// Attempts from which on the share of a set is more than chance.
const CANARY_REQUESTS: u64 = 50;

#[cfg(test)]
#[path = "tests/fleet_document.rs"]
mod tests;
