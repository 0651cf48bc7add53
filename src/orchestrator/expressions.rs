//! Limits the memory that the path expressions of all rules together take at each node.
//!
//! The limit for a single rule is checked when the rule is parsed. Rules that are already in the
//! ledger count towards the total, but are never refused.

use bytes::Bytes;
use tradewind_matching::regex_sizes;
use tradewind_matching::regex_sizes::RegexSizes;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::document::{decode_rule_data, has_expressions};
use tradewind_rules::documents::rollout_proto::decode;

/// The memory that the path expressions of all rules take.
#[derive(Clone)]
pub(crate) struct ExpressionSizes(RegexSizes);

/// A rule whose expressions would exceed the limit for all rules.
#[derive(Clone, Debug)]
pub(crate) struct TooLarge {
    pub(crate) rule: RuleId,
    pub(crate) reason: String,
}

impl ExpressionSizes {
    pub(crate) fn of(ledger: &Ledger) -> ExpressionSizes {
        let mut sizes = RegexSizes::new(limits::REGEX_LEDGER_BYTES);
        for record in ledger.records() {
            sizes.set(&record.id, bytes_of(&record.body));
        }
        ExpressionSizes(sizes)
    }

    /// Returns the sizes after these changes. Fails if any change, applied in order, exceeds the
    /// limit.
    pub(crate) fn after(&self, intents: &[Intent]) -> Result<ExpressionSizes, TooLarge> {
        let mut next = self.clone();
        for Intent { id, body, .. } in intents {
            let bytes = bytes_of(body);
            let refused = |why: tradewind_matching::expression::RegexRefused| why.reason;
            let fits = next.0.check(id, bytes).map_err(refused);
            fits.map_err(|reason| TooLarge { rule: id.clone(), reason })?;
            next.0.set(id, bytes);
        }
        Ok(next)
    }

    /// Records the new size of a rule, without checking the limit.
    pub(crate) fn set(&mut self, id: &RuleId, body: &Body) {
        self.0.set(id, bytes_of(body));
    }
}

/// Returns the memory that a rule's expressions take, or 0 for a rule that nodes reject. During a
/// rollout, this is the larger of the two versions, because each node has only one.
fn bytes_of(body: &Body) -> usize {
    let Some(data) = body.data().filter(|data| has_expressions(data)) else { return 0 };
    let next = decode(data).ok().flatten().map(|staged| staged.rollout.next);
    let bytes = |data: &Bytes| regex_sizes::of_rule(&decode_rule_data(data).ok()?).ok();
    [Some(data), next.as_ref()].into_iter().flatten().filter_map(bytes).max().unwrap_or_default()
}
