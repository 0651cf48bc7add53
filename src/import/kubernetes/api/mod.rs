//! The objects of Kubernetes as types, with only the fields that are used or known to be harmless.
//!
//! A type is declared with `strict!` if an unknown field could be one that protects a route, or that
//! decides where it is exposed. `Checked` then reports such a field, and its reader must act on it.

/// Defines types that ignore unknown fields. An absent field gets its default value.
macro_rules! lenient {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $item
    )*};
}

/// Defines types that refuse unknown fields, so that `Checked` reports them.
macro_rules! strict {
    ($($item:item)*) => { lenient! { $(#[serde(deny_unknown_fields)] $item)* } };
}

pub mod checked;
pub mod object;

pub mod gateway;
pub mod ingress;
pub mod policy;
pub mod references;
pub mod route;
pub mod service;
pub mod status;
pub mod traefik;
