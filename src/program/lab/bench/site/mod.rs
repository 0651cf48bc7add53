//! `--work site`: browsers load the pages of a shop over TLS and HTTP/2. The proxy compresses text,
//! adds security headers, applies a rate limit and writes its access log to a file.
//!
//! A proxy that leaves out part of this work is fast and wrong, so each one is checked.

pub(super) mod browsers;
pub(super) mod content;

mod checks;
