//! Pools: which rules add to each one, which rules use it, and the targets that result.

mod join;
mod members;
mod users;

pub use members::Pools;
pub use users::PoolUsers;
