//! Which filter of which rule or site a step of a stage was made from, for explanations.

use super::active::Stage;
use super::filter_input::FilterInput;

/// The filter that a step was made from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterSource {
    /// The index of its rule or site in the arguments of `ActiveFilters::combined`: the rule, then
    /// the sites, then the further protection. It is 0 for the filters of a rule alone.
    pub level: usize,
    /// Its index in the `filters` of that rule or site.
    pub index: usize,
}

/// One step of a stage, as one request meets it.
pub struct SourcedStep<'s, T: ?Sized> {
    pub does: &'s T,
    pub source: FilterSource,
    /// Whether the request meets the `when` of the filter.
    pub applies: bool,
}

impl<T: ?Sized> Stage<T> {
    /// All steps in the order of `applying`, including those that do not apply.
    pub fn sourced<'s>(
        &'s self,
        input: &'s FilterInput,
    ) -> impl Iterator<Item = SourcedStep<'s, T>> {
        self.0.iter().map(|step| SourcedStep {
            does: &*step.does,
            source: step.source,
            applies: input.includes(step.when),
        })
    }
}
