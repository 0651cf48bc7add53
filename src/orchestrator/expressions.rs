//! The memory that the path expressions of all rules take at each node, as far as the orchestrator
//! lets it grow.
//!
//! Each rule has a limit of its own when it is read; this one is for all of them together. What is
//! in the ledger already counts and is never refused.

use bytes::Bytes;
use tradewind_engine::commits::write::Intent;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_routing::matching::regex_sizes;
use tradewind_routing::matching::regex_sizes::RegexSizes;
use tradewind_rules::wire::document::{decode_rule_data, has_expressions};
use tradewind_rules::wire::rollout_proto::decode;

/// The memory that the path expressions of all rules take.
#[derive(Clone)]
pub(crate) struct Expressions(RegexSizes);

/// Why a rule does not fit.
#[derive(Clone, Debug)]
pub(crate) struct TooLarge {
    pub(crate) rule: RuleId,
    pub(crate) reason: String,
}

impl Expressions {
    /// Of the rules in a ledger.
    pub(crate) fn of(ledger: &Ledger) -> Expressions {
        let mut sizes = RegexSizes::new(limits::REGEX_LEDGER_BYTES);
        for record in ledger.records() {
            sizes.set(&record.id, bytes_of(&record.body));
        }
        Expressions(sizes)
    }

    /// The expressions after these changes, if they fit one after another.
    pub(crate) fn after(&self, intents: &[Intent]) -> Result<Expressions, TooLarge> {
        let mut next = self.clone();
        for Intent { id, body, .. } in intents {
            let bytes = bytes_of(body);
            let refused = |why: tradewind_routing::matching::expression::RegexRefused| why.reason;
            let fits = next.0.check(id, bytes).map_err(refused);
            fits.map_err(|reason| TooLarge { rule: id.clone(), reason })?;
            next.0.set(id, bytes);
        }
        Ok(next)
    }

    /// Takes in what a rule says now.
    pub(crate) fn set(&mut self, id: &RuleId, body: &Body) {
        self.0.set(id, bytes_of(body));
    }
}

/// Nothing for a rule that nodes reject. In a rollout, each node has one of two versions.
fn bytes_of(body: &Body) -> usize {
    let Some(data) = body.data().filter(|data| has_expressions(data)) else { return 0 };
    let next = decode(data).ok().flatten().map(|staged| staged.rollout.next);
    let bytes = |data: &Bytes| regex_sizes::of_rule(&decode_rule_data(data).ok()?).ok();
    [Some(data), next.as_ref()].into_iter().flatten().filter_map(bytes).max().unwrap_or_default()
}
