//! Builds the request head for a target, and the response for the client.

pub(crate) mod outgoing_head;
pub(crate) mod response;
pub(super) mod returned_urls;
