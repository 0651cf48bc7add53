//! What a request of a rule with `replay` keeps, so that it can be sent again.

use std::cell::OnceCell;

use http_body::Body;

use crate::exchange::instance::Instance;
use crate::transport::bodies::body::RequestBody;
use crate::transport::bodies::replay::Replay;
use crate::transport::failure::{DelegationFault, RequestFailure};

/// The state of a request that a target may ask to replay.
#[derive(Default)]
pub(crate) struct Replaying {
    /// How often the request has been replayed.
    pub(crate) count: u8,
    /// The target that the latest replay requires or prefers.
    pub(crate) instance: Option<Instance>,
    /// A copy of the body, or why there is none. Unset for a request without a body.
    body: OnceCell<Result<Replay, RequestFailure>>,
}

impl Replaying {
    /// Keeps a copy of the body, which has been buffered up to `limit` bytes.
    pub(crate) fn keep(&self, body: &RequestBody, limit: u64) {
        if body.is_end_stream() {
            return;
        }

        let length = body.size_hint().lower().max(body.progress().received());
        let failure = if length > limit {
            DelegationFault::TooLarge.because("the request body is too large to be replayed")
        } else {
            DelegationFault::Unavailable.because("the request body was not kept for a replay")
        };
        self.body.get_or_init(|| body.copy().ok_or(failure));
    }

    /// The body for a replay, or `None` if the request has none.
    pub(crate) fn body(&self) -> Result<Option<&Replay>, RequestFailure> {
        self.body.get().map(|body| body.as_ref().map_err(|failure| *failure)).transpose()
    }
}
