//! Refuses a node whose release is too old, either for this orchestrator or for the fleet's rules.
//!
//! Invariant: `check_release` never drains a node that already serves the fleet's rules. Upgrading
//! an orchestrator too early would otherwise drain the whole fleet.

use std::time::Duration;

use tonic::Status;
use tradewind_control::messages::stream::follow_proto::follow_frames;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::follow::{Hello, Welcome};
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::RULE_FORMAT;

use super::{Out, minimal_welcome, send, trusted_key};
use crate::indexes::joining::members_as_old_as;
use crate::shared::OrchestratorContext;

/// The longest time that a refused node waits before it reconnects, if it was sent a welcome.
const RECONNECT_SPREAD: Duration = Duration::from_secs(10);

/// Why a node below `LOWEST_RULE_FORMAT` is refused, and what to do about it.
const UNSUPPORTED_RELEASE: &str = "the node's release is older than 0.7.0, which this orchestrator \
                                   does not support; upgrade the whole fleet to 0.7.0 first, or \
                                   stop the node and start it with this orchestrator's release";

/// Fails if the node's rule format is below `LOWEST_RULE_FORMAT`. A member of the fleet then keeps
/// serving its rules, as in an outage.
pub(super) async fn check_release(
    shared: &OrchestratorContext,
    hello: &Hello,
    is_certified: bool,
    out: &Out,
) -> Result<(), Status> {
    if hello.rule_format >= LOWEST_RULE_FORMAT {
        return Ok(());
    }

    // A node with a ledger is a member even if it is not known. This orchestrator may have started
    // with an empty data directory, and it forgets the disconnected nodes of a node group.
    let is_member = hello.head.is_some() || is_known(shared, hello);
    if !is_member {
        drain(shared, hello, is_certified, out).await?;
    }
    Err(refuse(shared, hello, UNSUPPORTED_RELEASE.to_owned()))
}

/// Fails if the node would serve a host without its protection, or answer 503 for it. A known node
/// is always admitted, because it already has the rules.
pub(super) async fn check_rules(
    shared: &ErasedArc<OrchestratorContext>,
    hello: &Hello,
    is_certified: bool,
    out: &Out,
) -> Result<(), Status> {
    if hello.rule_format >= RULE_FORMAT || is_known(shared, hello) {
        return Ok(());
    }

    // Look for a rule whose hosts the node would leave unprotected or close.
    let members = members_as_old_as(hello, &shared.fleet.followers());
    let records = shared.records.clone();
    let node = hello.clone();
    let judging = move || records.joining.refusal(&records.view().ledger, &node, &members);
    let judged = tokio::task::spawn_blocking(judging).await;
    let Some(why) = judged.map_err(|_| Status::internal("failed to read the rules"))? else {
        return Ok(());
    };

    drain(shared, hello, is_certified, out).await?;
    Err(refuse(shared, hello, why))
}

fn is_known(shared: &OrchestratorContext, hello: &Hello) -> bool {
    shared.fleet.followers().get(&hello.node).is_some()
}

/// Drains a refused node that trusts the fleet. It would otherwise get the rules from other nodes
/// (its seeds) and become ready.
async fn drain(
    shared: &OrchestratorContext,
    hello: &Hello,
    is_certified: bool,
    out: &Out,
) -> Result<(), Status> {
    let trusts_fleet = is_certified || hello.trusted_key.is_some() || hello.head.is_some();
    if !trusts_fleet {
        return Ok(());
    }

    // Send a welcome first, because the node ignores a drain order until it has received one.
    let key = trusted_key(shared.cluster.trust(), hello, is_certified);
    let welcome = Welcome { key, reconnect_spread: RECONNECT_SPREAD, ..minimal_welcome(shared) };
    send(out, follow_frames(&FromOrchestrator::Welcome(Box::new(welcome)))).await?;
    send(out, follow_frames(&FromOrchestrator::Drain(true))).await?;

    shared.fleet.refusals.note_drained(&hello.node, shared.clock.now());
    Ok(())
}

/// Records a refusal, and returns the status that closes the stream.
fn refuse(shared: &OrchestratorContext, hello: &Hello, why: String) -> Status {
    shared.fleet.refusals.note(&hello.node, why.clone(), shared.clock.now());

    // With this code, a node logs the message, keeps serving and reconnects. For
    // `FAILED_PRECONDITION` it would advise emptying its data directory.
    Status::permission_denied(why)
}
