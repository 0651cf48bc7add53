//! The integration tests, in one binary so that they link once.
//!
//! Each module below opens with what it proves. Real sockets use port 0; nothing here sleeps to
//! synchronise.

#![allow(unreachable_pub, reason = "modules of one test binary share freely")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod commands;
mod fleet;
mod harness;
mod manual;
mod operation;
mod target;
mod tidy;
mod traffic;
mod upgrade;
mod wire;
