//! Refuses a new node whose release is so old that it would serve a host without its protection, or
//! answer 503 for it.

use std::time::Duration;

use tonic::Status;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::wire::stream::follow_proto::follow_frames;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::follow::{Hello, Welcome};
use tradewind_model::rule::RULE_FORMAT;

use super::{Out, minimal_welcome, send, trusted_key};
use crate::indexes::joining::members_as_old_as;
use crate::shared::OrchestratorContext;

/// The longest time that a refused node waits before it reconnects, if it was sent a welcome.
const RECONNECT_SPREAD: Duration = Duration::from_secs(10);

/// Fails if the node is too old to join. A known node is always admitted, because it already has
/// the rules.
pub(super) async fn check(
    shared: &ErasedArc<OrchestratorContext>,
    hello: &Hello,
    is_certified: bool,
    out: &Out,
) -> Result<(), Status> {
    if hello.rule_format >= RULE_FORMAT || shared.fleet.followers().get(&hello.node).is_some() {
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
    shared.fleet.refusals.note(&hello.node, why.clone(), shared.clock.now());

    // Drain a node that trusts the fleet. It would otherwise get the rules from other nodes (its
    // seeds) and become ready. Send a welcome first, because the node ignores a drain order until
    // it has received one.
    let trusts_fleet = is_certified || hello.trusted_key.is_some() || hello.head.is_some();
    if trusts_fleet && hello.takes_drain_order {
        let key = trusted_key(shared.cluster.trust(), hello, is_certified);
        let welcome =
            Welcome { key, reconnect_spread: RECONNECT_SPREAD, ..minimal_welcome(shared) };
        send(out, follow_frames(&FromOrchestrator::Welcome(Box::new(welcome)))).await?;
        send(out, follow_frames(&FromOrchestrator::Drain(true))).await?;
        shared.fleet.refusals.note_drained(&hello.node, shared.clock.now());
    }

    // Avoid `FAILED_PRECONDITION`, for which earlier releases advise emptying the node's data
    // directory.
    Err(Status::permission_denied(why))
}
