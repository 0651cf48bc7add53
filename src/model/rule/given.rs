//! The timeouts and retry settings that a rule sets explicitly, without defaults.
//!
//! A rule's value takes precedence over its site's value, and both take precedence over the
//! default. It therefore matters whether a value was set, even if it equals the default.

use std::time::Duration;

use crate::rule::{Retry, RetryBudget, RetryOn, Timeouts};

/// The timeouts and retry settings that a rule or site sets explicitly.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Given {
    /// The values set under `timeouts`.
    pub timeouts: GivenTimeouts,
    /// The values set under `retry`.
    pub retry: GivenRetry,
}

/// Explicitly set timeouts. Zero means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenTimeouts {
    /// The value for `Timeouts::connect`.
    pub connect: Option<Duration>,
    /// The value for `Timeouts::per_try`.
    pub per_try: Option<Duration>,
    /// The value for `Timeouts::request` and `Timeouts::grpc`.
    pub request: Option<Duration>,
    /// The value for `Timeouts::idle`.
    pub idle: Option<Duration>,
    /// The value for `Timeouts::total`.
    pub total: Option<Duration>,
}

/// Explicitly set retry settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GivenRetry {
    /// The value for `Retry::attempts`.
    pub attempts: Option<u32>,
    /// The value for `Retry::on`. Empty if unset.
    pub on: Vec<RetryOn>,
    /// The value for `RetryBudget::ratio`.
    pub ratio: Option<f64>,
    /// The value for `RetryBudget::min_per_second`.
    pub min_per_second: Option<u32>,
    /// The value for `RetryBudget::window`.
    pub window: Option<Duration>,
}

impl Given {
    /// Fills unset values from the less specific settings in `other`, such as a site's.
    pub fn or(&self, other: &Given) -> Given {
        let own = &self.timeouts;
        let others = &other.timeouts;
        let timeouts = GivenTimeouts {
            connect: own.connect.or(others.connect),
            per_try: own.per_try.or(others.per_try),
            request: own.request.or(others.request),
            idle: own.idle.or(others.idle),
            total: own.total.or(others.total),
        };

        let own = &self.retry;
        let others = &other.retry;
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
    /// Fills unset timeouts with their defaults.
    pub fn complete(&self) -> Timeouts {
        let defaults = Timeouts::default();
        let or = |given: Option<Duration>, default| match given {
            Some(Duration::ZERO) => Timeouts::NO_LIMIT,
            given => given.unwrap_or(default),
        };

        // A long `per_try` raises the default for `request`, which would otherwise cut the attempt
        // short.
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

impl Retry {
    /// Creates a policy with these settings, and the defaults for all others.
    pub fn from_given(given: &GivenRetry) -> Retry {
        let defaults = Retry::default();
        let budget = RetryBudget {
            ratio: given.ratio.unwrap_or(defaults.budget.ratio),
            min_per_second: given.min_per_second.unwrap_or(defaults.budget.min_per_second),
            window: given.window.unwrap_or(defaults.budget.window),
        };

        Retry {
            attempts: given.attempts.unwrap_or(defaults.attempts),
            on: if given.on.is_empty() { defaults.on } else { given.on.clone() },
            budget,
            ..defaults
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_default_in_rule_overrides_site_setting() {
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
        assert_eq!(timeouts.request, Duration::from_mins(1));
        assert_eq!(timeouts.idle, Timeouts::NO_LIMIT);
        assert_eq!(Retry::from_given(&both.retry), Retry { attempts: 5, ..Retry::default() });
        assert_eq!(Given::default().or(&site), site);
    }
}
