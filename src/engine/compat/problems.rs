//! Released wrappers that convert the engine's `Finding`s into `Problem`s.

use tradewind_model::compat::rule::Rule;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::certificate::{FleetCertificate, ManagedName, Upload};
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::expiry::Expiry;

use super::changes::{Versions, current_versions};
use super::problem::Problem;
use super::rules::{Rules, current_rules};
use crate::fleet::followers::Followers;
use crate::fleet::node_problems;
use crate::fleet::node_state::Observation;
use crate::problems::groups::{self, Group};
use crate::problems::readiness::{self, DrainedRegion, ReadyRule, RequiredRule};
use crate::problems::relay_regions::RelayRegions;
use crate::problems::sync_sources::{self, SourceStatus};
use crate::problems::{
    auth_problems, credentials, expiry, fleet_certificates, level_problems, refusal_problems,
    refused_clients, relay_problems, releases, traffic_problems, uploads,
};
use crate::protection::older_jwt;
use crate::protection::older_nodes::{self, Held};
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::Overview;

/// Returns a problem for each sync source that is failing or silent.
pub fn source_problems(statuses: &[SourceStatus], now: Moment) -> Vec<Problem> {
    Problem::list(sync_sources::source_problems(statuses, now))
}

/// One problem for each uploaded certificate that expires soon or has expired. A name is left out if
/// another certificate, which may be among the `ordered` ones, is valid and takes precedence.
pub fn expiry_problems(
    uploads: &[&Upload],
    ordered: &[&FleetCertificate],
    now: WallTime,
) -> Vec<Problem> {
    Problem::list(uploads::expiry_problems(uploads, ordered, now))
}

/// Reports that the private keys of the uploaded certificates for `names` may be exposed.
pub fn exposed_problem(names: &[&str]) -> Option<Problem> {
    uploads::exposed_problem(names).map(Problem::of)
}

/// The problems of the rules with traffic.
pub fn level_problems(overview: &Overview, rules: &Rules) -> Vec<Problem> {
    Problem::list(level_problems::level_problems(overview, &current_rules(rules)))
}

/// Reports the `holders` of credentials that a former cluster key has certified.
pub fn former_key_problem(holders: &[String]) -> Option<Problem> {
    credentials::former_key_problem(holders).map(Problem::of)
}

/// Reports the `holders` of tokens from earlier releases, which do not sign writes at nodes.
pub fn old_token_problems(holders: &[String]) -> Vec<Problem> {
    Problem::list(credentials::old_token_problems(holders))
}

/// Returns the problems of these node groups. `written` returns the time of a ledger record.
pub fn group_problems(
    groups: &[Group<'_>],
    written: impl Fn(&RuleId) -> Option<WallTime>,
    now: Moment,
    wall: WallTime,
) -> Vec<Problem> {
    Problem::list(groups::group_problems(groups, written, now, wall))
}

/// Returns the expiry problems of the certificates that nodes report.
pub fn certificate_problems<'a>(
    nodes: impl Iterator<Item = (&'a NodeId, &'a [Expiry])>,
    now: WallTime,
) -> Vec<Problem> {
    Problem::list(expiry::certificate_problems(nodes, &Default::default(), now))
}

/// Returns the expiry problems of recently used tokens.
pub fn token_problems(tokens: &[Expiry], now: WallTime) -> Vec<Problem> {
    Problem::list(expiry::token_problems(tokens, now))
}

/// A problem for each region and cause for which nodes answer 503, except for drained regions.
pub fn not_ready_problems(traffic: &FleetTraffic, now: Moment) -> Vec<Problem> {
    Problem::list(readiness::not_ready_problems(traffic, now))
}

/// A notice for each drained region, with the requests that still arrive there. `wall` is the wall
/// clock at `now`. `uncounted` names the nodes of a region whose requests `overview` lacks.
pub fn drain_notices(
    drains: &[DrainedRegion],
    overview: &Overview,
    uncounted: impl Fn(&DrainedRegion) -> Option<String>,
    now: Moment,
    wall: WallTime,
) -> Vec<Problem> {
    Problem::list(readiness::drain_notices(drains, overview, uncounted, now, wall))
}

/// Reports drains that do not move clients away from every node of their region, or that leave no
/// region in service.
pub fn drain_problems(
    drains: &[DrainedRegion],
    ready: &[ReadyRule],
    followers: &Followers,
) -> Vec<Problem> {
    Problem::list(readiness::drain_problems(drains, ready, followers))
}

/// A problem for each name without a certificate, or whose certificate is not renewed in time. `orders` says
/// whether this orchestrator orders certificates.
pub fn ordered_certificate_problems<'a>(
    names: impl Iterator<Item = (&'a ManagedName, Option<&'a FleetCertificate>)>,
    orders: bool,
    now: WallTime,
) -> Vec<Problem> {
    Problem::list(fleet_certificates::certificate_problems(names, orders, now))
}

/// Reports certificates from a former CA that have not been replaced yet. `directory` is the ACME
/// directory of the current CA.
pub fn of_other_ca<'a>(
    names: impl Iterator<Item = &'a ManagedName>,
    directory: &str,
) -> Option<Problem> {
    fleet_certificates::of_other_ca(names, directory).map(Problem::of)
}

/// Returns the relay problems that nodes have reported recently, worst first. `regions` is `None`
/// when the caller is a node.
pub fn relay_problems(
    traffic: &FleetTraffic,
    regions: Option<&RelayRegions<'_>>,
    now: Moment,
) -> Vec<Problem> {
    Problem::list(relay_problems::relay_problems(traffic, regions, now))
}

/// Returns the relay problems on the paths to one rule's targets, attributed to that rule.
pub fn relay_problems_of_rule(
    traffic: &FleetTraffic,
    regions: &RelayRegions<'_>,
    id: &RuleId,
    rule: &Rule,
    now: Moment,
) -> Vec<Problem> {
    Problem::list(relay_problems::relay_problems_of_rule(
        traffic,
        regions,
        id,
        &rule.current(),
        now,
    ))
}

/// Everything that is wrong with nodes, in no particular order.
pub fn node_problems(followers: &Followers, seen: &Observation) -> Vec<Problem> {
    Problem::list(node_problems::node_problems(followers, seen))
}

/// Returns the authentication problems that nodes have reported recently.
pub fn auth_problems(traffic: &FleetTraffic, now: Moment) -> Vec<Problem> {
    Problem::list(auth_problems::auth_problems(traffic, now))
}

/// Reports nodes that would still send the cluster token itself to a peer, although no peer needs
/// it any more.
pub fn peer_auth_problem(nodes: &Followers) -> Option<Problem> {
    credentials::peer_auth_problem(nodes).map(Problem::of)
}

/// Reports that the ACME account cannot move to another CA, or cannot get a new key.
pub fn account_failure(why: &str) -> Problem {
    Problem::of(fleet_certificates::account_failure(why))
}

/// Reports that another orchestrator has moved the fleet from the CA `own` to the CA `of_fleet`.
pub fn superseded(own: &str, of_fleet: &str) -> Problem {
    Problem::of(fleet_certificates::superseded(own, of_fleet))
}

/// Reports the hosts for which `--acme-rules` orders no certificate, each with its cause. This is
/// only a notice because it may be intended, as for a host behind a CDN.
pub fn skipped_hosts(causes: &[(&str, &str)]) -> Option<Problem> {
    fleet_certificates::skipped_hosts(causes).map(Problem::of)
}

/// Reports nodes of earlier releases, which neither answer the fleet's ACME challenges nor serve
/// its certificates.
pub fn older_nodes(nodes: &[&NodeId]) -> Option<Problem> {
    fleet_certificates::older_nodes(nodes).map(Problem::of)
}

/// Warns about rules that have no effect on readiness, although a `ready` rule names them.
pub fn ignored_rule_problems(
    ready: &[ReadyRule],
    required: impl Fn(&RuleId) -> Option<RequiredRule>,
    followers: &Followers,
) -> Vec<Problem> {
    Problem::list(readiness::ignored_rule_problems(ready, required, followers))
}

/// Warnings about `ready` rules whose checks an `access` filter keeps refusing.
///
/// Checks that are answered are not counted, so the share of the refused ones is unknown.
pub fn refused_check_problems(
    ready: &[ReadyRule],
    traffic: &FleetTraffic,
    now: Moment,
) -> Vec<Problem> {
    Problem::list(readiness::refused_check_problems(ready, traffic, now))
}

/// Reports the clients with the most requests beyond a limit, summed over all nodes.
pub fn refused_clients(traffic: &FleetTraffic, now: Moment) -> Vec<Problem> {
    Problem::list(refused_clients::refused_clients(traffic, now))
}

/// Returns a notice if the connected nodes and the orchestrator run different releases. `own` is
/// the orchestrator's release.
pub fn mixed_releases(own: &str, followers: &Followers) -> Option<Problem> {
    releases::mixed_releases(own, followers).map(Problem::of)
}

/// Reports the names for which a Kubernetes Secret is served instead of the operator's valid
/// certificate. Clients may not trust the issuer of the Secret's certificate.
pub fn displaced_problem(
    uploads: &[&Upload],
    ordered: &[&FleetCertificate],
    now: WallTime,
) -> Option<Problem> {
    uploads::displaced_problem(uploads, ordered, now).map(Problem::of)
}

/// The connected nodes of earlier releases, which ignore uploaded certificates.
pub fn older_nodes_problem(followers: &Followers) -> Option<Problem> {
    uploads::older_nodes_problem(followers).map(Problem::of)
}

/// Returns a warning for each rule for which some nodes may refuse valid JWTs.
pub fn refused_tokens<'a>(
    rules: impl Iterator<Item = &'a Held>,
    followers: &Followers,
) -> Vec<Problem> {
    Problem::list(older_jwt::refused_tokens(rules, followers))
}

/// An error for each host that a node of an earlier release serves without its protection.
pub fn open_hosts(rules: &[&Held], followers: &Followers) -> Vec<Problem> {
    Problem::list(older_nodes::open_hosts(rules, followers))
}

/// Returns all traffic problems, starting with those that affect the most requests.
pub fn traffic_problems(
    overview: &Overview,
    traffic: &FleetTraffic,
    rules: &Rules,
    now: Moment,
) -> Vec<Problem> {
    Problem::list(traffic_problems::traffic_problems(
        overview,
        traffic,
        &current_rules(rules),
        &Default::default(),
        now,
    ))
}

/// Returns the problems about refused requests, worst first. If `versions` is empty, no commit is
/// named as the cause.
pub fn refusal_problems(traffic: &FleetTraffic, versions: &Versions, now: Moment) -> Vec<Problem> {
    Problem::list(refusal_problems::refusal_problems(traffic, &current_versions(versions), now))
}
