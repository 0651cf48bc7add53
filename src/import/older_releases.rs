//! What `sync` writes in place of sticky cookies, priorities and regions while a fleet has nodes or
//! an orchestrator of an earlier release.
//!
//! An older node would reject a rule with these fields and keep its previous endpoints. The
//! orchestrator refuses some of these rules, which fails the whole commit.

use serde_json::json;
use tradewind_rules::wire::document::ParsedRule;

use super::draft::Draft;
use super::missing::Note;

const WHY: &str = "some nodes or an orchestrator are running an older release";
const INSTEAD: &str = "upgrade the fleet, or run `tradewind forget` for nodes that no longer exist";
/// The factor by which a primary target's weight is multiplied where priorities are not available.
/// The standby then gets about one request in a million.
const PRIMARY_WEIGHT: u64 = 999_999;

/// A rule without the fields that earlier releases lack.
#[derive(Debug)]
pub struct Substitute {
    pub rule: ParsedRule,
    /// How the substitute differs from the original rule.
    pub notes: Vec<Note>,
}

/// Builds the substitute for a valid draft. Returns `None` if earlier releases accept the draft as
/// it is.
pub(super) fn substitute(draft: &Draft, id: &str) -> Option<Substitute> {
    let has_regions = draft.data.get("balance").is_some_and(|it| !it["regions"].is_null());
    let has_standby = draft.sets.iter().any(|set| set.priority > 0);
    if !draft.has_targets() || !(has_regions || has_standby || draft.is_sticky()) {
        return None;
    }

    let mut older = draft.clone();
    let mut notes = Vec::new();

    // Drop the restriction to regions.
    if has_regions {
        older.remove_in("balance", "regions");
        notes.extend(draft.regions.note(WHY, INSTEAD));
    }

    // Imitate failover with weights.
    if has_standby {
        for set in &mut older.sets {
            if set.priority == 0 {
                set.weight = set.weight.saturating_mul(PRIMARY_WEIGHT);
            }
            set.priority = 0;
        }
        if older.sets.iter().all(|set| set.targets.len() == 1) {
            older.set_in("balance", "policy", json!("first"));
        }

        let what = format!(
            "failover: the fallback receives a minimal share of requests (one per million) because \
             {WHY}"
        );
        notes.push(Note::new(what, INSTEAD));
    }

    // Replace the sticky cookie by a hash of the client's address.
    if draft.is_sticky() {
        older.set("balance", json!({ "policy": "hash", "hash": { "clientIp": true } }));
        let what = format!("sticky cookie: using client address affinity instead because {WHY}");
        notes.push(Note::new(what, INSTEAD));
    }

    older.write_targets();
    older.notes.extend(notes.iter().cloned());
    Some(Substitute { rule: older.check(id).ok()?, notes })
}
