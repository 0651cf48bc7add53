//! What filters know of a request besides its head.

use tradewind_routing::matching::captures::Captured;

/// What filters know of a request besides its head, from when its rule was chosen.
#[derive(Clone, Debug, Default)]
pub struct FilterInput {
    /// Which conditional filters apply, by their numbers; none where the rule has none.
    pub(super) applying: Option<Box<[bool]>>,
    /// What the conditions of the rule and of its filters have captured, where templates use that.
    pub(super) captured: Option<Box<Captured>>,
}

impl FilterInput {
    /// For a rule whose filters have no conditions.
    pub fn of_captured(captured: Option<Captured>) -> FilterInput {
        FilterInput { applying: None, captured: captured.map(Box::new) }
    }

    pub(super) fn includes(&self, when: Option<usize>) -> bool {
        when.is_none_or(|number| self.applying.as_ref().is_some_and(|applying| applying[number]))
    }

    /// A captured part; empty where there is none.
    pub fn captured(&self, name: &str) -> &str {
        self.captured.as_ref().map_or("", |captured| captured.get(name))
    }
}
