//! What an orchestrator knows about its nodes, and the form in which it reports a problem.

pub mod followers;
pub(crate) mod next_step;
pub mod node_problems;
pub mod node_state;
pub mod problem;
pub mod problem_kind;
pub mod propagation;
