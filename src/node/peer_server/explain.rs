//! Explains what this node would do with a request, and shows the state of the rule's targets.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{RawQuery, State};
use axum::response::Response;
use http::{Request, StatusCode};
use serde_json::json;
use tradewind_balancer::explain::Explained;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_model::ids::RuleId;
use tradewind_model::reports::latency::AddressLatency;
use tradewind_model::reports::relay_problem::{RelayProblem, RelayStatus};
use tradewind_model::rule::ports::RulePorts;
use tradewind_monitor::fleet::node_state::span;
use tradewind_proxy::phases::explain;
use tradewind_proxy::phases::explain::described_request::described_request;
use tradewind_proxy::phases::explain::json::explanation_document;
use tradewind_proxy::phases::explain::localities::{self, round};
use tradewind_proxy::phases::explain::request::port_of;
use tradewind_proxy::phases::explain::targets::ExplainedTarget;
use tradewind_proxy::phases::explain::{ExplainingNode, changes};
use tradewind_rules::documents::combined_settings::SettingsLevel;
use tradewind_rules::documents::explanation::{
    AddressEntry, BalanceChangeEntry, ExplanationDocument, RelayEntry, RelayProblemEntry,
    TargetEntry,
};
use tradewind_rules::documents::rollout_proto::rollout_of;

use super::state::PeerState;

/// `GET /v1/explain`: explains the request that the query describes, such as
/// `?method=GET&url=http://shop.example/api&header=x-beta:%201`.
pub(super) async fn explain(
    State(server): State<ErasedArc<PeerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    let request = match described_request(query.as_deref().unwrap_or_default()) {
        Ok(request) => request,
        Err(detail) => return problem::bad_query(&detail),
    };

    let explained = server.run_expensive(|| {
        let note = missing_port(&server, &request)?;
        let mut document = explain_request(&server, &request);
        document.notes.extend(note);
        Ok::<_, String>(json!(document))
    });
    match explained.await {
        Ok(document) => problem::json(StatusCode::OK, &document),
        Err(detail) => problem::bad_query(&detail),
    }
}

/// Returns a note if the request names a port that this node does not have. Fails if no rule uses
/// that port either.
fn missing_port(server: &PeerState, request: &Request<()>) -> Result<Option<String>, String> {
    let is_missing = |name: &&str| !server.traffic.ports.iter().any(|own| own.has_name(name));
    let Some(port) = port_of(request.extensions()).filter(is_missing) else {
        return Ok(None);
    };

    let is_used_by_a_rule = server
        .published
        .load()
        .routes()
        .any(|route| RulePorts::of(&route.rule).names().any(|name| name == port));
    if is_used_by_a_rule {
        return Ok(Some(format!(
            "this node does not listen on port {port}; showing the result as if it did"
        )));
    }
    Err(format!(
        "port {port} not found on this node or in any rule; run `tradewind status` to list the \
         ports"
    ))
}

fn explain_request(server: &PeerState, request: &Request<()>) -> ExplanationDocument {
    // Gather the state of this node that affects the request.
    let tls = server.traffic.tls(&server.traffic.listeners());
    let is_named = port_of(request.extensions()).is_some();
    let parents = server.relays.parents.table.load_full();
    let node = ExplainingNode {
        limiter: &server.shared_limits.limiter,
        cache: &server.cache_store,
        parents: &parents,
        region: &server.region,
        is_provisional: server.view.load().is_provisional,
        clock: server.clock,
        https_port: tls.as_ref().and_then(|tls| tls.redirect_port),
        certificates: tls
            .as_ref()
            .filter(|tls| is_named || !tls.addresses.is_empty())
            .map(|tls| &*tls.certificates),
    };

    // Route the request, and note if relay problems block all of its targets.
    let routes = server.published.load_full();
    let mut found = explain::explain(&routes, request, Some(node));
    let serving = found.internal_rule.clone().or_else(|| found.rule.clone());
    if let Some(rule) = &serving {
        let mut usable = found.targets.iter().filter(|target| target.weight > 0);
        if usable.all(|target| is_blocked(server, rule, target)) {
            found.block_by_relays();
        }
    }

    // Build the document. During a rollout, show the settings of the version used here.
    let view = server.view.load();
    let level = |id: &RuleId| {
        let data = view.status.rule_set.effective(id)?.body.data()?.clone();
        let rollout = rollout_of(&data).filter(|it| it.includes(&server.node, &server.region));
        rollout
            .and_then(|it| SettingsLevel::of(id, &it.next))
            .or_else(|| SettingsLevel::of(id, &data))
    };
    let mut body = explanation_document(&found, level);
    body.node = Some(server.node.as_str().to_owned());

    if let Some(rule) = &serving {
        body.places = match routes.route(rule) {
            Some(route) if !found.targets.is_empty() => {
                localities::of_rule(route, server.clock.now())
            }
            _ => Vec::new(),
        };
        let changes = routes.route(rule).map(|route| changes::of_rule(route, server.clock));
        body.balance_changes = changes.iter().flatten().map(BalanceChangeEntry::from).collect();
        add_targets(&mut body, server, rule, &found.targets);
    }

    body
}

/// Adds a rule's targets and their problems to a document whose `places` are already set.
fn add_targets(
    body: &mut ExplanationDocument,
    server: &PeerState,
    rule: &RuleId,
    targets: &[ExplainedTarget],
) {
    let places = body.places.iter().enumerate();
    let index_by_url: BTreeMap<&String, usize> =
        places.flat_map(|(at, place)| place.targets.iter().map(move |url| (url, at))).collect();
    let place = |target: &ExplainedTarget| index_by_url.get(&target.address.to_string()).copied();

    // Order the targets by level, then by locality, then by cost. The second sort is stable, so it
    // keeps the order by cost.
    let mut sorted: Vec<&ExplainedTarget> = targets.iter().collect();
    sorted.sort_by(|a, b| a.now.cost.total.total_cmp(&b.now.cost.total));
    sorted.sort_by_cached_key(|target| (target.level, place(target).unwrap_or(usize::MAX)));

    body.sets_out = Some(sets_out(&sorted).into_iter().collect());
    body.relay_problems = Some(relay_problems(server, rule, targets));
    body.targets =
        Some(sorted.into_iter().map(|target| target_entry(server, rule, target)).collect());
}

/// Returns the target sets that have no usable target, and whose traffic goes to the other sets.
fn sets_out(targets: &[&ExplainedTarget]) -> BTreeSet<String> {
    // Ignore standby and leaving targets that rank after the last target in use. They would get no
    // traffic even if they were usable.
    let rank =
        |one: &ExplainedTarget| one.level.and_then(Result::ok).map(|it| (it.leaving, it.priority));
    let last_in_use = targets.iter().filter(|one| one.now.share > 0.0).map(|one| rank(one)).max();

    let sets = |has_share: bool| {
        let in_use = targets.iter().filter(|one| Some(rank(one)) <= last_in_use);
        let such = in_use.filter(move |one| (one.now.share > 0.0) == has_share);
        such.filter_map(|one| one.set.clone())
    };

    let served: BTreeSet<String> = sets(true).collect();
    sets(false).filter(|set| !served.is_empty() && !served.contains(set)).collect()
}

/// The worst problem with the relays of each region in which the rule has targets.
fn relay_problems(
    server: &PeerState,
    rule: &RuleId,
    targets: &[ExplainedTarget],
) -> Vec<RelayProblemEntry> {
    let targets = targets.iter().filter(|target| target.weight > 0);
    let mut problems: Vec<RelayProblem> =
        targets.filter_map(|target| relay_problem(server, rule, target)).collect();
    problems.sort_by(|a, b| (&a.region, a.fault).cmp(&(&b.region, b.fault)));
    problems.dedup_by(|later, first| later.region == first.region);

    let shown = |problem: &RelayProblem| {
        let text = problem.text(server.node.as_str(), &problem.cause());
        RelayProblemEntry { region: Some(problem.region.clone()), text, next: problem.next_step() }
    };
    problems.iter().map(shown).collect()
}

fn relay_problem(
    server: &PeerState,
    rule: &RuleId,
    target: &ExplainedTarget,
) -> Option<RelayProblem> {
    if target.address.is_reached_from(&server.region) {
        return None;
    }
    server.relay_access().problem(&target.region, rule, target.is_refused_by_relays)
}

/// Whether a target in another region is unreachable because no relay can carry its requests.
fn is_blocked(server: &PeerState, rule: &RuleId, target: &ExplainedTarget) -> bool {
    relay_problem(server, rule, target).is_some_and(|problem| problem.fault.blocks_requests())
}

fn relay_entry(relay: &RelayStatus, target: &ExplainedTarget) -> RelayEntry {
    RelayEntry {
        node: relay.name.node.clone(),
        address: relay.name.address.clone(),
        state: relay.usability().into(),
        target_fails: target.failing_at_relays.contains(&relay.name.address),
    }
}

/// Returns a note if a target fails its health check at only some of the reachable relays.
fn disagreement(relays: &[RelayStatus], failing_at: &[String]) -> Option<String> {
    let reachable = relays.iter().filter(|relay| relay.is_reachable);
    let (failing, others): (Vec<_>, Vec<_>) =
        reachable.partition(|relay| failing_at.contains(&relay.name.address));
    if failing.is_empty() || others.is_empty() {
        return None;
    }

    let names = |relays: &[&RelayStatus]| {
        relays.iter().map(|relay| relay.name.node.as_str()).collect::<Vec<_>>().join(", ")
    };
    let failing = names(&failing);
    let others = names(&others);
    Some(format!(
        "the target's health check is failing on {failing}, so requests are routed through {others}"
    ))
}

fn target_entry(server: &PeerState, rule: &RuleId, target: &ExplainedTarget) -> TargetEntry {
    let Explained { availability, share, cost, net_ms, in_flight, .. } = target.now;
    let address = |one: &AddressLatency| AddressEntry {
        address: one.address.to_string(),
        state: one.state.into(),
        latency_ms: one.latency_ms.map(round),
    };
    let mut entry = TargetEntry {
        url: target.address.to_string(),
        region: target.region.clone(),
        weight: target.weight,
        set: target.set.clone(),
        share: Some(round(share)),
        state: availability.into(),
        cost_ms: Some(round(cost.total)),
        estimate_ms: Some(round(cost.est)),
        net_ms: Some(round(net_ms)),
        svc_ms: Some(round(cost.svc)),
        price: Some(round(cost.price)),
        stall: Some(round(cost.stall)),
        error_ms: Some(round(cost.err)),
        in_flight,
        ..TargetEntry::default()
    };

    // Add the target's level, or stop with the reason why it is left out.
    match target.level {
        Some(Ok(level)) => {
            entry.priority = Some(level.priority);
            entry.step = Some(level.step + 1);
            entry.leaving = Some(level.leaving);
            entry.level = Some(level.to_string());
        }
        Some(Err(why)) => {
            entry.left_out = Some(why.to_string());
            return entry;
        }
        None => {}
    }

    // Add the relays through which a target in another region is reached.
    if !target.address.is_reached_from(&server.region) {
        entry.relays = Some(server.relays.count(&target.region));
        entry.behind_relay_ms = Some(target.behind_relay_ms.map(round));
        let relays = server.relay_access().states(&target.region);
        entry.relay_nodes = Some(relays.iter().map(|relay| relay_entry(relay, target)).collect());
        entry.blocked_by_relays = Some(is_blocked(server, rule, target));
        entry.relays_disagree = disagreement(&relays, &target.failing_at_relays);
    }

    // Add its pool, its penalty reasons, a failed health check and its addresses.
    if let Some((pool, added_by)) = &target.added_by {
        entry.pool = Some(pool.as_str().to_owned());
        entry.added_by = Some(added_by.as_str().to_owned());
    }
    entry.handicap = target.handicap.map(|handicap| handicap.to_string());
    entry.check_failure.clone_from(&target.check_failure);
    entry.last_error = target
        .last_error
        .map(|(error, age)| format!("{} ({} ago)", error.with_remedy(), span(age)));
    entry.open = target.occupancy.map(|(open, _)| open);
    entry.capacity = target.occupancy.map(|(_, capacity)| capacity.get());
    entry.reduced_by = target.reduced_by.map(|handicap| handicap.to_string());
    if !target.addresses.is_empty() {
        entry.addresses = Some(target.addresses.iter().map(address).collect());
    }

    entry
}

#[cfg(test)]
mod tests {
    use tradewind_model::reports::relay_problem::RelayName;

    use super::*;

    #[test]
    fn explain_reports_when_reachable_relays_disagree_on_health() {
        let relay = |node: &str, is_reachable| RelayStatus {
            name: RelayName { node: node.to_owned(), address: format!("{node}:7600") },
            is_reachable,
            is_draining: false,
        };
        let relays = [relay("a", true), relay("b", true), relay("c", false)];
        let said = |failing: &[&str]| {
            let failing: Vec<String> = failing.iter().map(|node| format!("{node}:7600")).collect();
            disagreement(&relays, &failing)
        };
        assert!(
            said(&["a"])
                .unwrap()
                .ends_with("check is failing on a, so requests are routed through b")
        );
        for agreeing in [&[][..], &["a", "b"], &["c"]] {
            assert_eq!(said(agreeing), None, "{agreeing:?}");
        }
    }
}
