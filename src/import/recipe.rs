//! What is kept of a rule's draft, so that a change of endpoints needs no new translation.

use serde_json::Value;

use super::draft::Draft;
use super::weights::Set;

/// A draft without the endpoints of its services.
#[derive(Debug)]
pub(super) struct Recipe(Box<Draft>);

impl Recipe {
    /// None if no target of the draft is an endpoint.
    pub(super) fn of(mut draft: Draft) -> Option<Recipe> {
        if draft.sets.iter().all(|set| set.origin.is_none()) {
            return None;
        }
        for set in draft.sets.iter_mut().filter(|set| set.origin.is_some()) {
            (set.targets, set.leaving) = Default::default();
        }
        draft.data.entry("targets").and_modify(|targets| *targets = Value::Null);
        Some(Recipe(Box::new(draft)))
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &(String, String)> {
        self.0.sets.iter().filter_map(|set| Some(&set.origin.as_ref()?.service))
    }

    /// The draft, with the endpoints that `fill` gives to each set.
    pub(super) fn draft(&self, fill: impl FnMut(&mut Set)) -> Draft {
        let mut draft = Draft::clone(&self.0);
        draft.sets.iter_mut().for_each(fill);
        draft
    }
}
