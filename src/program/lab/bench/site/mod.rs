//! `--work site`: browsers load the pages of a shop over TLS and HTTP/2. The proxy compresses text,
//! adds security headers, applies a rate limit and writes its access log to a file.
//!
//! Each proxy's work is checked, because skipping a part of it would make the proxy look faster.

pub(super) mod browsers;
pub(super) mod content;

mod checks;
