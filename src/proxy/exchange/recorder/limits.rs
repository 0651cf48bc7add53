//! What a request holds of its rule's in-flight limits and of its rule's shares of the node.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use super::RequestRecorder;
use crate::transport::displaceable::Limit;
use crate::transport::failure::RequestFailure;
use crate::transport::rule_shares::NodeBudget;
use crate::transport::share::Claim;

impl RequestRecorder {
    /// Whether the rule or one of its sites has reached its limit of requests in flight.
    pub(crate) fn is_limit_reached(&self) -> bool {
        let route = self.route.get().map(|route| &route.payload);
        route.is_some_and(|route| route.limits().any(|(most, all)| all.load(Relaxed) >= most))
    }

    /// Takes a slot in each in-flight limit of the rule and its sites. Fails if any limit is
    /// reached.
    pub(crate) fn enter_limit(&self) -> Result<(), RequestFailure> {
        let Some(route) = self.route.get().map(|route| &route.payload) else { return Ok(()) };

        for (entered, (most, in_flight)) in route.limits().enumerate() {
            let is_full = in_flight.fetch_add(1, Relaxed) >= most;
            if !is_full {
                continue;
            }

            let has_made_room =
                self.worker.shedding.displaceable.end_one(Limit::of_rule(in_flight));
            if !has_made_room {
                // Give back the slots at once, because a refused request may live on while its body
                // is read.
                for (_, in_flight) in route.limits().take(entered + 1) {
                    in_flight.fetch_sub(1, Relaxed);
                }
                return Err(RequestFailure::RuleFull);
            }
        }

        self.limited.set(true);
        Ok(())
    }

    /// The in-flight limits in which this request holds a slot.
    pub(crate) fn limits(&self) -> Vec<Limit> {
        let mut limits = self.worker.limits();
        if self.limited.get()
            && let Some(route) = self.route.get()
        {
            limits.extend(route.payload.limits().map(|(_, in_flight)| Limit::of_rule(in_flight)));
        }
        limits
    }

    /// Releases the slots that `enter_limit` has taken, if any.
    pub(crate) fn leave_limit(&self) {
        let Some(route) = self.route.get() else { return };
        let was_limited = self.limited.take();
        if was_limited {
            for (_, in_flight) in route.payload.limits() {
                in_flight.fetch_sub(1, Relaxed);
            }
        }
    }

    /// Keeps the request's claim on a budget until the request ends or moves to another rule.
    pub(crate) fn keep_claim(&self, budget: NodeBudget, claim: Rc<Claim>) {
        let mut claims = self.claims.take().unwrap_or_default();
        claims[budget as usize] = Some(claim);
        self.claims.set(Some(claims));
    }

    pub(in crate::exchange) fn has_claim(&self, budget: NodeBudget) -> bool {
        let claims = self.claims.take();
        let has_claim = claims.as_ref().is_some_and(|claims| claims[budget as usize].is_some());
        self.claims.set(claims);
        has_claim
    }
}
