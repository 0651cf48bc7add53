//! The released functions that return a `Problem`, where the engine returns a `Finding`.

use tradewind_engine::fleet::followers::Followers;
use tradewind_engine::fleet::node_problems;
use tradewind_engine::fleet::node_state::Observation;
use tradewind_engine::fleet::problem::{Finding, Problem};
use tradewind_engine::problems::groups::{self, Group};
use tradewind_engine::problems::readiness::{self, DrainedRegion, ReadyRule};
use tradewind_engine::problems::relay_regions::RelayRegions;
use tradewind_engine::problems::sync_sources::{self, SourceStatus};
use tradewind_engine::problems::{
    credentials, expiry, fleet_certificates, level_problems, relay_problems, uploads,
};
use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_engine::traffic::overview::{Overview, Rules};
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::certificate::{FleetCertificate, ManagedName, Upload};
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::expiry::Expiry;
use tradewind_model::rule::Rule;

fn plain(findings: Vec<Finding>) -> Vec<Problem> {
    findings.into_iter().map(|found| found.problem).collect()
}

/// A problem for each source that is failing or silent.
pub fn source_problems(statuses: &[SourceStatus], now: Moment) -> Vec<Problem> {
    plain(sync_sources::source_problems(statuses, now))
}

/// One problem for each uploaded certificate that expires soon or has expired. A name is left out if
/// another certificate, which may be among the `ordered` ones, is valid and takes precedence.
pub fn expiry_problems(
    uploads: &[&Upload],
    ordered: &[&FleetCertificate],
    now: WallTime,
) -> Vec<Problem> {
    plain(uploads::expiry_problems(uploads, ordered, now))
}

/// The uploads for these names have private keys that somebody else may know.
pub fn exposed_problem(names: &[&str]) -> Option<Problem> {
    uploads::exposed_problem(names).map(|found| found.problem)
}

/// The problems of the rules with traffic.
pub fn level_problems(overview: &Overview, rules: &Rules) -> Vec<Problem> {
    plain(level_problems::level_problems(overview, rules))
}

/// Credentials that a former cluster key has certified, by who uses them.
pub fn former_key_problem(holders: &[String]) -> Option<Problem> {
    credentials::former_key_problem(holders).map(|found| found.problem)
}

/// Tokens of releases that did not sign what their holders write at nodes.
pub fn old_token_problems(holders: &[String]) -> Vec<Problem> {
    plain(credentials::old_token_problems(holders))
}

/// What needs attention in these groups. `written` gives the time of a record of the ledger.
pub fn group_problems(
    groups: &[Group<'_>],
    written: impl Fn(&RuleId) -> Option<WallTime>,
    now: Moment,
    wall: WallTime,
) -> Vec<Problem> {
    plain(groups::group_problems(groups, written, now, wall))
}

/// The certificates that nodes report.
pub fn certificate_problems<'a>(
    nodes: impl Iterator<Item = (&'a NodeId, &'a [Expiry])>,
    now: WallTime,
) -> Vec<Problem> {
    plain(expiry::certificate_problems(nodes, now))
}

/// The tokens that callers used lately.
pub fn token_problems(tokens: &[Expiry], now: WallTime) -> Vec<Problem> {
    plain(expiry::token_problems(tokens, now))
}

/// A problem for each region and cause for which nodes answer 503, except for drained regions.
pub fn not_ready_problems(traffic: &FleetTraffic, now: Moment) -> Vec<Problem> {
    plain(readiness::not_ready_problems(traffic, now))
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
    plain(readiness::drain_notices(drains, overview, uncounted, now, wall))
}

/// Drains that do not move the clients of all their nodes, or leave no region in service.
pub fn drain_problems(
    drains: &[DrainedRegion],
    ready: &[ReadyRule],
    followers: &Followers,
) -> Vec<Problem> {
    plain(readiness::drain_problems(drains, ready, followers))
}

/// A problem for each name without a certificate, or whose certificate is not renewed in time. `orders` says
/// whether this orchestrator orders certificates.
pub fn ordered_certificate_problems<'a>(
    names: impl Iterator<Item = (&'a ManagedName, Option<&'a FleetCertificate>)>,
    orders: bool,
    now: WallTime,
) -> Vec<Problem> {
    plain(fleet_certificates::certificate_problems(names, orders, now))
}

/// Certificates that are not yet replaced by those of the CA with this directory.
pub fn of_other_ca<'a>(
    names: impl Iterator<Item = &'a ManagedName>,
    directory: &str,
) -> Option<Problem> {
    fleet_certificates::of_other_ca(names, directory).map(|found| found.problem)
}

/// The problems that nodes have reported lately, the worst first. A node has no `regions`.
pub fn relay_problems(
    traffic: &FleetTraffic,
    regions: Option<&RelayRegions<'_>>,
    now: Moment,
) -> Vec<Problem> {
    plain(relay_problems::relay_problems(traffic, regions, now))
}

/// The problems on the way to the targets of one rule, named for that rule.
pub fn relay_problems_of_rule(
    traffic: &FleetTraffic,
    regions: &RelayRegions<'_>,
    id: &RuleId,
    rule: &Rule,
    now: Moment,
) -> Vec<Problem> {
    plain(relay_problems::relay_problems_of_rule(traffic, regions, id, rule, now))
}

/// Everything that is wrong with nodes, in no particular order.
pub fn node_problems(followers: &Followers, seen: &Observation) -> Vec<Problem> {
    plain(node_problems::node_problems(followers, seen))
}
