//! Runs plans against a model of a node, with the real target selection and the real store of paths.

mod examples;
mod further_targets;
mod node;
mod sequences;
