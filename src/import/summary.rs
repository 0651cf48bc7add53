//! Counts the routes of an import by outcome.

use std::collections::BTreeMap;
use std::fmt;

use tradewind_model::text::plural::plural;

use super::missing::Note;

/// How many routes were translated completely, translated with changes, or closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub(crate) whole: usize,
    pub(crate) changed: usize,
    pub(crate) closed: usize,
    /// The number of untranslated settings that belong to no single route.
    pub(crate) other_settings: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RouteOutcome {
    Whole,
    Changed,
    Closed,
}

impl Summary {
    /// Classifies each route by its notes. Both `routes` and `notes` identify a route by its
    /// source.
    pub(super) fn of<'a>(
        routes: impl Iterator<Item = &'a str>,
        notes: impl Iterator<Item = (&'a str, &'a Note)>,
    ) -> Summary {
        let mut outcomes: BTreeMap<&str, RouteOutcome> =
            routes.map(|it| (it, RouteOutcome::Whole)).collect();
        let mut other_settings = 0;
        for (location, note) in notes.filter(|(_, note)| !note.is_advice) {
            let outcome = if note.closes { RouteOutcome::Closed } else { RouteOutcome::Changed };
            match outcomes.get_mut(location) {
                Some(known) => *known = outcome.max(*known),
                None => other_settings += 1,
            }
        }

        let count = |wanted| outcomes.values().filter(|outcome| **outcome == wanted).count();
        let [whole, changed, closed] =
            [RouteOutcome::Whole, RouteOutcome::Changed, RouteOutcome::Closed].map(count);
        Summary { whole, changed, closed, other_settings }
    }

    /// Whether the input was translated completely.
    pub fn is_whole(&self) -> bool {
        self.changed + self.closed + self.other_settings == 0
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { whole, changed, closed, other_settings } = *self;
        let routes = plural(whole + changed + closed, "route");
        write!(f, "{routes}: {whole} whole, {changed} changed, {closed} closed")?;
        if other_settings > 0 {
            write!(f, "; {} not taken over", plural(other_settings, "other setting"))?;
        }
        Ok(())
    }
}
