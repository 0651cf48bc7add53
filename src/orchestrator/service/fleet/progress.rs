//! Reports how far a commit or a set of rules has propagated through the fleet, and waits for rules
//! to become active.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};
use tradewind_control::messages::fleet::messages::propagation_response;
use tradewind_model::ids::{Revision, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::protocol::grpc_timeout;
use tradewind_model::words;
use tradewind_proto::v1::{GetPropagationResponse, WaitForRulesRequest, WaitForRulesResponse};
use tradewind_replication::times::TIMES;
use tradewind_rules::documents::rollout_proto::versions;
use tradewind_rules::documents::version::RuleVersion;

use crate::fleet::state::FleetState;
use crate::records::LedgerRecords;
use crate::service::rules::read_id;
use crate::service::status;
use crate::shared::OrchestratorContext;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_TIMEOUT: Duration = Duration::from_mins(10);
/// The share of the call's deadline that may be spent waiting, so that the response still arrives
/// in time.
const DEADLINE_SHARE: f64 = 0.9;
/// The shortest pause between two polls. Each poll reads all nodes, so the pause grows with the
/// time waited.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(500);

words! {
    /// How a wait has ended.
    enum WaitOutcome {
        Active = "active",
        Rejected = "rejected",
        Pending = "pending",
        NoNodes = "no_nodes",
    }
}

/// The versions that a caller waits for. Later writes do not prolong the wait.
struct AwaitedRules {
    versions: BTreeMap<RuleId, Version>,
    /// The last commit that has changed one of the rules.
    position: Position,
    without_nodes: Vec<String>,
}

/// Returns how far a revision, or the newest version of a rule, has propagated.
pub(crate) fn propagation(
    records: &LedgerRecords,
    fleet: &FleetState,
    revision: u64,
    rule: &str,
) -> Result<GetPropagationResponse, Status> {
    let view = records.view();
    let ledger = &view.ledger;
    let head = ledger.position();

    // Revision 0 means the newest revision of the ledger or of the rule.
    let revision = match (revision, rule) {
        (0, "") => head.revision,
        (0, rule) => {
            let id = read_id(rule)?;
            ledger.record(&id).ok_or_else(|| status::no_rule(&id))?.revision
        }
        (revision, _) => Revision(revision),
    };
    if revision > head.revision {
        return Err(Status::out_of_range(format!("the latest rule revision is {}", head.revision)));
    }

    // Count only rejections of the rule versions that this revision wrote.
    let is_meant = |rejected: &RejectedRule| {
        let record = ledger.record(&rejected.id);
        (rule.is_empty() || rejected.id.as_str() == rule)
            && record.is_some_and(|it| it.revision == revision && it.version == rejected.version)
    };

    let followers = fleet.followers();
    let seen = fleet.observe(&followers, head);
    Ok(propagation_response(&followers, is_meant, position_of(revision, ledger), &seen))
}

pub(super) async fn wait_for_rules(
    shared: &OrchestratorContext,
    request: Request<WaitForRulesRequest>,
) -> Result<WaitForRulesResponse, Status> {
    let begun = Instant::now();
    let until = begun + allowed_time(&request);
    let request = request.into_inner();
    let share = request.share.unwrap_or(1.0);
    if !(0.0..=1.0).contains(&share) {
        return Err(Status::invalid_argument(format!(
            "invalid share {share}: must be between 0 and 1, for example 0.9"
        )));
    }
    if request.rules.is_empty() {
        return Err(Status::invalid_argument("`rules` must contain at least one rule to wait for"));
    }

    // Catch up with the caller's revision, and look up the versions to wait for.
    let view = shared.records.published.catch_up(|at| at.revision.0 >= request.revision).await;
    let view = view.map_err(status::position_ahead)?;

    let fleet = shared.fleet.clone();
    let reading =
        tokio::task::spawn_blocking(move || AwaitedRules::read(&request, &view.ledger, &fleet));
    let awaited = reading.await.map_err(|_| Status::internal("failed to read the rules"))??;

    // Poll until the outcome is final or the time is up.
    loop {
        let state = awaited.state(shared);
        let outcome = outcome_of(&state, share);
        // Just after a start, the outcome is not final while other nodes may still reconnect.
        let is_starting = shared.clock.now().since(Moment::START) < TIMES.first_nodes;
        let expects_nodes = is_starting && !state.unreachable.is_empty();
        let is_final =
            matches!(outcome, WaitOutcome::Active | WaitOutcome::Rejected) && !expects_nodes;

        let now = Instant::now();
        if is_final || now >= until {
            return Ok(WaitForRulesResponse {
                outcome: outcome.as_str().to_owned(),
                propagation: Some(state),
                without_nodes: awaited.without_nodes,
            });
        }

        let pause = ((now - begun) / 4).clamp(MIN_PAUSE, MAX_PAUSE);
        sleep_until(until.min(now + pause)).await;
    }
}

impl AwaitedRules {
    fn read(
        request: &WaitForRulesRequest,
        ledger: &Ledger,
        fleet: &FleetState,
    ) -> Result<AwaitedRules, Status> {
        // Collect the distinct regions and labels of the nodes, to detect rules that apply at none.
        let kinds_of_nodes: BTreeSet<_> = fleet
            .followers()
            .iter()
            .map(|it| (it.hello.region.clone(), it.hello.labels.clone()))
            .collect();
        let has_node = |version: &Bytes| {
            let Some(outline) = RuleVersion::oldest(version).outline() else { return true };
            kinds_of_nodes.iter().any(|(region, labels)| outline.nodes.selects(region, labels))
        };

        // Find the current version of each rule, and the newest revision among them.
        let mut awaited = BTreeMap::new();
        let mut revision = Revision(0);
        let mut without_nodes = Vec::new();
        for name in &request.rules {
            let id = read_id(name)?;
            let Some(record) = ledger.record(&id) else {
                if request.revision == 0 {
                    return Err(status::no_rule(&id));
                }
                revision = revision.max(Revision(request.revision));
                continue;
            };

            revision = revision.max(record.revision);
            awaited.insert(id, record.version);
            if let Some(data) = record.body.data()
                && !kinds_of_nodes.is_empty()
                && !versions(data).iter().any(has_node)
            {
                without_nodes.push(name.clone());
            }
        }

        Ok(AwaitedRules {
            versions: awaited,
            position: position_of(revision, ledger),
            without_nodes,
        })
    }

    fn state(&self, shared: &OrchestratorContext) -> GetPropagationResponse {
        let is_meant = |rejected: &RejectedRule| {
            self.versions.get(&rejected.id).is_some_and(|version| rejected.version >= *version)
        };
        let followers = shared.fleet.followers();
        let seen = shared.fleet.observe(&followers, shared.records.view().ledger.position());
        propagation_response(&followers, is_meant, self.position, &seen)
    }
}

fn outcome_of(state: &GetPropagationResponse, share: f64) -> WaitOutcome {
    if state.connected == 0 {
        WaitOutcome::NoNodes
    } else if f64::from(state.reached) >= (f64::from(state.connected) * share).ceil() {
        WaitOutcome::Active
    } else if state.unreached == 0 {
        WaitOutcome::Rejected
    } else {
        WaitOutcome::Pending
    }
}

/// Returns the position of a revision, by finding its epoch. Revisions keep increasing across
/// epochs, and each branch records the last revision of the epoch that it left.
fn position_of(revision: Revision, ledger: &Ledger) -> Position {
    let branches = ledger.branches().iter();
    let left = branches.rev().take_while(|branch| revision <= branch.revision).last();
    Position { epoch: left.map_or(ledger.position().epoch, |branch| branch.parent), revision }
}

fn allowed_time(request: &Request<WaitForRulesRequest>) -> Duration {
    let asked = request.get_ref().timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
    let of_call = call_timeout(request.metadata()).map(|it| it.mul_f64(DEADLINE_SHARE));
    asked.min(of_call.unwrap_or(Duration::MAX)).min(MAX_TIMEOUT)
}

/// The value of `grpc-timeout`, which tonic enforces but does not expose.
fn call_timeout(metadata: &MetadataMap) -> Option<Duration> {
    grpc_timeout::parse(metadata.get("grpc-timeout")?.as_bytes())
}
