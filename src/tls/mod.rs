//! Certificates, keys and TLS configurations, below everything that uses them.

pub(crate) mod certified_key;
pub(crate) mod files;
pub(crate) mod on_demand;
pub(crate) mod pem;
mod short_wildcards;
pub(crate) mod store;
