//! Passes heads of requests and responses through the filters of a rule, at one stage.

use http::header::HeaderMap;
use http::request;

use crate::filters::{EditHead, FilterInput, ReceivedRequest, Stage};
use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::forwarded;

/// Lets the filters of a stage edit a head: that of this request for a target, or of the response to
/// it.
pub(crate) fn edit(
    stage: &Stage<dyn EditHead>,
    input: &FilterInput,
    head: &mut HeaderMap,
    parts: &request::Parts,
    client: &Client,
) {
    if stage.is_empty() {
        return;
    }
    let request = received(parts, client, input);
    stage.applying(input).for_each(|filter| filter.edit(head, &request));
}

/// A request of this client as filters see it.
pub(crate) fn received<'r>(
    parts: &'r request::Parts,
    client: &'r Client,
    input: &'r FilterInput,
) -> ReceivedRequest<'r> {
    let (address, scheme) = (forwarded::client(parts, client), forwarded::scheme(parts, client));
    ReceivedRequest { parts, client: address, scheme, input }
}
