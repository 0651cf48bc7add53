//! Failures of certificate orders: a message for operators, and when to try again.

use std::time::Duration;

use http::StatusCode;
use instant_acme::{Error, Problem};
use tradewind_model::ledger::certificate::CA_UNAVAILABLE;

/// Why an attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AcmeFailure {
    /// The cause and its evidence, as a message for operators.
    pub(super) why: String,
    pub(super) retry: AcmeRetry,
}

/// When the next attempt is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcmeRetry {
    /// After a short delay, because no request reached the CA.
    Soon,
    /// After a growing delay, because CAs limit failed attempts.
    Later,
    /// After the CA's rate limit has ended.
    After(Duration),
}

impl AcmeFailure {
    /// Creates a failure that happened before any request to the CA, and is retried soon.
    pub(super) fn early(why: impl Into<String>) -> AcmeFailure {
        AcmeFailure { why: why.into(), retry: AcmeRetry::Soon }
    }

    /// Creates a failure that may count against the CA's limits, and is retried with a growing
    /// delay.
    pub(super) fn late(why: impl Into<String>) -> AcmeFailure {
        AcmeFailure { why: why.into(), retry: AcmeRetry::Later }
    }

    /// Converts the error of a call to the CA. `wait` is the `Retry-After` of the CA's last
    /// response.
    pub(super) fn at_authority(error: &Error, wait: Option<Duration>) -> AcmeFailure {
        let Error::Api(problem) = error else {
            let text = match error {
                Error::Timeout(_) => "it did not finish processing the order in time".to_owned(),
                other => other.to_string(),
            };
            return AcmeFailure::late(format!("{CA_UNAVAILABLE}: {text}"));
        };
        if is_of_type(problem, "serverInternal") && !is_refusal(error) {
            return AcmeFailure::late(format!(
                "{CA_UNAVAILABLE}: it reported: {}",
                problem_message(problem)
            ));
        }

        let retry = if is_of_type(problem, "rateLimited") {
            AcmeRetry::After(wait.unwrap_or(DEFAULT_RATE_LIMIT_DELAY))
        } else {
            AcmeRetry::Later
        };
        AcmeFailure {
            why: format!(
                "the certificate authority returned an error: {}",
                problem_message(problem)
            ),
            retry,
        }
    }

    /// Returns how long to wait if the order for this name has hit a rate limit of the whole
    /// account.
    ///
    /// ACME has one error type for all rate limits, so account limits are recognised by the text of
    /// the message. Any other limit applies only to this name.
    pub(super) fn account_limit(&self, name: &str) -> Option<Duration> {
        let AcmeRetry::After(wait) = self.retry else { return None };
        let is_of_account = ACCOUNT_LIMITS.iter().any(|text| self.why.contains(text));
        (is_of_account && !self.why.contains(name)).then_some(wait)
    }
}

/// Whether the CA has refused a request permanently, so that repeating it would not help.
pub(super) fn is_refusal(error: &Error) -> bool {
    let Error::Api(problem) = error else { return matches!(error, Error::Unsupported(_)) };
    if ["badNonce", "rateLimited"].iter().any(|kind| is_of_type(problem, kind)) {
        return false;
    }

    match problem.status.and_then(|status| StatusCode::from_u16(status).ok()) {
        Some(StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT) => false,
        Some(status) => status.is_client_error() || status == StatusCode::NOT_IMPLEMENTED,
        None => problem.r#type.is_some() && !is_of_type(problem, "serverInternal"),
    }
}

/// Whether a problem has this ACME error type.
pub(super) fn is_of_type(problem: &Problem, kind: &str) -> bool {
    let of =
        problem.r#type.as_deref().and_then(|it| it.strip_prefix("urn:ietf:params:acme:error:"));
    of == Some(kind)
}

/// Joins the details of a problem and of its subproblems into one message.
pub(super) fn problem_message(problem: &Problem) -> String {
    let parts = problem.subproblems.iter().filter_map(|part| part.detail.clone());
    let all: Vec<String> = problem.detail.iter().cloned().chain(parts).collect();
    match all.len() {
        0 => problem.r#type.clone().unwrap_or_else(|| "no reason given".to_owned()),
        _ => all.join("; "),
    }
}

/// The phrases in Let's Encrypt's messages that identify a rate limit of the whole account.
const ACCOUNT_LIMITS: [&str; 2] = ["too many new orders", "too many new registrations"];
/// The pause when a CA does not say for how long its rate limit lasts.
const DEFAULT_RATE_LIMIT_DELAY: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> Error {
        Error::Api(serde_json::from_str(text).unwrap())
    }

    #[test]
    fn only_account_rate_limits_affect_other_domains() {
        for (detail, applies) in [
            ("too many new orders (300) from this account in the last 3h0m0s", true),
            ("too many certificates (5) already issued for this exact set of identifiers", false),
            ("too many certificates (50) already issued for example.com", false),
            ("too many new orders for shop.example.com", false),
        ] {
            let kind = "urn:ietf:params:acme:error:rateLimited";
            let limit = problem(&format!(r#"{{"type":"{kind}","detail":"{detail}"}}"#));
            let wait = AcmeFailure::at_authority(&limit, None).account_limit("shop.example.com");
            assert_eq!(wait.is_some(), applies, "{detail}");
        }
    }

    #[test]
    fn ca_outage_or_rate_limit_is_not_treated_as_refusal() {
        for (kind, status, expected) in [
            ("unauthorized", "403", true),
            ("accountDoesNotExist", "null", true),
            ("serverInternal", "501", true),
            ("serverInternal", "503", false),
            ("serverInternal", "null", false),
            ("rateLimited", "429", false),
            ("badNonce", "400", false),
        ] {
            let text =
                format!(r#"{{"type":"urn:ietf:params:acme:error:{kind}","status":{status}}}"#);
            assert_eq!(is_refusal(&problem(&text)), expected, "{text}");
        }
        assert!(!is_refusal(&Error::Other("connection refused".into())));
    }

    #[test]
    fn only_rate_limit_errors_use_retry_after() {
        let limit =
            r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many certificates"}"#;
        let said = AcmeFailure::at_authority(&problem(limit), Some(Duration::from_secs(90)));
        assert_eq!(said.why, "the certificate authority returned an error: too many certificates");
        assert_eq!(said.retry, AcmeRetry::After(Duration::from_secs(90)));
        assert_eq!(
            AcmeFailure::at_authority(&problem(limit), None).retry,
            AcmeRetry::After(DEFAULT_RATE_LIMIT_DELAY)
        );
        let other = r#"{"type":"urn:ietf:params:acme:error:caa","detail":"a","subproblems":[
            {"type":"x","detail":"b"}]}"#;
        let said = AcmeFailure::at_authority(&problem(other), Some(Duration::from_secs(90)));
        assert_eq!((said.why.ends_with("error: a; b"), said.retry), (true, AcmeRetry::Later));
    }
}
