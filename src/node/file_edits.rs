//! Finds the edits of the rules file that have no effect, because an override or the ledger hides
//! their rule. `rules_file` writes them as overrides, or warns about them.
//!
//! The digests of the file's rules are stored, so that an edit is also found if it was made while
//! the node was stopped. A hidden edit leaves the old digest in place until it is resolved.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::rule_set::{Effective, Origin, RuleSet};
use tradewind_model::rule::outline::RuleChange;
use tradewind_platform::storage::deferred;
use tradewind_replication::effects::{Expected, OverrideWrite};
use tradewind_replication::protection::loss::{FilterComparison, lost_protection};
use tradewind_rules::documents::version::RuleVersion;

/// The rules that the file had, and the edits that are hidden.
pub(crate) struct FileEdits {
    path: PathBuf,
    /// `None` if no file has been loaded with this data directory, so that no edit can be found.
    known: Option<BTreeMap<String, KnownRule>>,
    hidden: BTreeMap<RuleId, HiddenEdit>,
}

/// The last version of a rule in the file that needs no further action.
#[derive(Serialize, Deserialize)]
struct KnownRule {
    digest: String,
    /// The version of the override with which this edit took effect.
    #[serde(default, rename = "override", skip_serializing_if = "Option::is_none")]
    as_override: Option<u64>,
}

struct HiddenEdit {
    body: Body,
    /// The version that hid the rule when the edit was found. Any other version is a later edit.
    hidden_by: Version,
}

impl FileEdits {
    /// Reads the stored digests. A corrupt file is treated like a missing one.
    pub(crate) fn read(data: &Path) -> FileEdits {
        let path = data.join("rules-file.json");
        let known = deferred::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
        FileEdits { path, known, hidden: BTreeMap::new() }
    }

    /// Compares newly loaded `rules` with the known ones, and records the edits that `set` hides.
    pub(crate) fn compare(&mut self, rules: &BTreeMap<RuleId, Bytes>, set: &RuleSet) {
        self.resolve(set);
        self.hidden.clear();
        let is_first = self.known.is_none();
        let known = self.known.get_or_insert_default();

        // Find the added and changed rules.
        for (id, data) in rules {
            let digest = digest(data);
            if known.get(id.as_str()).is_some_and(|rule| rule.digest == digest) {
                continue;
            }

            let body = Body::Live(data.clone());
            match hiding(set, id) {
                Some(active) if !is_first && active.body != body => {
                    self.hidden.insert(id.clone(), HiddenEdit { body, hidden_by: active.version });
                }
                _ => {
                    known.insert(id.to_string(), KnownRule { digest, as_override: None });
                }
            }
        }

        // Forget the removed rules. Removing a rule deletes only an override that came from the
        // file, so that an operator can apply a rule and then remove it from the file.
        known.retain(|id, rule| {
            let Some(id) = RuleId::parse(id) else { return false };
            if rules.contains_key(&id) {
                return true;
            }

            let Some(active) = hiding(set, &id).filter(|active| rule.is_source_of(active)) else {
                return false;
            };
            self.hidden.insert(id, HiddenEdit { body: Body::Retired, hidden_by: active.version });
            true
        });

        self.store();
    }

    /// Forgets the hidden edits that have taken effect, or that a later write has replaced.
    pub(crate) fn resolve(&mut self, set: &RuleSet) {
        let Some(known) = &mut self.known else { return };
        let count = self.hidden.len();

        self.hidden.retain(|id, edit| {
            let active = hiding(set, id);
            let is_applied = |active: &Effective| active.body == edit.body;
            if active.as_ref().is_some_and(|it| it.version == edit.hidden_by && !is_applied(it)) {
                return true;
            }

            let as_override = active.filter(is_applied).map(|active| active.version.get());
            match edit.body.data() {
                Some(data) => {
                    known.insert(id.to_string(), KnownRule { digest: digest(data), as_override })
                }
                None => known.remove(id.as_str()),
            };
            false
        });

        if self.hidden.len() != count {
            self.store();
        }
    }

    pub(crate) fn has_hidden(&self) -> bool {
        !self.hidden.is_empty()
    }

    /// The rules whose edits have no effect.
    pub(crate) fn hidden(&self) -> Vec<RuleId> {
        self.hidden.keys().cloned().collect()
    }

    /// Returns the writes that make the hidden edits take effect. They fail if another write comes
    /// first. An edit stays hidden if it would remove protection that did not come from the file.
    pub(crate) fn writes(&self, set: &RuleSet) -> Vec<OverrideWrite> {
        let write = |(id, edit): (&RuleId, &HiddenEdit)| {
            let author = set.overrides.of(id).map(|held| held.node.clone());
            OverrideWrite {
                id: id.clone(),
                body: edit.body.clone(),
                version: None,
                expected: Expected::Version(edit.hidden_by, author),
                requires: Vec::new(),
            }
        };
        let is_safe = |(id, edit): &(&RuleId, &HiddenEdit)| !self.opens_rule(id, edit, set);
        self.hidden.iter().filter(is_safe).map(write).collect()
    }

    /// Whether an edit lacks protection that was applied since, which its author may not know of.
    fn opens_rule(&self, id: &RuleId, edit: &HiddenEdit, set: &RuleSet) -> bool {
        let Some(active) = hiding(set, id) else { return false };
        let known = self.known.as_ref().and_then(|known| known.get(id.as_str()));
        if known.is_some_and(|rule| rule.has_content_of(&active)) {
            return false;
        }

        let outline = |body: &Body| RuleVersion::newest(body.data()?).outline();
        let change = RuleChange {
            id: id.clone(),
            before: outline(&active.body),
            after: outline(&edit.body),
        };
        !lost_protection(&[change], std::iter::empty(), FilterComparison::Kinds).is_empty()
    }

    fn store(&self) {
        let text = serde_json::to_vec(&self.known).expect("the keys of the map are strings");
        deferred::write(&self.path, &text);
    }
}

impl KnownRule {
    /// Whether `active` is the override that the node wrote for this edit.
    fn is_source_of(&self, active: &Effective) -> bool {
        active.origin != Origin::Ledger
            && self.as_override == Some(active.version.get())
            && self.has_content_of(active)
    }

    fn has_content_of(&self, active: &Effective) -> bool {
        active.body.data().is_some_and(|data| digest(data) == self.digest)
    }
}

/// Returns the version of a rule that takes precedence over the rules file, if there is one.
fn hiding(set: &RuleSet, id: &RuleId) -> Option<Effective> {
    set.effective(id).filter(|active| active.origin != Origin::File)
}

fn digest(data: &[u8]) -> String {
    blake3::hash(data).to_hex()[..DIGEST_DIGITS].to_owned()
}

/// The length of a digest in hexadecimal digits, which are 128 bits.
const DIGEST_DIGITS: usize = 32;

#[cfg(test)]
#[path = "tests/file_edits.rs"]
mod tests;
