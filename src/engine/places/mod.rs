//! Finds the place of a rule's bad requests: a value that has nearly all of them while its peers are fine.
//!
//! `contrast` is that test. Each node applies it to the paths, targets and replicas in its `samples`. The
//! `locator` applies it to the counts of nodes and regions, and adds what most nodes have found.

mod contrast;
pub(crate) mod locator;
mod paths;
pub mod sampler;
pub mod samples;

#[cfg(test)]
mod tests;
