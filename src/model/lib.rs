//! The lowest layer: types and their algebra.
//!
//! No IO, no clock, no randomness, no serialisation framework: values in, values out.

#![warn(missing_docs)]

pub mod balance;
pub mod cache_traffic;
pub mod certificate;
pub mod commit_note;
pub mod condition;
pub mod given;
pub mod hedge;
pub mod ids;
pub mod limits;
pub mod login;
pub mod marks;
pub mod moment;
pub mod network;
pub mod pool;
pub mod readiness;
pub mod rule;
pub mod target;
pub mod target_trust;
pub mod template;

pub mod fingerprint;
pub mod head;
pub mod key;
pub mod record;
pub mod record_kind;
pub mod trust;

pub mod delta;
pub mod ledger;
pub mod overrides;
pub mod rule_set;

pub mod clients;
pub mod digest;
pub mod exchange;
pub mod expiry;
pub mod follow;
pub mod group;
pub mod latencies;
pub mod latency;
pub mod outcome;
pub mod outcome_counts;
pub mod peer;
pub mod purge;
pub mod purge_batch;
pub mod rate_limit;
pub mod refusal;
pub mod relay_problem;
pub mod release;
pub mod responses;
pub mod rollout;
pub mod span;
pub mod sync_source;
pub mod traffic;
pub mod writer;

pub mod acme;
pub mod outline;
pub mod relay;
pub mod report_details;
pub mod required_purges;

pub mod file_text;
pub mod hex;
pub mod invisible;
pub mod lock;
pub mod plural;
pub mod words;

#[doc(hidden)]
pub mod samples;

mod former_names;
