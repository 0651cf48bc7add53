//! What needs attention in the fleet: one list for `status`, `check`, the API and the dashboard.
//!
//! This module only collects findings. Each check lives beside the data that it reads. Findings are
//! grouped and limited only for display.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::messages::rules::public_rules::add_public_rules;
use tradewind_control::messages::rules::readiness::required_rule;
use tradewind_control::messages::token_proto::token_records;
use tradewind_identity::token_record::TokenState;
use tradewind_matching::pools::Pools;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::marks::revocation_of_node;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::{NodeLinks, NodeWarning};
use tradewind_monitor::fleet::followers::Follower;
use tradewind_monitor::fleet::node_problems::node_problems;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, NextStep};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::problems::assessment::presentation::{lines, rank};
use tradewind_monitor::problems::assessment::{UrgencyContext, assess};
use tradewind_monitor::problems::auth_problems::auth_problems;
use tradewind_monitor::problems::credentials::{
    old_token_problems, peer_auth_problem, previous_key_problem,
};
use tradewind_monitor::problems::detour_problems::add_detours;
use tradewind_monitor::problems::expiry::{certificate_problems, token_problems};
use tradewind_monitor::problems::groups::{group_problems, groups};
use tradewind_monitor::problems::host_certificates::{Ordering, host_problems};
use tradewind_monitor::problems::lost_clients::ended_nodes::stopped_node_problem;
use tradewind_monitor::problems::lost_clients::{drained_nodes, lost_clients};
use tradewind_monitor::problems::readiness::{
    drain_notices, drain_problems, ignored_rule_problems, not_ready_problems,
    refused_check_problems, unreported_nodes,
};
use tradewind_monitor::problems::refusal_problems::refusal_problems;
use tradewind_monitor::problems::refused_clients::refused_clients;
use tradewind_monitor::problems::relay_problems::relay_problems;
use tradewind_monitor::problems::releases::mixed_releases;
use tradewind_monitor::problems::traffic_problems::traffic_problems;
use tradewind_monitor::problems::{fleet_certificates, uploads};
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::{Overview, Rules};
use tradewind_replication::commits::fence::Fence;
use tradewind_replication::commits::history_entry::RuleHistoryEntry;
use tradewind_telemetry::clock::Clock;

use super::certificates::uploads::UploadKeys;
use super::dependencies::Dependencies;
use super::fleet::state::relay_regions;
use super::indexes::certificate_records::HeldCertificates;
use super::records::LedgerRecords;
use super::shared::OrchestratorContext;
use super::suspects;
use crate::indexes::facts::RuleFacts;
use crate::store::conflicts::EditConflict;

/// Everything that needs attention now, the worst first.
pub(crate) fn all_problems(shared: &OrchestratorContext) -> Vec<Finding> {
    problems_in(shared, &shared.fleet.traffic())
}

/// Returns all findings for this snapshot of the traffic, the worst first.
pub(crate) fn problems_in(shared: &OrchestratorContext, traffic: &FleetTraffic) -> Vec<Finding> {
    let now = shared.clock.now();
    let view = shared.records.view();
    let rules = shared.fleet.listed_rules(
        traffic,
        &view.ledger,
        &shared.records.pools.of(&view.ledger),
        now,
    );
    problems_of(shared, traffic, &rules, now)
}

/// Prepares findings for display: grouped, annotated with their history and silences, and the worst
/// first. If `rule` is given, only its problems are listed.
pub(crate) fn listed(
    shared: &OrchestratorContext,
    found: &[Finding],
    rule: Option<&RuleId>,
) -> Vec<ProblemEntry> {
    let lines = lines(found.iter().filter(|it| rule.is_none_or(|id| it.concerns(id))));
    let described =
        shared.on_call.annotated(&lines, |it| describe(it, shared.clock), shared.clock.wall().0);
    let mut rows: Vec<_> = lines.iter().map(|line| &line.shown).zip(described).collect();

    // Cut the list by severity, and then sort it for display. No warning may displace an error,
    // because the exit code of `check` depends on errors.
    rows.sort_by_key(|(shown, problem)| (shown.severity, rank(shown, problem.silence.is_some())));
    let more = if rows.len() > MAX_PROBLEMS { rows.drain(MAX_PROBLEMS - 1..).count() } else { 0 };
    rows.sort_by_key(|(shown, problem)| rank(shown, problem.silence.is_some()));

    let mut problems: Vec<_> = rows.into_iter().map(|(_, problem)| problem).collect();
    if let Some(id) = rule {
        // Add the requested rule where it is missing, because a problem lists only its first
        // thousand rules.
        for problem in &mut problems {
            if !problem.concerns_rule(id.as_str()) {
                problem.rules.push(id.to_string());
            }
        }
    }

    if more > 0 {
        let next = NextStep::run("tradewind check --since 1m");
        let text = format!("{more} more problems");
        let notice = Finding::new(Severity::Notice, ProblemKind::More, text, next);
        problems.push(describe(&notice, shared.clock));
    }
    problems
}

pub(crate) fn describe(found: &Finding, clock: Clock) -> ProblemEntry {
    ProblemEntry::of(found, |at| clock.wall_at(at).0)
}

/// Returns all findings for this snapshot of the traffic and these decoded rules, the worst first.
pub(crate) fn problems_of(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    rules: &Rules,
    now: Moment,
) -> Vec<Finding> {
    let overview = &Overview::for_problems(traffic, rules, now);
    let view = shared.records.view();

    // Check whether writes are accepted.
    let store_error = shared.records.store_error();
    // Do not report that the log is unread if a failure of the store already explains why.
    let is_reported = |fence: &&Fence| store_error.is_none() || **fence != Fence::Unread;
    let mut problems: Vec<Finding> = view.fence.iter().filter(is_reported).map(fenced).collect();
    let store_works = store_error.is_none();
    problems.extend(store_error.map(|why| store_error_problem(&shared.dependencies, why)));

    // Check the disk, the other orchestrators and the pools.
    let full_disk = shared.dependencies.full_disk().map(full_disk);
    problems
        .extend(full_disk.map(|it| it.about(shared.others.own_url.get().map_or("", |url| url))));
    problems.extend(shared.others.peer_orchestrators().findings(now));
    problems.extend(shared.records.pools.problems(&view.ledger, shared.clock.wall()));

    // Check protection, nodes and node groups, under one lock.
    {
        let protection = shared.records.facts().protection;
        let followers = shared.fleet.followers();
        let head = view.ledger.position();
        let seen = shared.fleet.observe(&followers, head);
        problems.extend(protection.problems(&followers));
        problems.extend(protection.expiring_authorities(shared.clock.wall()));
        problems.extend(node_problems(&followers, &seen, |it| is_revoked(shared, it)));

        let groups = groups(&followers, &seen);
        let wall = shared.clock.wall();
        problems.extend(group_problems(&groups, |id| view.written(id), seen.now, wall));
        let retired = shared.cluster.retired_keys();
        problems.extend(groups.iter().filter_map(|group| group.retired_token_finding(&retired)));
    }

    // Check relays, and expiring or outdated credentials.
    {
        let wall = shared.clock.wall();
        problems.extend(relay_problems(
            traffic,
            Some(&relay_regions(&shared.fleet.followers())),
            now,
        ));
        add_detours(&mut problems, shared.fleet.followers().iter().filter_map(current_links));

        let certificates = traffic.nodes(now).map(|(node, of)| (node, &*of.expiring));
        problems.extend(certificate_problems(certificates, &traffic.imminent_expiries(now), wall));
        problems.extend(token_problems(&shared.cluster.token.ending(), wall));
        problems.extend(previous_key_problem(
            &shared.cluster.users_of_previous_keys(&shared.fleet.followers()),
        ));
        problems.extend(old_token_problems(&shared.cluster.token.users_of_old_tokens()));
    }

    problems.extend(tokens_of_revoked_issuers(shared));
    problems.extend(fleet_certificates(shared));
    problems.extend(uploaded_certificates(shared));
    problems.extend(hosts_without_certificates(shared, traffic, now));

    // Check the sources of `sync`, the rules and the regions.
    problems.extend(shared.fleet.heartbeats.problems(&view.ledger, &shared.fleet.followers()));
    problems.extend(shared.records.never_matching.problems());
    problems.extend(shared.records.unsafe_rules.problems(&shared.fleet.followers()));
    problems.extend(maintenance(&shared.records));
    problems.extend(readiness(shared, traffic, overview, now));

    let has_authority = shared.cluster.authority.is_some();
    problems.extend(
        shared.cluster.token.refused_lately().map(|from| without_token(from, has_authority)),
    );

    // Report conflicting edits. Ignore read errors, because a failing store is reported as a
    // problem of its own.
    problems.extend(
        shared.records.store.conflicts(MAX_PROBLEMS).iter().flatten().map(EditConflict::problem),
    );
    problems.extend(archived(&shared.records));
    if store_works {
        problems.extend(shared.dependencies.silent_members());
    }

    // Add the findings about the setup and about requests, and then rate all of them.
    problems.extend(setup_findings(shared, traffic, &view.ledger, now));
    let mut found = request_findings(shared, traffic, overview, rules, now);
    found.extend(problems);
    assess_all(shared, traffic, &mut found, now);
    found
}

fn assess_all(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    found: &mut [Finding],
    now: Moment,
) {
    let view = shared.records.view();
    let of_rules = found.iter().filter(|it| it.kind.is_failure_of_rules());
    let ids: BTreeSet<&RuleId> = of_rules.flat_map(Finding::rules).collect();
    let rules = &shared.fleet.chosen_rules(Vec::from_iter(ids), &view.ledger, &Pools::default());
    let maintenance =
        &shared.records.hosts_in_maintenance().into_iter().map(|(host, _)| host).collect();
    assess(found, &UrgencyContext { traffic, rules, maintenance, now });
    add_public_rules(found, |ids| shared.fleet.chosen_rules(ids, &view.ledger, &Pools::default()));
}

/// The region and the links of a node that is connected.
fn current_links(node: &Follower) -> Option<(&str, &NodeLinks)> {
    match node.links() {
        Some((_, links)) if node.stream.is_some() => Some((&node.hello.region, links)),
        _ => None,
    }
}

/// The name and the warnings of a node that is connected.
fn warnings(node: &Follower) -> Option<(&NodeId, &[NodeWarning])> {
    current_links(node).map(|(_, links)| (&node.hello.node, &links.warnings[..]))
}

/// Whether a node was revoked, and has not been let in again since.
fn is_revoked(shared: &OrchestratorContext, follower: &Follower) -> bool {
    let view = shared.records.view();
    let name = follower.hello.node.as_str();
    let Some(revoked) = revocation_of_node(name).and_then(|id| view.written(&id)) else {
        return false;
    };

    let mut tokens = token_records(&view.ledger, "").map(|token| token.identity);
    follower.opened() <= shared.clock.moment_at(revoked)
        && !tokens.any(|it| it.name == name && !it.is_revoked(|id| view.written(id)))
}

/// Returns the findings about requests that fail or are refused.
fn request_findings(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    overview: &Overview,
    rules: &Rules,
    now: Moment,
) -> Vec<Finding> {
    let versions = suspects::versions(&shared.records, traffic, rules, now);
    let mut found = traffic_problems(overview, traffic, rules, &versions, now);
    relay_regions(&shared.fleet.followers()).correct_blame(overview, &mut found);
    found.extend(refusal_problems(traffic, &versions, now));
    found
}

/// What is wrong with clocks, authentication and releases, and which clients and nodes are refused.
fn setup_findings(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    ledger: &Ledger,
    now: Moment,
) -> Vec<Finding> {
    let mut found = Vec::from_iter(shared.fleet.clocks().finding(now));

    let RuleFacts { protection, passthrough, ports, delegations, .. } = shared.records.facts();
    found.extend(protection.protected_auth_services(ledger));
    found.extend(protection.optional_protection(shared.fleet.clock.wall()));
    found.extend(passthrough.problems());
    found.extend(delegations.problems());

    found.extend(ports.problems(ledger, &shared.fleet.followers()));
    found.extend(peer_auth_problem(&shared.fleet.followers()));
    found.extend(Finding::of_warnings(shared.fleet.followers().iter().filter_map(warnings)));
    found.extend(mixed_releases(shared.release, &shared.fleet.followers()));

    found.extend(auth_problems(traffic, now));
    found.extend(refused_clients(traffic, now));
    found.extend(shared.fleet.refusals.recent(now));
    found.extend(shared.on_call.delivery_problem());
    found
}

/// Reports tokens whose issuer was already revoked. That is possible after the store was restored
/// from a backup, until the revocation has been merged back from the nodes.
pub(crate) fn tokens_of_revoked_issuers(shared: &OrchestratorContext) -> Vec<Finding> {
    let view = shared.records.view();
    let mut findings = Vec::new();
    for token in
        token_records(&view.ledger, "").filter(|it| it.is_of_revoked_issuer(|id| view.written(id)))
    {
        if let TokenState::Valid | TokenState::Used =
            token.state(|id| view.written(id), shared.clock.wall())
        {
            let holder = &token.identity.name;
            let text = format!(
                "revoked issuer {} created a token for {holder} during a store restore",
                token.issuer
            );
            let flag = if token.is_of_group() { "--force --group " } else { "" };
            let next = NextStep::run(format!("tradewind revoke {flag}{holder}"));
            findings.push(
                Finding::new(Severity::Error, ProblemKind::TokenOfRevokedIssuer, text, next)
                    .about(holder),
            );
        }
    }
    findings
}

/// What is wrong with the certificates that are ordered for the fleet.
fn fleet_certificates(shared: &OrchestratorContext) -> Vec<Finding> {
    let HeldCertificates { account, names: held } = shared.records.certificates();
    let status = &shared.acme_status;
    let mut problems = Vec::new();

    // Report the hosts that `--acme-rules` skips.
    {
        let skipped = status.skipped_hosts();
        let skipped = skipped.iter().filter(|(host, _)| !held.contains_key(*host));
        let causes: Vec<(&str, &str)> = skipped.map(|(host, it)| (&**host, &*it.why)).collect();
        problems.extend(fleet_certificates::skipped_hosts(&causes));
    }

    // Report problems with the account, or with a move to another CA.
    if let Some(account) = account.map(|account| account.value) {
        let directory = status.directory(shared.acme.as_ref(), &account);
        let states = held.values().map(|held| &held.state.value);
        problems.extend(fleet_certificates::of_other_ca(states, directory));
        problems
            .extend(status.account_failure().as_deref().map(fleet_certificates::account_failure));
        if let Some(own) = shared.acme.as_ref().filter(|own| own.directory != directory) {
            problems.push(fleet_certificates::superseded(&own.directory, directory));
        }
    }

    if held.is_empty() {
        return problems;
    }

    // Report problems of the individual names.
    let names = held.values().map(|held| {
        let certificate = held.certificate.as_ref().map(|certificate| &certificate.value);
        (&held.state.value, certificate)
    });
    let orders = shared.acme.is_some();
    let now = shared.clock.wall();
    problems.extend(fleet_certificates::certificate_problems(names, orders, now));
    problems
}

/// Reports hosts of rules for which HTTPS does not work and no certificate is being ordered.
fn hosts_without_certificates(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    now: Moment,
) -> Vec<Finding> {
    let ordering = match &shared.acme {
        None => Ordering::Off,
        Some(acme) if acme.from_rules => Ordering::RuleHosts,
        Some(_) => Ordering::AddedNames,
    };

    let names = shared.records.certificates().names;
    let skipped: BTreeSet<String> = shared.acme_status.skipped_hosts().keys().cloned().collect();
    let is_ordered = |host: &str| {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        names.contains_key(host)
            || wildcard.is_some_and(|name| names.contains_key(&name))
            || ordering == Ordering::RuleHosts && !skipped.contains(host)
    };

    host_problems(traffic, ordering, is_ordered, now)
}

/// What is wrong with the certificates that were uploaded.
fn uploaded_certificates(shared: &OrchestratorContext) -> Vec<Finding> {
    let held = shared.records.uploads();
    if held.all.is_empty() {
        return Vec::new();
    }

    let all: Vec<_> = held.all.iter().map(|held| &held.value).collect();
    let names = shared.records.certificates().names;
    let ordered = names.values().filter_map(|held| held.certificate.as_ref());
    let ordered: Vec<_> = ordered.map(|held| &held.value).collect();

    let mut problems = uploads::expiry_problems(&all, &ordered, shared.clock.wall());
    problems.extend(uploads::displaced_problem(&all, &ordered, shared.clock.wall()));

    let keys = UploadKeys::of(&held, &shared.cluster.keys);
    let exposed = all.iter().filter(|upload| keys.is_exposed(upload));
    let exposed: Vec<&str> = exposed.map(|upload| upload.name()).collect();
    problems.extend(uploads::exposed_problem(&exposed));
    problems
}

fn fenced(fence: &Fence) -> Finding {
    let next = match fence {
        Fence::StoreFailed(_) => "fix the disk, then restart the orchestrator".into(),
        Fence::Unread => "check etcd if the problem persists".into(),
        _ => NextStep::run("tradewind orchestrator recover --dry-run"),
    };
    let text = format!("the orchestrator is not accepting writes: {fence}");
    Finding::new(Severity::Error, ProblemKind::Fenced, text, next)
}

fn full_disk(why: String) -> Finding {
    let next = "free up disk space or fix the disk, so that changes can be stored".to_owned();
    Finding::new(Severity::Error, ProblemKind::DiskFull, format!("this orchestrator: {why}"), next)
}

fn store_error_problem(dependencies: &Dependencies, why: String) -> Finding {
    let silent = dependencies.members().into_iter().filter(|(_, answers)| !answers);
    let silent: Vec<String> = silent.map(|(member, _)| member).collect();
    let members = match silent.len() {
        0 => String::new(),
        _ => format!("; no response from {}", silent.join(", ")),
    };

    let text = format!("writes are refused until the store recovers: {why}{members}");
    let next =
        "fix the disk or etcd; nodes keep serving their current rules in the meantime".to_owned();
    Finding::new(Severity::Error, ProblemKind::StoreUnavailable, text, next)
}

/// Reports calls that were refused for lack of credentials. Only the address of their sender is
/// known.
fn without_token(from: Option<IpAddr>, has_authority: bool) -> Finding {
    let from = from.map_or(String::new(), |from| format!(", most recently from {from}"));
    let text = format!("refused requests without valid credentials{from}");
    let next = if has_authority {
        "if the caller is one of your nodes, create a join token for it: tradewind join-token \
         --id NAME"
    } else {
        "if the caller is one of your nodes, start it with the cluster token: --token-file FILE"
    };
    Finding::new(Severity::Notice, ProblemKind::CallRefused, text, next.to_owned())
}

/// Reports regions that are drained, are not ready or have lost their clients, and `ready` rules
/// that lack their intended effect.
fn readiness(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    overview: &Overview,
    now: Moment,
) -> Vec<Finding> {
    let view = shared.records.view();
    let drains = shared.records.drained_regions();
    let ready = shared.records.facts().readiness.ready_rules();
    let required = |id: &RuleId| view.ledger.record(id)?.body.data().map(required_rule);

    // Report regions that are not ready or are drained.
    let mut problems = not_ready_problems(traffic, now);
    problems.extend(refused_check_problems(&ready, traffic, now));
    let followers = shared.fleet.followers();
    let uncounted = |drained: &_| unreported_nodes(drained, &followers, traffic, now);
    problems.extend(drain_notices(&drains, overview, uncounted, now, shared.clock.wall()));

    // Report lost clients. Drained nodes are meant to lose theirs, so reset their baselines.
    let is_drained = |node: &NodeId, region: &str| {
        let is_leaving =
            |it: &Follower| it.shut_down || it.report.as_ref().is_some_and(|it| it.draining);
        drains.iter().any(|it| it.is(region)) || followers.get(node).is_some_and(is_leaving)
    };
    let drained = drained_nodes(traffic, is_drained, now);
    problems.extend(lost_clients(traffic, &drained, now));
    if !drained.is_empty() {
        shared.fleet.intake.change(move |traffic| {
            for node in &drained {
                traffic.reset_request_rate(node);
            }
        });
    }

    let undrained =
        followers.iter().filter(|it| !drains.iter().any(|drain| drain.is(&it.hello.region)));
    problems.extend(undrained.filter_map(|it| stopped_node_problem(traffic, it, now)));

    problems.extend(drain_problems(&drains, &ready, &followers));
    problems.extend(ignored_rule_problems(&ready, required, &followers));
    problems
}

/// Returns a notice for each host in maintenance.
fn maintenance(records: &LedgerRecords) -> Vec<Finding> {
    let hosts = records.hosts_in_maintenance();
    let more = hosts.len().saturating_sub(MAX_INDIVIDUAL_NOTICES);
    let next = || NextStep::run("tradewind maintenance list");
    let notice = |text| Finding::new(Severity::Notice, ProblemKind::Maintenance, text, next());

    let named = hosts.into_iter().take(MAX_INDIVIDUAL_NOTICES).map(|(host, since)| {
        let host = if host == "*" { "'*'" } else { &host };
        notice(format!("{host} is in maintenance"))
            .about(host)
            .with_since(records.clock.moment_at(since))
    });

    let rest = (more > 0).then(|| notice(format!("{more} more hosts are in maintenance")));
    named.chain(rest).collect()
}

/// Returns notices for rule versions that lost in a merge, until an operator restores or discards
/// them.
fn archived(records: &LedgerRecords) -> Vec<Finding> {
    // Read the archive directly, because it is small. Ignore an error, because a failing store is
    // reported as a problem of its own.
    let (versions, total) =
        records.store.archived(("", 0), MAX_INDIVIDUAL_NOTICES).unwrap_or_default();
    let view = records.view();
    let mut notices: Vec<Finding> =
        versions.iter().map(|version| archived_notice(&version.filed, &view.ledger)).collect();

    let more = total.saturating_sub(notices.len() as u64);
    if more > 0 {
        let next = NextStep::run("tradewind rule archived");
        let text = format!("{more} more rule versions are archived");
        notices.push(Finding::new(Severity::Notice, ProblemKind::Archived, text, next));
    }
    notices
}

fn archived_notice(
    RuleHistoryEntry { record, node, .. }: &RuleHistoryEntry,
    ledger: &Ledger,
) -> Finding {
    let id = &record.id;
    let version = record.version;

    // Use milder words if the rule was edited later. After a restore, a merge may archive a version
    // only because it cannot prove that the later edit was based on it.
    let has_later_edit = ledger.record(id).is_some_and(|current| {
        current.created == record.created
            && current.changed > record.changed
            && current.version > version
    });
    let fate =
        if has_later_edit { "until a later edit replaced it" } else { "until a merge replaced it" };

    let of = node
        .as_ref()
        .map_or_else(|| "on this orchestrator".to_owned(), |node| format!("on {node}"));
    let text = format!("rule {id} {version} was active {of} {fate}, and is now archived");
    let next = NextStep::run(format!("tradewind rule history {id}"));
    Finding::new(Severity::Notice, ProblemKind::Archived, text, next)
        .with_rule(id.clone())
        .with_node(node.clone())
}

/// The maximum length of a list of problems. A longer list would be too much to read.
const MAX_PROBLEMS: usize = 100;
/// How many archived versions, or hosts in maintenance, get a notice of their own.
const MAX_INDIVIDUAL_NOTICES: usize = 20;
