//! Indexes over the ledger's rules, such as for certificates, maintenance, protection and rollouts.
//! They are updated from the changes of each commit.

mod admitted_certificates;
pub(super) mod balance;
pub(super) mod cached_hosts;
pub(super) mod certificate_records;
pub(super) mod delegations;
pub(super) mod facts;
pub(super) mod formats;
pub(super) mod joining;
pub(super) mod ledger_index;
pub(super) mod maintenance;
pub(super) mod never_matching;
pub(super) mod passthrough;
pub(super) mod pools;
pub(super) mod ports;
pub(super) mod protection;
pub(super) mod readiness;
pub(super) mod rollout_settings;
pub(super) mod search;
pub(super) mod side_effects;
pub(super) mod sites;
pub(super) mod staged_rules;
pub(super) mod targets;
pub(super) mod unsafe_rules;
