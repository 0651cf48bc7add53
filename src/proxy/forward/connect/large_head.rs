//! Sends a request with an unusually large head over HTTP/2, without endangering other requests.
//!
//! A head that is larger than any that the next hop has accepted is sent on an exclusive connection,
//! as a *trial*. If the next hop closes the connection or resets the stream at once, the request is
//! at fault.

use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;
use tradewind_routing::plan::{
    Blame, ConnectionReuse, FailureCause, Plan, RequestDelivery, SendFailure,
};

use crate::forward::sender::{SendResult, Sender};
use crate::forward::waiting::{Deadlines, unless_evicted};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::upstream::head_size::HeadSize;
use crate::upstream::http2::exchange::Http2Exchange;
use crate::upstream::pool::Lease;

/// The statuses with which servers reject a large head.
const REJECTIONS: [StatusCode; 3] = [
    StatusCode::BAD_REQUEST,
    StatusCode::URI_TOO_LONG,
    StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
];

/// Servers reject a head as soon as they have read it. A head is taken as accepted after this time,
/// plus the round trips in which a new connection delivers the largest head.
const REJECTION_TIME: Duration = Duration::from_millis(400);
const REJECTION_ROUND_TRIPS: u32 = 4;

/// What is known about the size of a request's head at its next hop.
#[derive(Clone, Copy)]
pub(in crate::forward) enum LargeHead {
    /// The next hop has accepted a head of this size before.
    Accepted,
    /// The head is on trial, on an exclusive connection.
    OnTrial(HeadSize),
}

impl Sender<'_> {
    /// Prepares `stream` for a large head. Returns `None` if the head needs another connection.
    pub(in crate::forward) fn admit_large_head(
        &self,
        size: HeadSize,
        stream: &mut Http2Exchange,
    ) -> Option<LargeHead> {
        if self.next_hop().learned.sharing().accepts(size) {
            return Some(LargeHead::Accepted);
        }

        let is_alone =
            stream.begin_head_trial() || self.needs_own_connection() || self.authenticates();
        is_alone.then_some(LargeHead::OnTrial(size))
    }

    /// Sends the request on an exclusive connection, as soon as the next hop has room for another.
    pub(in crate::forward) async fn transmit_on_trial(
        &mut self,
        size: HeadSize,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        debug!(
            bytes = size.bytes(),
            "using a dedicated connection for a request with large headers"
        );
        self.attempt.wait_for_node();

        let progress = self.attempt.progress;
        let begun = Instant::now();
        let reserving = async { Ok(self.next_hop().learned.sharing().reserve_trial(size).await) };
        let deadline = self.exchange.head_deadline(progress.moved());
        let reserved = timeout_at(deadline, unless_evicted(progress, reserving)).await;
        self.waited += begun.elapsed();

        let Ok(Ok(reservation)) = reserved else {
            let error = RequestFailure::Refused;
            let failure = self.failure(FailureCause::Overloaded, RequestDelivery::Unsent, error);
            return Err(SendFailure { blame: Blame::Network, ..failure });
        };
        self.transmit_with(reservation, connection, plan).await
    }

    /// Like `wait_for_head`, but ends the trial of a `head` that is not rejected in time. Slow
    /// responses would otherwise make other trials wait, and a later crash would look like a rejection.
    pub(in crate::forward) async fn wait_with_large_head(
        &mut self,
        head: &mut LargeHead,
        lease: &mut Lease,
        deadlines: &Deadlines<'_>,
    ) -> Option<Result<Response<HeaderPresence>, ExchangeError>> {
        while let LargeHead::OnTrial(size) = *head
            && let Some(stream) = lease.http2()
        {
            let time = REJECTION_TIME + REJECTION_ROUND_TRIPS * stream.round_trip();
            if let Ok(result) = timeout(time, self.attempt.wait_for_head(lease, deadlines)).await {
                return result;
            }

            // A server that has not spoken yet may not have read the head either.
            if lease.http2().is_some_and(|stream| stream.has_reached_server()) {
                self.accept_head(size, lease);
                *head = LargeHead::Accepted;
            }
        }
        self.attempt.wait_for_head(lease, deadlines).await
    }

    /// Learns from the next hop's reaction to a large head. Fails if the next hop has rejected the
    /// head without a response.
    #[cold]
    pub(in crate::forward) fn review_large_head(
        &mut self,
        head: LargeHead,
        result: &Result<Response<HeaderPresence>, ExchangeError>,
        lease: &mut Lease,
        plan: &Plan<'_>,
    ) -> Result<(), SendFailure> {
        match (result, head) {
            (Err(broken), _) => {
                return self.large_head_failure(head, broken, lease, plan).map_or(Ok(()), Err);
            }
            (Ok(response), LargeHead::OnTrial(size))
                if !REJECTIONS.contains(&response.status()) =>
            {
                self.accept_head(size, lease);
            }
            (Ok(_), _) => {}
        }
        Ok(())
    }

    fn accept_head(&self, size: HeadSize, lease: &mut Lease) {
        self.next_hop().learned.sharing().record_accepted(size);
        if let Some(stream) = lease.http2() {
            stream.end_head_trial();
        }
    }

    /// Returns the failure of a request whose large head explains its broken exchange.
    fn large_head_failure(
        &mut self,
        head: LargeHead,
        broken: &ExchangeError,
        lease: &mut Lease,
        plan: &Plan<'_>,
    ) -> Option<SendFailure> {
        if !broken.may_be_rejection() || self.attempt.progress.failure().is_some() {
            return None;
        }

        let LargeHead::OnTrial(size) = head else {
            self.next_hop().learned.sharing().forget_accepted();
            return None;
        };

        // A server that never spoke is broken, and a silent pooled connection may have been stale.
        let may_be_stale = lease.reused && self.is_repeatable(plan);
        let stream = lease.http2()?;
        if !stream.has_reached_server() || may_be_stale && stream.is_silent() {
            return None;
        }

        // Without a GOAWAY, the target may have crashed, so allow a retry. Do not blame it, because a
        // reset can also destroy the GOAWAY of a rejection.
        if stream.has_ended_abruptly() && self.is_repeatable(plan) {
            self.attempt.excuse();
            return None;
        }

        debug!(
            bytes = size.bytes(), error = ?broken,
            "the target rejected a request with large headers"
        );
        let delivery = RequestDelivery::PossiblyDelivered;
        Some(self.failure(FailureCause::HeadRejected, delivery, RequestFailure::HeadRejected))
    }
}
