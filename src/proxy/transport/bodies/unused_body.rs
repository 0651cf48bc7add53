//! Reads and discards a request body that no target gets, so that its connection can be kept. A
//! client that waits for `100 Continue` is not asked to send it.

use std::time::Duration;

use bytes::Buf;
use http::header::{EXPECT, HeaderMap};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::timeout;

/// Reads and discards a short body. Returns whether its end was reached.
pub(crate) async fn discard<B: Body + Unpin>(body: &mut B, headers: &HeaderMap) -> bool {
    if body.is_end_stream() {
        return true;
    }
    if headers.contains_key(EXPECT) || body.size_hint().lower() > MAX_BYTES {
        return false;
    }

    let all = async {
        let mut room = MAX_BYTES;
        while let Some(frame) = body.frame().await {
            let length = frame.ok()?.data_ref().map_or(0, Buf::remaining) as u64;
            room = room.checked_sub(length)?;
        }
        Some(())
    };
    matches!(timeout(READ_TIMEOUT, all).await, Ok(Some(())))
}

/// The largest body that is discarded. Reading more would cost more than a new connection.
const MAX_BYTES: u64 = 64 << 10;
/// How long discarding a body may delay the response.
const READ_TIMEOUT: Duration = Duration::from_millis(100);
