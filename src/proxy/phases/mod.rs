//! The phases of a request, a file or folder for each. `pipeline` has their order.

pub(crate) mod acme;
pub(super) mod admission;
pub(super) mod alt_svc;
pub(crate) mod auth;
pub(crate) mod explain;
pub(super) mod keep_alive;
pub(crate) mod rate_limit;
pub(super) mod redirect;
pub(super) mod relayed;
pub(super) mod route;
pub(super) mod url_template;
