//! Request and response bodies, and their copies for retries and mirrors.

pub(crate) mod body;
pub(crate) mod body_copy;
pub(crate) mod client_body;
pub(crate) mod read_ahead;
pub(crate) mod replay;
pub(crate) mod unused_body;
