//! What a rule says itself of its timeouts and retries, without defaults.
//!
//! A site has settings for all of its rules: what a rule says counts before what its site says, and both
//! before the default. So it matters whether a value was given, even if it is the default.

use std::time::Duration;

use crate::rule::{Retry, RetryBudget, RetryOn, Timeouts};

/// What a rule says itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Given {
    /// Its `timeouts`.
    pub timeouts: GivenTimeouts,
    /// Its `retry`.
    pub retry: GivenRetry,
}

/// Deadlines as they are given; zero stands for no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenTimeouts {
    /// As in `Timeouts`, like the others.
    pub connect: Option<Duration>,
    /// One attempt.
    pub per_try: Option<Duration>,
    /// All attempts.
    pub request: Option<Duration>,
    /// Between two reads or writes.
    pub idle: Option<Duration>,
    /// The whole exchange.
    pub total: Option<Duration>,
}

/// Retries as they are given.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GivenRetry {
    /// Attempts in all.
    pub attempts: Option<u32>,
    /// Which failures count; empty where it is not given.
    pub on: Vec<RetryOn>,
    /// `RetryBudget::ratio`.
    pub ratio: Option<f64>,
    /// `RetryBudget::min_per_second`.
    pub min_per_second: Option<u32>,
    /// `RetryBudget::window`.
    pub window: Option<Duration>,
}

impl Given {
    /// The same, completed by what a less specific place says.
    pub fn or(&self, other: &Given) -> Given {
        let (own, others) = (&self.timeouts, &other.timeouts);
        let timeouts = GivenTimeouts {
            connect: own.connect.or(others.connect),
            per_try: own.per_try.or(others.per_try),
            request: own.request.or(others.request),
            idle: own.idle.or(others.idle),
            total: own.total.or(others.total),
        };
        let (own, others) = (&self.retry, &other.retry);
        let on = if own.on.is_empty() { &others.on } else { &own.on };
        let retry = GivenRetry {
            attempts: own.attempts.or(others.attempts),
            on: on.clone(),
            ratio: own.ratio.or(others.ratio),
            min_per_second: own.min_per_second.or(others.min_per_second),
            window: own.window.or(others.window),
        };
        Given { timeouts, retry }
    }
}

impl GivenTimeouts {
    /// With the defaults in place of what is not given.
    pub fn complete(&self) -> Timeouts {
        let defaults = Timeouts::default();
        let or = |given: Option<Duration>, default| match given {
            Some(Duration::ZERO) => Timeouts::NO_LIMIT,
            given => given.unwrap_or(default),
        };
        // A limit for one attempt beyond the default for all of them raises that, too.
        let least = defaults.request.max(self.per_try.unwrap_or_default());
        Timeouts {
            connect: or(self.connect, defaults.connect),
            per_try: or(self.per_try, defaults.per_try),
            request: or(self.request, least),
            grpc: or(self.request, defaults.grpc),
            idle: or(self.idle, defaults.idle),
            total: self.total.filter(|total| !total.is_zero()),
        }
    }
}

impl GivenRetry {
    /// With the defaults in place of what is not given.
    pub fn complete(&self) -> Retry {
        let defaults = Retry::default();
        let budget = RetryBudget {
            ratio: self.ratio.unwrap_or(defaults.budget.ratio),
            min_per_second: self.min_per_second.unwrap_or(defaults.budget.min_per_second),
            window: self.window.unwrap_or(defaults.budget.window),
        };
        Retry {
            attempts: self.attempts.unwrap_or(defaults.attempts),
            on: if self.on.is_empty() { defaults.on } else { self.on.clone() },
            budget,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_specific_place_counts_also_with_the_default() {
        let request = |seconds| GivenTimeouts {
            request: Some(Duration::from_secs(seconds)),
            ..GivenTimeouts::default()
        };
        let rule = Given { timeouts: request(60), ..Given::default() };
        let mut site = Given { timeouts: request(5), ..Given::default() };
        site.timeouts.idle = Some(Duration::ZERO);
        site.retry.attempts = Some(5);
        let both = rule.or(&site);
        let timeouts = both.timeouts.complete();
        assert_eq!(timeouts.request, Duration::from_secs(60));
        assert_eq!(timeouts.idle, Timeouts::NO_LIMIT);
        assert_eq!(both.retry.complete(), Retry { attempts: 5, ..Retry::default() });
        assert_eq!(Given::default().or(&site), site);
    }
}
