//! The integration tests, in one binary so that they link once.
//!
//! Each module below opens with what it proves. Real sockets use port 0; nothing here sleeps to
//! synchronise.

#![allow(unreachable_pub, reason = "modules of one test binary share freely")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod authentication;
mod bad_input;
mod certificates;
mod cli;
mod clusters;
mod conditions;
mod control_certificate;
mod control_ports;
mod control_targets;
mod dashboard;
mod documents;
mod explain;
mod fleet;
mod following;
mod groups;
mod habits;
mod harness;
mod health;
mod hedging;
mod identity;
mod incident;
mod joining;
mod key_rotation;
mod leaving;
mod library;
mod limited_tokens;
mod maintenance;
mod manual;
mod node_states;
mod observability;
mod outages;
mod parents;
mod peer_auth;
mod pools;
mod priors;
mod protected_writes;
mod proxy;
mod purges;
mod readiness;
mod refusals;
mod regex_memory;
mod relay_discovery;
mod relay_problems;
mod relays;
mod released;
mod revocation;
mod rights;
mod rollouts;
mod rule_changes;
mod secrets;
mod serve;
mod service_manager;
mod several_orchestrators;
mod shared_limits;
mod shares;
mod site_changes;
mod starting;
mod steering;
mod sync_prefix;
mod target;
mod tidy;
mod uploads;
mod verdicts;
mod wire;
