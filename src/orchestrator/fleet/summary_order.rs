//! Counts each traffic summary once, whether it comes over the node's stream or through its neighbours.

use std::collections::BTreeMap;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::report_details::SignedSummary;

/// The maximum age of a summary that a neighbour passes on. A restarted orchestrator does not know
/// which summaries it has counted, so only this limit stops replays. It must exceed the clock skew.
const MAX_AGE_MS: u64 = 300_000;

#[derive(Default)]
pub(super) struct SummaryOrder(BTreeMap<NodeId, Latest>);

/// When a node made its latest streamed summary, and its latest summary that a neighbour passed on.
#[derive(Default)]
struct Latest {
    streamed: u64,
    passed_on: u64,
}

impl SummaryOrder {
    /// Whether a summary from the node's stream is new. After a stall, a stream delivers summaries
    /// that neighbours have already passed on.
    pub(super) fn admits_streamed(&mut self, node: &NodeId, made: WallTime) -> bool {
        let latest = self.0.entry(node.clone()).or_default();
        // Forget the passed-on summary once the stream has overtaken it. Also forget it if the
        // stream's times do not advance, which means that the node's clock was set back.
        if made.0 <= latest.streamed || made.0 > latest.passed_on {
            latest.passed_on = 0;
        }
        latest.streamed = made.0;
        latest.passed_on == 0
    }

    pub(super) fn admits_passed_on(
        &mut self,
        node: &NodeId,
        key: &PublicKey,
        summary: &SignedSummary,
        now: WallTime,
    ) -> bool {
        let latest = self.0.entry(node.clone()).or_default();
        let made = summary.made.0;
        let is_admitted = made > latest.streamed.max(latest.passed_on)
            && made.abs_diff(now.0) < MAX_AGE_MS
            && summary.is_of(node, key);

        if is_admitted {
            latest.passed_on = made;
        }
        is_admitted
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::ledger::key::PrivateKey;

    use super::*;

    #[test]
    fn rejects_replayed_or_forged_traffic_summaries() {
        let (mut order, node) = (SummaryOrder::default(), NodeId::parse("sin1").unwrap());
        let [own, other] = [1, 2].map(|seed| PrivateKey::from_seed([seed; 32]));
        let signed = |made, key| SignedSummary::new(&node, WallTime(made), "good".into(), key);

        assert!(order.admits_streamed(&node, WallTime(1)));
        for (summary, is_admitted) in [
            (signed(1, &own), false),
            (signed(3, &other), false),
            (SignedSummary { encoded: "bad".into(), ..signed(3, &own) }, false),
            (SignedSummary { made: WallTime(4), ..signed(3, &own) }, false),
            (signed(MAX_AGE_MS, &own), false),
            (signed(3, &own), true),
            (signed(3, &own), false),
        ] {
            assert_eq!(
                order.admits_passed_on(&node, &own.public(), &summary, WallTime(0)),
                is_admitted,
                "{summary:?}"
            );
        }

        assert!(!order.admits_streamed(&node, WallTime(2)), "older than the forwarded summary");
        assert!(!order.admits_streamed(&node, WallTime(3)), "already forwarded");
        assert!(order.admits_streamed(&node, WallTime(4)), "newer than the forwarded summary");
        assert!(order.admits_streamed(&node, WallTime(1)), "the node's clock was set back");
    }
}
