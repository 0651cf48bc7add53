//! Charges a request to the shares of the rule that it waits for: its auth service, its cell or its
//! own. `transport/share.rs` decides how large a share is.
//!
//! While less than half of a budget is used, the budget costs a request one comparison.

use std::io::stderr;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::exchange::Exchange;
use crate::routes::active::ActiveRoute;
use crate::transport::cuts::Cut;
use crate::transport::displaceable::Limit;
use crate::transport::failure::RequestFailure;
use crate::transport::rule_shares::NodeBudget;
use crate::transport::share::{Claim, Share};

impl Exchange {
    /// Charges the request and its client's connection to the current rule, unless that has been
    /// done. Fails if the rule has used up its share of either.
    #[inline]
    pub(crate) fn take_shares(&self) -> Result<(), RequestFailure> {
        let worker = &self.worker;
        if worker.shedding.counts_shares(&worker.metrics.in_flight) {
            self.charge_request()?;
        }
        if Share::is_counted(worker.connections.available_permits(), worker.bounds.connections) {
            self.charge_client_connection()?;
        }
        Ok(())
    }

    /// The number of free file descriptors, if so few are left that shares are counted.
    pub(crate) fn scarce_descriptors(&self) -> Option<usize> {
        let limit = self.worker.bounds.descriptors as usize;
        Some(free_descriptors(limit)).filter(|free| Share::is_counted(*free, limit))
    }

    /// Charges a connection that is about to be opened to the current rule. `free` is the result of
    /// `scarce_descriptors`.
    pub(crate) async fn claim_target_connection(
        &self,
        free: usize,
    ) -> Result<Option<Claim>, RequestFailure> {
        let budget = NodeBudget::TargetConnections;
        let limit = self.worker.bounds.descriptors as usize;
        let Some(route) = &self.route else { return Ok(None) };
        let Some(share) = self.share(route, budget) else { return Ok(None) };

        // Idle connections give way before a request does.
        if !share.allows(free) {
            self.worker.pool.make_room().await;
            if !share.allows(free_descriptors(limit)) {
                self.make_room(route, budget, Limit::Node)?;
            }
        }
        Ok(Some(share.claim(1)))
    }

    #[cold]
    fn charge_request(&self) -> Result<(), RequestFailure> {
        let Exchange { worker, recorder, .. } = self;
        let budget = NodeBudget::Requests;
        let Some(route) = &self.route else { return Ok(()) };
        // A mirrored request does not count towards `--max-requests`.
        if recorder.has_claim(budget) || self.mirrored.is_some() {
            return Ok(());
        }
        let Some(share) = self.share(route, budget) else { return Ok(()) };

        if !share.allows(worker.shedding.remaining_requests(&worker.metrics.in_flight)) {
            self.make_room(route, budget, Limit::Node)?;
        }

        // An auth service also holds up the request that it is asked about.
        let requests = if self.is_subrequest { 2 } else { 1 };
        recorder.keep_claim(budget, Rc::new(share.claim(requests)));
        Ok(())
    }

    #[cold]
    fn charge_client_connection(&self) -> Result<(), RequestFailure> {
        let Exchange { worker, client, recorder, .. } = self;
        let budget = NodeBudget::ClientConnections;
        let Some(route) = &self.route else { return Ok(()) };
        // Fetches and mirrors have no connection, and that of another node serves all rules.
        let has_connection = !self.is_fetch && self.mirrored.is_none() && client.node().is_none();
        // A draining thread has acquired all permits itself.
        if !has_connection || recorder.has_claim(budget) || worker.draining.get() {
            return Ok(());
        }
        let Some(share) = self.share(route, budget) else { return Ok(()) };

        // Count a connection once, however many streams it has.
        let earlier = client.claim.take();
        client.claim.set(earlier.clone());
        if let Some(claim) = earlier.as_ref().and_then(Weak::upgrade) {
            recorder.keep_claim(budget, claim);
            return Ok(());
        }

        // Test a connection only once, because its later requests take nothing more.
        if earlier.is_none() && !share.allows(worker.connections.available_permits()) {
            self.make_room(route, budget, Limit::of_thread(&worker.connections))?;
        }

        let claim = Rc::new(share.claim(1));
        client.claim.set(Some(Rc::downgrade(&claim)));
        recorder.keep_claim(budget, claim);
        Ok(())
    }

    /// The rule's share of a budget. `None` if the rule need not leave room for another.
    fn share(&self, route: &ActiveRoute, budget: NodeBudget) -> Option<Arc<Share>> {
        Some(self.worker.shares_of(route)?.of(budget))
    }

    /// Ends a displaceable request or tunnel for a rule that has used up its share. If there is
    /// none, counts and returns the refusal.
    fn make_room(
        &self,
        route: &ActiveRoute,
        budget: NodeBudget,
        limit: Limit,
    ) -> Result<(), RequestFailure> {
        if self.worker.shedding.displaceable.end_one(limit) {
            return Ok(());
        }

        let failure = RequestFailure::ShareUsed(budget);
        let metrics = &self.worker.metrics;
        metrics.shed.fetch_add(1, Relaxed);
        let detail = format_args!("{}: {}", route.id, failure.detail());
        metrics.cuts.add(Cut::FairShare, 1, Some(&detail));
        Err(failure)
    }
}

/// How many descriptors below `limit` are at most free once another has been opened.
///
/// A new descriptor gets the lowest free number. A rule that is refused from some number on
/// therefore leaves all higher ones to others, whichever lower ones are closed and reused.
fn free_descriptors(limit: usize) -> usize {
    let lowest = stderr().as_fd().try_clone_to_owned();
    lowest.map_or(0, |lowest| limit.saturating_sub(lowest.as_raw_fd() as usize + 1))
}
