//! Sends a request with an unusually large head over HTTP/2, without endangering other requests.
//!
//! A head that is larger than any that the next hop has accepted is sent on an exclusive connection,
//! as a *trial*. If the next hop closes the connection or resets the stream at once, the request is
//! at fault.

use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;
use tradewind_balancer::plan::{Blame, FailureCause, RequestDelivery, SendFailure};

use crate::exchange::Exchange;
use crate::forward::attempt::TargetAttempt;
use crate::forward::context::SendContext;
use crate::forward::failed_send::FailedSend;
use crate::forward::wait_times::WaitTimes;
use crate::forward::waiting::{Deadlines, unless_evicted};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::upstream::head_size::HeadSize;
use crate::upstream::http2::exchange::Http2Exchange;
use crate::upstream::pool::Lease;
use crate::upstream::sharing::Reservation;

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
pub(in crate::forward) struct LargeHead(Acceptance);

#[derive(Clone, Copy)]
enum Acceptance {
    /// The next hop has accepted a head of this size before.
    Accepted,
    /// The head is on trial, on an exclusive connection.
    OnTrial(HeadSize),
}

impl LargeHead {
    /// Prepares `stream` for a large head. Returns `None` if the head needs another connection.
    pub(in crate::forward) fn admit(
        size: HeadSize,
        stream: &mut Http2Exchange,
        context: SendContext<'_>,
    ) -> Option<LargeHead> {
        if context.attempt.next_hop().learned.sharing().accepts(size) {
            return Some(LargeHead(Acceptance::Accepted));
        }

        let is_alone =
            stream.begin_head_trial() || context.needs_own_connection() || context.authenticates();
        is_alone.then_some(LargeHead(Acceptance::OnTrial(size)))
    }

    /// Like `wait_for_head`, but ends the trial of a head that is not rejected in time. Slow
    /// responses would otherwise make other trials wait, and a later crash would look like a rejection.
    pub(in crate::forward) async fn wait_for_response(
        &mut self,
        attempt: &mut TargetAttempt<'_>,
        lease: &mut Lease,
        deadlines: &Deadlines<'_>,
    ) -> Option<Result<Response<HeaderPresence>, ExchangeError>> {
        while let Acceptance::OnTrial(size) = self.0
            && let Some(stream) = lease.http2()
        {
            let time = REJECTION_TIME + REJECTION_ROUND_TRIPS * stream.round_trip();
            if let Ok(result) = timeout(time, attempt.wait_for_head(lease, deadlines)).await {
                return result;
            }

            // A server that has not spoken yet may not have read the head either.
            if lease.http2().is_some_and(|stream| stream.has_reached_server()) {
                accept_head(size, lease, attempt);
                self.0 = Acceptance::Accepted;
            }
        }
        attempt.wait_for_head(lease, deadlines).await
    }

    /// Learns from the next hop's reaction to a large head. Fails if the next hop has rejected the
    /// head without a response.
    pub(in crate::forward) fn review(
        &self,
        result: &Result<Response<HeaderPresence>, ExchangeError>,
        lease: &mut Lease,
        attempt: &mut TargetAttempt<'_>,
        is_repeatable: bool,
    ) -> Result<(), FailedSend> {
        match (result, self.0) {
            (Err(broken), _) => {
                return self.rejection(broken, lease, attempt, is_repeatable).map_or(Ok(()), Err);
            }
            (Ok(response), Acceptance::OnTrial(size))
                if !REJECTIONS.contains(&response.status()) =>
            {
                accept_head(size, lease, attempt);
            }
            (Ok(_), _) => {}
        }
        Ok(())
    }

    /// Returns the failure of a request whose large head explains its broken exchange.
    fn rejection(
        &self,
        broken: &ExchangeError,
        lease: &mut Lease,
        attempt: &mut TargetAttempt<'_>,
        is_repeatable: bool,
    ) -> Option<FailedSend> {
        if !broken.may_be_rejection() || attempt.progress.failure().is_some() {
            return None;
        }

        let Acceptance::OnTrial(size) = self.0 else {
            attempt.next_hop().learned.sharing().forget_accepted();
            return None;
        };

        // A server that never spoke is broken, and a silent pooled connection may have been stale.
        let may_be_stale = lease.reused && is_repeatable;
        let stream = lease.http2()?;
        if !stream.has_reached_server() || may_be_stale && stream.is_silent() {
            return None;
        }

        // Without a GOAWAY, the target may have crashed, so allow a retry. Do not blame it, because a
        // reset can also destroy the GOAWAY of a rejection.
        if stream.has_ended_abruptly() && is_repeatable {
            attempt.excuse();
            return None;
        }

        debug!(
            bytes = size.bytes(), error = ?broken,
            "the target rejected a request with large headers"
        );
        let delivery = RequestDelivery::PossiblyDelivered;
        Some(FailedSend::new(FailureCause::HeadRejected, delivery, RequestFailure::HeadRejected))
    }
}

/// Waits until the next hop has room for another exclusive connection, for a head of this `size`.
pub(in crate::forward) async fn reserve_trial(
    size: HeadSize,
    exchange: &Exchange,
    attempt: &mut TargetAttempt<'_>,
    wait_times: &mut WaitTimes,
) -> Result<Option<Reservation>, FailedSend> {
    debug!(bytes = size.bytes(), "using a dedicated connection for a request with large headers");
    attempt.wait_for_node();

    let progress = attempt.progress;
    let begun = Instant::now();
    let reserving = async { Ok(attempt.next_hop().learned.sharing().reserve_trial(size).await) };
    let deadline = exchange.head_deadline(progress.moved());
    let reserved = timeout_at(deadline, unless_evicted(progress, reserving)).await;
    wait_times.add(begun.elapsed());

    let Ok(Ok(reservation)) = reserved else {
        let error = RequestFailure::Refused;
        let failed = FailedSend::new(FailureCause::Overloaded, RequestDelivery::Unsent, error);
        return Err(failed.map(|failure| SendFailure { blame: Blame::Network, ..failure }));
    };
    Ok(reservation)
}

fn accept_head(size: HeadSize, lease: &mut Lease, attempt: &TargetAttempt<'_>) {
    attempt.next_hop().learned.sharing().record_accepted(size);
    if let Some(stream) = lease.http2() {
        stream.end_head_trial();
    }
}
