//! The annotations and the ConfigMap of ingress-nginx as parts of a rule.
//!
//! Invariant: every key is translated, is listed in `untranslated` or `config_map`, or closes the
//! route. So does a value that cannot be parsed.

mod annotations;
mod settings;

mod access;
mod canary;
mod config_map;
mod external_auth;
mod proxying;
mod redirects;
mod untranslated;

pub(super) use annotations::Annotations;
pub(super) use canary::Canary;
pub(super) use config_map::ConfigMaps;
