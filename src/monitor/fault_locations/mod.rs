//! Finds the *place* of a rule's bad requests: a path, target, node or other attribute that has
//! nearly all of them while its peers are fine.
//!
//! `contrast` implements the statistical test. Each node applies the test to the paths, targets and
//! replicas in its `samples`. The `locator` applies it to the counts of nodes and regions, and adds
//! the places that most nodes have reported.

mod contrast;
pub(crate) mod locator;
mod paths;
pub mod sampler;
pub mod samples;
mod slow_paths;
mod victims;

#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod tests;
