//! The headers that authentication sets on a host. No rule of that host and port may forward a
//! client's value of them.
//!
//! Equal reservations are stored once, so a request's cost does not grow with the number of rules.

use std::sync::Arc;

use http::HeaderName;
use tradewind_model::rule::Rule;
use tradewind_model::rule::ports::RulePorts;

use crate::expression::HostExpressions;
use crate::matcher::MatchInput;

/// The headers that one rule or site reserves on its hosts.
#[derive(Debug, PartialEq)]
pub struct Reservation {
    /// The names of the headers. Invariant: never empty.
    pub headers: Vec<HeaderName>,
    ports: RulePorts,
    hosts: HostExpressions,
}

/// The reservations of one host pattern, each with the number of rules that make it.
#[derive(Clone, Debug, Default)]
pub(super) struct HostReservations(Option<Arc<Vec<Counted>>>);

type Counted = (Arc<Reservation>, usize);

impl Reservation {
    /// The reservation of `headers` by `rule`, or `None` if there are no headers.
    pub(super) fn new(rule: &Rule, headers: Vec<HeaderName>) -> Option<Reservation> {
        if headers.is_empty() {
            return None;
        }

        let patterns = rule.alternatives.iter().map(|it| it.further.as_ref()?.host.as_deref());
        Some(Reservation {
            headers,
            ports: RulePorts::of(rule),
            hosts: HostExpressions::of(patterns),
        })
    }
}

impl HostReservations {
    pub(super) fn insert(&mut self, reservation: &Arc<Reservation>) {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        match all.iter_mut().find(|(known, _)| known == reservation) {
            Some((_, count)) => *count += 1,
            None => all.push((reservation.clone(), 1)),
        }
    }

    pub(super) fn remove(&mut self, reservation: &Arc<Reservation>) {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        all.retain_mut(|(known, count)| {
            *count -= usize::from(known == reservation);
            *count > 0
        });
        if all.is_empty() {
            self.0 = None;
        }
    }

    /// The reservations that apply at the port and the host of a request.
    pub(super) fn applying<'r>(
        &'r self,
        request: &MatchInput<'_>,
    ) -> impl Iterator<Item = &'r Arc<Reservation>> {
        let all = self.0.iter().flat_map(|all| all.iter().map(|(reservation, _)| reservation));
        all.filter(|it| it.ports.has(request.port) && it.hosts.matches(request.host))
    }
}
