//! Limits the memory that the expressions of all rules together take at each node, and their Unicode
//! classes, which take time whenever a node starts.
//!
//! The limit for a single rule is checked when the rule is parsed. Rules that are already in the
//! ledger count towards the total, but are never refused.

use tradewind_matching::regex_sizes;
use tradewind_matching::regex_sizes::RegexSizes;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_rules::documents::document::{decode_rule_data, has_expressions};
use tradewind_rules::documents::rollout_proto::decode;

/// The memory and the Unicode classes of the expressions of all rules.
#[derive(Clone)]
pub(crate) struct ExpressionSizes {
    bytes: RegexSizes,
    classes: RegexSizes,
}

/// A rule whose expressions would exceed the limit for all rules.
#[derive(Clone, Debug)]
pub(crate) struct TooLarge {
    pub(crate) rule: RuleId,
    pub(crate) reason: String,
}

impl ExpressionSizes {
    pub(crate) fn of(ledger: &Ledger) -> ExpressionSizes {
        let mut sizes = ExpressionSizes {
            bytes: RegexSizes::new(limits::REGEX_LEDGER_BYTES),
            classes: RegexSizes::new(limits::REGEX_LEDGER_CLASSES),
        };
        for record in ledger.records() {
            sizes.set(&record.id, &record.body);
        }
        sizes
    }

    /// Returns the sizes after a write. Fails if any change, applied in order, exceeds a limit.
    pub(crate) fn after(&self, write: &Write) -> Result<ExpressionSizes, TooLarge> {
        let mut next = self.clone();
        for Intent { id, body, .. } in &write.intents {
            let size = RuleSize::of(body);
            let refused = |reason| TooLarge { rule: id.clone(), reason };
            next.bytes.check(id, size.bytes).map_err(|why| refused(why.reason))?;
            if !write.is_restoring
                && let Some(all) = next.classes.excessive_total(id, size.classes)
            {
                return Err(refused(format!(
                    "the regular expressions of all rules would contain {all} Unicode classes, \
                     which exceeds the limit of {}; use ASCII classes where possible",
                    limits::REGEX_LEDGER_CLASSES
                )));
            }
            next.record(id, size);
        }
        Ok(next)
    }

    /// Records the new size of a rule, without checking the limits.
    pub(crate) fn set(&mut self, id: &RuleId, body: &Body) {
        self.record(id, RuleSize::of(body));
    }

    fn record(&mut self, id: &RuleId, size: RuleSize) {
        self.bytes.set(id, size.bytes);
        self.classes.set(id, size.classes);
    }
}

#[derive(Clone, Copy, Default)]
struct RuleSize {
    bytes: usize,
    classes: usize,
}

impl RuleSize {
    /// Measures the expressions of a rule. A rule that nodes reject has size 0. During a rollout,
    /// the larger version applies, because each node has only one.
    fn of(body: &Body) -> RuleSize {
        let mut size = RuleSize::default();
        let Some(data) = body.data().filter(|data| has_expressions(data)) else { return size };

        let next = decode(data).ok().flatten().map(|staged| staged.rollout.next);
        for data in [Some(data), next.as_ref()].into_iter().flatten() {
            let Ok(rule) = decode_rule_data(data) else { continue };
            let Ok(bytes) = regex_sizes::of_rule(&rule) else { continue };
            size.bytes = size.bytes.max(bytes);
            size.classes = size.classes.max(regex_sizes::unicode_classes(&rule));
        }
        size
    }
}

#[cfg(test)]
mod tests {
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    fn write_of(id: &str, regex: &str) -> Write {
        let data = format!("{{ match: {{ any: [{{ hostRegex: '{regex}' }}] }}, respond: {{}} }}");
        let rule =
            rules_from_yaml_or_json(&format!("{{ id: {id}, data: {data} }}")).unwrap().remove(0);
        let intent =
            Intent { id: rule.id, body: Body::Live(rule.data), expected: None, version: None };
        Write { intents: vec![intent], ..Write::default() }
    }

    #[test]
    fn full_ledger_refuses_only_new_unicode_classes() {
        let empty = ExpressionSizes {
            bytes: RegexSizes::new(limits::REGEX_LEDGER_BYTES),
            classes: RegexSizes::new(20),
        };
        let full = empty.after(&write_of("a", r"\pL\pN")).unwrap();
        let further = write_of("b", r"\pL");

        let refused = full.after(&further).err().unwrap();
        let beyond = full.after(&Write { is_restoring: true, ..further.clone() }).unwrap();

        assert!(refused.reason.contains("would contain 30 Unicode classes"), "{refused:?}");
        assert!(beyond.after(&further).is_ok());
        assert!(beyond.after(&write_of("c", r"\w+")).is_ok());
    }
}
