//! Which target of its rule a request goes to.

mod attempt;
mod choose;
pub(crate) mod estimate;
pub(crate) mod state;

pub mod budget;
pub mod distance_hints;
pub mod explain;
pub mod handicap;
pub mod hedge;
pub mod sticky;

#[cfg(test)]
mod tests;

pub use self::attempt::{Attempt, remaining_work};
pub use self::choose::{hash, levels, pick, sets};
pub use self::estimate::{Cost, TTL};
pub use self::state::cell::{Standing, TargetCell};
pub use self::state::ejection::Witness;
pub use self::state::prior;
pub use self::state::readings::Readings;
pub use self::state::rule_cells::RuleCells;
pub use self::state::selector::{Selector, SetNumber};
