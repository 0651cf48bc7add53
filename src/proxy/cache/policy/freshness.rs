//! The age of a stored response, how long it is fresh, and when it may be used although it is stale.
//!
//! Ages are measured on the monotonic clock. `Date` is compared only with `Expires`, so a target with
//! a wrong clock neither shortens nor extends a lifetime.

use std::time::Duration;

use http::header::{AGE, DATE, EXPIRES};
use http::{HeaderMap, StatusCode};
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::rule::cache::{DEFAULT_ERROR_TTL, MAX_UNCONFIRMED};

use super::directives::Directives;
use super::fields::{date, members, seconds};

/// How long a stale response may be served in place of a failure, if neither the response nor its
/// rule sets a time.
const DEFAULT_STALE_IF_ERROR: Duration = Duration::from_hours(1);
/// The longest time for which a response is used without revalidation, at a node that may be
/// missing purges.
const MAX_UNCONFIRMED_ALONE: Duration = Duration::from_mins(1);

/// When a response was requested and received.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// When the request was sent.
    pub requested: Moment,
    /// When the head of the response arrived.
    pub received: Moment,
    /// The wall-clock time of `received`, for a response that has `Expires` but no `Date`.
    pub wall: WallTime,
}

/// The age and the lifetime of a response (RFC 9111, section 4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Freshness {
    received: Moment,
    initial_age: Duration,
    lifetime: Duration,
    /// Whether `lifetime` is the `ttl` of the rule.
    is_from_rule: bool,
    /// The response's `stale-while-revalidate`. If `None`, the rule's setting applies.
    stale_while_revalidate: Option<Duration>,
    on_error: OnError,
    /// Whether the node may be missing a purge of the response.
    is_in_doubt: bool,
}

/// How long a stale response may be served in place of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnError {
    /// The response sets the time. Zero forbids serving it stale.
    For(Duration),
    /// The response has `s-maxage`, which forbids serving it stale unless the rule sets
    /// `staleIfError`.
    IfRuleAllows,
    /// The rule's `staleIfError` applies, or else the default.
    Usual,
}

impl Freshness {
    pub(super) fn new(
        directives: &Directives,
        lifetime: Duration,
        response: &HeaderMap,
        timing: Timing,
    ) -> Freshness {
        let forbids_stale = directives.must_revalidate || directives.no_cache;
        let on_error = match directives.stale_if_error {
            _ if forbids_stale => OnError::For(Duration::ZERO),
            Some(time) => OnError::For(time),
            None if directives.s_maxage.is_some() => OnError::IfRuleAllows,
            None => OnError::Usual,
        };
        let stale_while_revalidate =
            if forbids_stale { Some(Duration::ZERO) } else { directives.stale_while_revalidate };

        // Add the time of the request only if the response has an `Age`, and so comes from another
        // cache. Otherwise, a page that takes two seconds to generate could never be cached for one
        // second.
        let stated_age = members(response, &AGE).next().and_then(seconds);
        let delay = timing.received.since(timing.requested);

        Freshness {
            received: timing.received,
            initial_age: stated_age.map_or(Duration::ZERO, |age| age + delay),
            lifetime: if directives.no_cache { Duration::ZERO } else { lifetime },
            is_from_rule: false,
            stale_while_revalidate,
            on_error,
            is_in_doubt: false,
        }
    }

    /// Marks the lifetime as the `ttl` of the rule.
    pub(super) fn into_rule_lifetime(self) -> Freshness {
        Freshness { is_from_rule: true, ..self }
    }

    /// Applies the rule's current `ttl` to a response that got its lifetime from the rule. Returns
    /// `None` if such a response's rule no longer has a `ttl`.
    pub fn with_ttl(self, ttl: Option<Duration>) -> Option<Freshness> {
        if self.is_from_rule { Some(Freshness { lifetime: ttl?, ..self }) } else { Some(self) }
    }

    /// Ends the lifetime at `since` at the latest, as a soft purge does.
    #[must_use]
    pub fn into_stale(self, since: Moment) -> Freshness {
        Freshness { lifetime: self.lifetime.min(self.age(since)), is_from_rule: false, ..self }
    }

    /// Adjusts the freshness for a node that may be missing purges. After `MAX_UNCONFIRMED_ALONE`,
    /// a response needs revalidation, but may still be served in place of a failure.
    #[must_use]
    pub fn while_alone(self, now: Moment) -> Freshness {
        Freshness { is_in_doubt: now.since(self.received) > MAX_UNCONFIRMED_ALONE, ..self }
    }

    /// Applies a rule's `staleWhileRevalidate` and `errorTtl` to a response with this status.
    #[must_use]
    pub fn under_rule(
        mut self,
        status: StatusCode,
        stale_while_revalidate: Option<Duration>,
        error_ttl: Option<Duration>,
    ) -> Freshness {
        if status.as_u16() >= 400 && !matches!(status.as_u16(), 404 | 410) {
            // An error is cached only briefly, and is never served stale.
            self.lifetime = self.lifetime.min(error_ttl.unwrap_or(DEFAULT_ERROR_TTL));
            self.stale_while_revalidate = Some(Duration::ZERO);
            self.on_error = OnError::For(Duration::ZERO);
        } else if self.stale_while_revalidate.is_none() {
            self.stale_while_revalidate = stale_while_revalidate;
        }

        self
    }

    /// The current age of the response, for the `Age` header.
    pub fn age(&self, now: Moment) -> Duration {
        self.initial_age + now.since(self.received)
    }

    /// Whether the response may be used without asking a target.
    pub fn is_fresh(&self, now: Moment) -> bool {
        !self.is_in_doubt && self.is_within(Duration::ZERO, now)
    }

    /// Whether the response has no lifetime, so that each use needs a revalidation.
    pub fn is_never_fresh(&self) -> bool {
        self.lifetime.is_zero()
    }

    /// The remaining lifetime for `Cache-Status`, which is negative for a stale response.
    pub fn ttl_seconds(&self, now: Moment) -> i64 {
        let whole = |time: Duration| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        let remaining = whole(self.lifetime) - whole(self.age(now));
        if self.is_fresh(now) { remaining } else { remaining.min(-1) }
    }

    /// Whether the response may be used while it is revalidated in the background (RFC 5861).
    pub fn may_serve_while_revalidating(&self, now: Moment) -> bool {
        !self.is_in_doubt && self.is_within(self.stale_while_revalidate.unwrap_or_default(), now)
    }

    /// Whether the response may be used in place of a failure; `rule` is the rule's `staleIfError`.
    pub fn may_serve_on_error(&self, now: Moment, rule: Option<Duration>) -> bool {
        self.is_within(self.extension_on_error(rule), now)
    }

    /// How much longer the response may be served in place of a failure, or `None` if it may not.
    pub fn time_left_on_error(&self, now: Moment, rule: Option<Duration>) -> Option<Duration> {
        let left = (self.lifetime + self.extension_on_error(rule)).saturating_sub(self.age(now));
        let unconfirmed = MAX_UNCONFIRMED.saturating_sub(now.since(self.received));
        self.may_serve_on_error(now, rule).then(|| left.min(unconfirmed))
    }

    fn extension_on_error(&self, rule: Option<Duration>) -> Duration {
        match self.on_error {
            OnError::For(time) => time,
            OnError::IfRuleAllows => rule.unwrap_or_default(),
            OnError::Usual => rule.unwrap_or(DEFAULT_STALE_IF_ERROR),
        }
    }

    /// Whether the response has gone without revalidation for so long that it must not be used at
    /// all.
    pub fn is_too_old(&self, now: Moment) -> bool {
        now.since(self.received) >= MAX_UNCONFIRMED
    }

    fn is_within(&self, extension: Duration, now: Moment) -> bool {
        self.age(now) < self.lifetime + extension && !self.is_too_old(now)
    }
}

/// Whether a stale response may replace a response with this status (RFC 5861, section 4).
pub fn is_error(status: StatusCode) -> bool {
    matches!(status.as_u16(), 500 | 502..=504)
}

/// The lifetime that a response states (RFC 9111, section 4.2.1).
pub(super) fn stated_lifetime(
    directives: &Directives,
    response: &HeaderMap,
    wall: WallTime,
) -> Option<Duration> {
    let stated = directives.s_maxage.or(directives.max_age);
    if stated.is_some() || directives.is_targeted || !response.contains_key(EXPIRES) {
        return stated;
    }

    // A malformed `Expires`, such as 0, is in the past.
    let expires = date(response, &EXPIRES).unwrap_or_default();
    Some(expires.saturating_sub(date(response, &DATE).unwrap_or(Duration::from_millis(wall.0))))
}
