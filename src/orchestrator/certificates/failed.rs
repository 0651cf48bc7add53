//! Why a certificate could not be ordered, for people, and when to try again.

use std::time::Duration;

use instant_acme::{Error, Problem};

/// Why an attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failed {
    /// Cause and evidence, for people.
    pub(super) why: String,
    pub(super) retry: Retry,
}

/// When the next attempt is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// Soon: the CA was not asked for anything.
    Soon,
    /// After a pause that grows: CAs limit attempts that fail.
    Later,
    /// As the CA says.
    After(Duration),
}

impl Failed {
    /// Before the CA was asked.
    pub(super) fn early(why: impl Into<String>) -> Failed {
        Failed { why: why.into(), retry: Retry::Soon }
    }

    /// An attempt that counts.
    pub(super) fn late(why: impl Into<String>) -> Failed {
        Failed { why: why.into(), retry: Retry::Later }
    }

    /// What the CA answered; `wait` is what it said in its last refusal.
    pub(super) fn at_authority(error: &Error, wait: Option<Duration>) -> Failed {
        let Error::Api(problem) = error else {
            let text = match error {
                Error::Timeout(_) => "it did not decide in time".to_owned(),
                other => other.to_string(),
            };
            return Failed::late(format!("the certificate authority cannot be used: {text}"));
        };
        let is_limit = is_of_type(problem, "rateLimited");
        let retry = match wait.filter(|_| is_limit) {
            Some(wait) => Retry::After(wait),
            None if is_limit => Retry::After(DEFAULT_RATE_LIMIT_DELAY),
            None => Retry::Later,
        };
        Failed { why: format!("the certificate authority says: {}", words(problem)), retry }
    }
}

/// Whether a problem is of this type of ACME.
pub(super) fn is_of_type(problem: &Problem, kind: &str) -> bool {
    let of =
        problem.r#type.as_deref().and_then(|it| it.strip_prefix("urn:ietf:params:acme:error:"));
    of == Some(kind)
}

/// What a problem says, with its parts.
pub(super) fn words(problem: &Problem) -> String {
    let parts = problem.subproblems.iter().filter_map(|part| part.detail.clone());
    let all: Vec<String> = problem.detail.iter().cloned().chain(parts).collect();
    match all.len() {
        0 => problem.r#type.clone().unwrap_or_else(|| "no reason".to_owned()),
        _ => all.join("; "),
    }
}

/// The pause when a CA does not say for how long its rate limit lasts.
const DEFAULT_RATE_LIMIT_DELAY: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> Error {
        Error::Api(serde_json::from_str(text).unwrap())
    }

    #[test]
    fn limits_of_the_authority_are_respected() {
        let limit =
            r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many certificates"}"#;
        let said = Failed::at_authority(&problem(limit), Some(Duration::from_secs(90)));
        assert_eq!(said.why, "the certificate authority says: too many certificates");
        assert_eq!(said.retry, Retry::After(Duration::from_secs(90)));
        assert_eq!(
            Failed::at_authority(&problem(limit), None).retry,
            Retry::After(DEFAULT_RATE_LIMIT_DELAY)
        );
        let other = r#"{"type":"urn:ietf:params:acme:error:caa","detail":"a","subproblems":[
            {"type":"x","detail":"b"}]}"#;
        let said = Failed::at_authority(&problem(other), Some(Duration::from_secs(90)));
        assert_eq!((said.why.ends_with("says: a; b"), said.retry), (true, Retry::Later));
    }
}
