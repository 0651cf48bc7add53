//! Turns away a new node whose release would open or close hosts of the fleet.

use std::time::Duration;

use tonic::Status;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::wire::stream::follow_proto::follow_frames;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::follow::{Hello, Welcome};
use tradewind_model::rule::RULE_FORMAT;

use super::{Out, send, trusted_key, welcome};
use crate::indexes::joining::members_as_old_as;
use crate::shared::Shared;

/// A node that was welcomed connects again within this time.
const RECONNECT_SPREAD: Duration = Duration::from_secs(10);

/// Fails if the node must not join. A known node always may, because it has the rules already.
pub(super) async fn check(
    shared: &ErasedArc<Shared>,
    hello: &Hello,
    is_certified: bool,
    out: &Out,
) -> Result<(), Status> {
    if hello.rule_format >= RULE_FORMAT || shared.fleet.followers().get(&hello.node).is_some() {
        return Ok(());
    }

    let members = members_as_old_as(hello, &shared.fleet.followers());
    let records = shared.records.clone();
    let node = hello.clone();
    let judging = move || records.joining.refusal(&records.view().ledger, &node, &members);
    let judged = tokio::task::spawn_blocking(judging).await;
    let Some(why) = judged.map_err(|_| Status::internal("the rules cannot be read"))? else {
        return Ok(());
    };
    shared.fleet.refusals.note(&hello.node, why.clone(), shared.clock.now());

    // A node that trusts the fleet gets the rules from its seeds too, and would become ready. It obeys a
    // drain only after a welcome.
    let trusts_fleet = is_certified || hello.trusted_key.is_some() || hello.head.is_some();
    if trusts_fleet && hello.takes_drain_order {
        let key = trusted_key(shared.cluster.trust(), hello, is_certified);
        let welcome = Welcome { key, reconnect_spread: RECONNECT_SPREAD, ..welcome(shared) };
        send(out, follow_frames(&FromOrchestrator::Welcome(Box::new(welcome)))).await?;
        send(out, follow_frames(&FromOrchestrator::Drain(true))).await?;
        shared.fleet.refusals.note_drained(&hello.node, shared.clock.now());
    }
    // After FAILED_PRECONDITION, earlier releases would advise emptying their data directory.
    Err(Status::permission_denied(why))
}
