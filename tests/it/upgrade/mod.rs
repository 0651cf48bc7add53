//! This build works beside the previous release, 0.7.0, during a rolling upgrade and on the way back.
//!
//! That release takes a missing field or header to mean that the sender lacks a feature, and then
//! silently does without the feature. These tests therefore check what the binary really sends,
//! including the values that are constant and that this build never reads.
//!
//! The messages in `tests/data/upgrade/` are those of commit `252f2f4c`. `capture.py` in that folder
//! recorded them between its node and its orchestrator on loopback, and describes the scenario.
//! `tests/system/netns/upgrade.py` runs both releases together under load.

mod hot_restart;
mod node;
mod orchestrator;
mod relays;
mod stored;
