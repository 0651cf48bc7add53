//! The results of matching a request, which its filters need at later stages.

use tradewind_matching::captures::Captured;

/// Records which filters apply to a request and which groups were captured. It is computed when the
/// rule is chosen.
#[derive(Clone, Debug, Default)]
pub struct FilterInput {
    /// Whether each of `ActiveFilters::conditions` holds, or `None` if there are no conditions.
    pub(super) applying: Option<Box<[bool]>>,
    /// The groups that the conditions of the rule and its filters captured, if templates use them.
    pub(super) captured: Option<Box<Captured>>,
}

impl FilterInput {
    /// Creates the input for a rule whose filters have no conditions.
    pub fn of_captured(captured: Option<Captured>) -> FilterInput {
        FilterInput { applying: None, captured: captured.map(Box::new) }
    }

    pub(super) fn includes(&self, when: Option<usize>) -> bool {
        when.is_none_or(|number| self.applying.as_ref().is_some_and(|applying| applying[number]))
    }

    /// The value of a captured group, or an empty string if it was not captured.
    pub fn captured(&self, name: &str) -> &str {
        self.captured.as_ref().map_or("", |captured| captured.get(name))
    }
}
