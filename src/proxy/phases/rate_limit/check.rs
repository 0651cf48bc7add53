//! Refuses requests of clients that have reached a limit of their rule.

use http::request;

use crate::filters::{ActiveFilters, FilterInput};
use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::filters;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::transport::failure::{Failure, Quota};

impl Worker {
    /// Counts a request for the limits of its rule; fails with the first one that is reached.
    pub(crate) fn count(
        &self,
        active: &ActiveFilters,
        input: &FilterInput,
        parts: &request::Parts,
        client: &Client,
    ) -> Result<(), Failure> {
        if active.limits.is_empty() {
            return Ok(());
        }
        let request = filters::received(parts, client, input);
        let now = self.clock.now();
        for limit in active.limits.applying(input) {
            let Err(wait) = self.limiter.take(limit, &limit.client(&request), now) else {
                continue;
            };
            if !limit.is_dry_run {
                let seconds = |time: std::time::Duration| {
                    u32::try_from(time.as_secs() + u64::from(time.subsec_nanos() > 0))
                        .unwrap_or(u32::MAX)
                };
                let (count, window) = (limit.limit.count, seconds(limit.limit.window));
                return Err(Failure::Limited(Quota { count, window, wait: seconds(wait).max(1) }));
            }
        }
        Ok(())
    }
}
