//! Traces each step of a stage back to its filter in a rule or site, for `explain`.

use super::active::FilterStage;
use super::filter_input::FilterInput;

/// The position of a filter in a rule or site. It traces a compiled step back to its filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterSource {
    /// The index of the filter's rule or site in the arguments of `ActiveFilters::combined`:
    /// `rule`, then `sites`, then `protecting`. It is 0 for filters that were not combined.
    pub level: usize,
    /// The filter's index in the `filters` of its rule or site.
    pub index: usize,
}

/// A step of a stage, with its source and whether it applies to a given request.
pub struct SourcedStep<'s, T: ?Sized> {
    pub does: &'s T,
    pub source: FilterSource,
    /// Whether the request meets the `when` of the filter.
    pub applies: bool,
}

impl<T: ?Sized> FilterStage<T> {
    /// Returns all steps of the stage in the order in which they run, including those that do not
    /// apply to this request.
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
