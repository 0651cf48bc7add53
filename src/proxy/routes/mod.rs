//! The active rules as requests read them, the state from which the next routing table is built,
//! active health checks, and the sources that authentication reads.

pub(crate) mod active;
pub(crate) mod auth_sources;
pub(in crate::proxy) mod checks;
pub(in crate::proxy) mod former;
pub(in crate::proxy) mod health_report;
pub(in crate::proxy) mod policy;
pub(crate) mod prober;
pub(crate) mod protection;
pub(crate) mod readiness;
pub(crate) mod readiness_state;
pub(crate) mod relay_routes;
pub(in crate::proxy) mod relay_verdicts;
mod report_poller;
pub(in crate::proxy) mod service_watch;
pub(crate) mod sites;
pub(crate) mod source;
pub(in crate::proxy) mod steering;
pub(crate) mod table;
