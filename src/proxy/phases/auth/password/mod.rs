//! Checks passwords with bounded work, and never on a traffic thread.
//!
//! `checker` remembers results and hands the other checks to `pool`, whose threads take them from a
//! `fair_queue`. `equal_time` computes the hashes, so that all refusals of a list take equally long.

pub(super) mod checker;
mod equal_time;
mod fair_queue;
mod pool;
