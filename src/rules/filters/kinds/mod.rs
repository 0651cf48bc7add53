//! The kinds of filters, each in its own file, and the helpers that they share.

pub mod abort;
pub(super) mod access;
pub mod access_log;
pub(super) mod basic_auth;
pub(super) mod cache;
pub mod client_certificate;
pub mod client_headers;
pub(super) mod compression;
pub(super) mod cors;
mod dispatch;
pub(super) mod errors;
pub(super) mod forward_auth;
pub mod group_headers;
pub(super) mod jwt;
pub mod mirror;
pub mod passthrough;
pub(super) mod rate_limit;
pub(super) mod redirect;
pub(crate) mod replay;
pub(super) mod request_headers;
pub(super) mod response_headers;
pub mod rewrite;
pub mod target_tls;
pub mod tcp;
mod tenant;

pub(crate) mod authorities;
pub(super) mod header_edits;
pub mod passwords;
mod url_templates;

use super::FilterKind;

/// Every kind of filter, in the order in which requests pass them.
pub static KINDS: &[FilterKind] = &[
    access::KIND,
    redirect::KIND,
    cors::KIND,
    rate_limit::KIND,
    client_certificate::KIND,
    basic_auth::KIND,
    forward_auth::KIND,
    jwt::KIND,
    tenant::KIND,
    dispatch::KIND,
    replay::KIND,
    rewrite::KIND,
    abort::KIND,
    client_headers::KIND,
    request_headers::KIND,
    group_headers::KIND,
    mirror::KIND,
    cache::KIND,
    target_tls::KIND,
    passthrough::KIND,
    tcp::KIND,
    response_headers::KIND,
    errors::KIND,
    compression::KIND,
    access_log::KIND,
];
