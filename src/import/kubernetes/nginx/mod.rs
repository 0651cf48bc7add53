//! The annotations and the ConfigMap of ingress-nginx as parts of a rule.
//!
//! Invariant: every key that ingress-nginx knows is translated, or is listed in `untranslated` or
//! `config_map`. Any other key had no effect in ingress-nginx either. A value that cannot be parsed
//! closes the route.

mod annotations;
mod settings;

mod access;
mod backend_protocol;
mod canary;
mod client_certificates;
mod config_map;
mod config_map_search;
mod default_headers;
mod external_auth;
mod mirror;
mod proxying;
mod redirects;
pub(super) mod tcp_services;
mod untranslated;

pub(super) use annotations::{Annotations, secret_references};
pub(super) use canary::Canary;
pub(super) use client_certificates::check_clients;
pub(super) use config_map_search::ConfigMaps;
pub use config_map_search::is_of_controller;
pub use default_headers::hsts_of_rule;
