//! The phases of a request, with one file or folder for each. `pipeline` defines their order.

pub(super) mod access;
pub mod acme;
pub(super) mod admission;
pub(super) mod affinity;
pub(super) mod alt_svc;
pub mod auth;
pub(super) mod compress;
pub(super) mod edit_response;
pub(super) mod error_page;
pub mod explain;
pub(super) mod keep_alive;
pub(super) mod local;
pub(super) mod mirror;
pub(super) mod observe;
pub(super) mod passthrough;
pub(super) mod preconditions;
pub(super) mod purge;
pub mod rate_limit;
pub(super) mod ready;
pub(super) mod redirect;
pub(super) mod refusal;
pub(super) mod relayed;
pub(super) mod rewrite;
mod rewrite_protection;
pub(super) mod route;
pub(super) mod sticky;
mod url_template;
