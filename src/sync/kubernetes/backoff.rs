//! The backoff for retrying requests that the API server has refused.

use std::time::Duration;

use http::StatusCode;
use tradewind_model::backoff::Backoff;

use crate::api::ApiRequestError;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(16);
const MAX_RETRY_AFTER: Duration = Duration::from_mins(2);

/// The pauses between refused requests. Callers reset it after a successful request.
pub(super) struct ApiBackoff(Backoff);

impl Default for ApiBackoff {
    fn default() -> ApiBackoff {
        ApiBackoff(Backoff::new(FIRST_PAUSE, MAX_PAUSE))
    }
}

impl ApiBackoff {
    /// Returns the pause before the next attempt. The pause doubles while the server is overloaded
    /// or forbids the request. It stays short after other failures, so that pod addresses are
    /// updated as soon as the server is back.
    pub(super) fn after(&mut self, refused: &ApiRequestError) -> Duration {
        if !matches!(refused.status, Some(StatusCode::TOO_MANY_REQUESTS | StatusCode::FORBIDDEN)) {
            self.0.reset();
        }

        let asked = refused.retry_after.unwrap_or_default().min(MAX_RETRY_AFTER);
        // Jitter keeps the watches of all kinds and replicas from retrying at the same moment.
        self.0.next_pause().max(asked).mul_f64(rand::random_range(1.0..1.25))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_only_while_api_server_is_overloaded() {
        let lost = ApiRequestError::lost("");
        let busy = ApiRequestError { status: Some(StatusCode::TOO_MANY_REQUESTS), ..lost.clone() };
        let asking = ApiRequestError { retry_after: Some(Duration::from_secs(40)), ..busy.clone() };
        let mut backoff = ApiBackoff::default();
        for (refused, seconds) in [
            (&busy, 1),
            (&busy, 2),
            (&busy, 4),
            (&asking, 40),
            (&busy, 16),
            (&busy, 16),
            (&lost, 1),
        ] {
            let pause = backoff.after(refused).as_secs();
            assert!((seconds..=seconds * 5 / 4).contains(&pause), "{pause} for {seconds}");
        }
    }
}
