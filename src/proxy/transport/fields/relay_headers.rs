//! The fields that nodes add to requests and responses which they relay to each other.
//!
//! Clients and targets neither see these fields nor can set them. `headers` drops them from a
//! client's request, and a relay drops them from a target's response.

use std::str::FromStr;
use std::time::Duration;

use http::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue};
use tradewind_rules::filters::header_removal::remove_matching;

use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::{FieldSink, TRACEPARENT, is_hop_by_hop};

/// The target's address, as `TargetAddress` formats it.
pub(crate) const TARGET: HeaderName = HeaderName::from_static("tradewind-target");
/// The rule that names the target.
pub(crate) const RULE: HeaderName = HeaderName::from_static("tradewind-rule");
/// The timeout for the response head in milliseconds, followed by the total timeout if there is
/// one.
pub(crate) const DEADLINE: HeaderName = HeaderName::from_static("tradewind-deadline");
/// The hexadecimal digest of the rule's settings for the target. The relay uses it to select the
/// version of the rule.
pub(crate) const SETTINGS: HeaderName = HeaderName::from_static("tradewind-settings");
/// Has the value `1` if the relay may retry the request after a reused connection to the target has
/// broken.
pub(crate) const REPEATABLE: HeaderName = HeaderName::from_static("tradewind-repeatable");
/// The header that identifies one replica of a target by its tag. A request names the replica from
/// the sticky cookie, and a response names the replica that answered.
pub(crate) const REPLICA: HeaderName = HeaderName::from_static("tradewind-replica");
/// The key by which the `hash` policy chooses among the replicas of the target.
pub(crate) const KEY: HeaderName = HeaderName::from_static("tradewind-key");
/// The name of the response header with which the target may ask for a replay.
pub(crate) const REPLAY: HeaderName = HeaderName::from_static("tradewind-replay");
/// Marks a request for the relay's health report, and the response that carries the report.
pub(crate) const HEALTH: HeaderName = HeaderName::from_static("tradewind-health");
/// The time after which the relay must drop a request with an unsafe method (see
/// `exchange::expiry`). In a response, the field confirms that the relay enforces it.
pub(crate) const EXPIRY: HeaderName = HeaderName::from_static("tradewind-expiry");
/// Marks a request that only asks the relay to test the target. The value names the test.
pub(crate) const TEST: HeaderName = HeaderName::from_static("tradewind-test");
/// Pads a test request and its response to make them large.
pub(crate) const PADDING: HeaderName = HeaderName::from_static("tradewind-padding");
/// Carries a `RelayFailure` if the relay has no response from the target.
pub(crate) const FAILURE: HeaderName = HeaderName::from_static("tradewind-failure");
/// Milliseconds for which the relay waited for the target.
pub(crate) const WAITED: HeaderName = HeaderName::from_static("tradewind-waited");

/// Why a relay has no response from the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayFailure {
    /// This relay does not forward the request, but another relay might.
    Relay,
    /// A request with an unsafe method has arrived after its expiry.
    Expired,
    /// The target failed. `unsent` is true if it has not processed the request.
    Target { failure: RequestFailure, unsent: bool },
}

impl RelayFailure {
    /// Parses the failure that a relay reports in its response, if any.
    pub(crate) fn of(headers: &HeaderMap) -> Option<RelayFailure> {
        let said = headers.get(FAILURE)?.to_str().unwrap_or_default();
        if said == EXPIRED {
            return Some(RelayFailure::Expired);
        }

        let (cause, unsent) = match said.strip_suffix(UNSENT) {
            Some(cause) => (cause, true),
            None => (said, false),
        };
        let failure = TARGET_FAILURES.into_iter().find(|failure| failure.cause() == cause);
        // An unknown cause may come from a later release, and is not blamed on the target.
        Some(
            failure.map_or(RelayFailure::Relay, |failure| RelayFailure::Target { failure, unsent }),
        )
    }

    pub(crate) fn value(self) -> HeaderValue {
        let (failure, unsent) = match self {
            RelayFailure::Relay => return HeaderValue::from_static("relay"),
            RelayFailure::Expired => return HeaderValue::from_static(EXPIRED),
            RelayFailure::Target { failure, unsent } => (failure, unsent),
        };

        let text = format!("{}{}", failure.cause(), if unsent { UNSENT } else { "" });
        HeaderValue::from_bytes(text.as_bytes()).unwrap_or(HeaderValue::from_static("relay"))
    }
}

/// How long a relay's rules may lag behind this node's rules without causing failed requests.
pub(crate) const PROPAGATION_TIME: Duration = Duration::from_secs(3);

/// Parses the field `name` as a decimal number.
pub(crate) fn number<T: FromStr>(headers: &HeaderMap, name: &HeaderName) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Reports how long this node has waited for the target.
pub(crate) fn set_waited(headers: &mut HeaderMap, waited: Duration) {
    let value = HeaderValue::from_bytes(format!("{:.1}", waited.as_secs_f64() * 1e3).as_bytes());
    headers.extend(value.map(|value| (WAITED, value)));
}

/// Removes all `tradewind-*` fields.
pub(crate) fn remove_all(headers: &mut HeaderMap) {
    remove_matching(headers, |name| is_between_nodes(name.as_str()));
}

/// Whether only nodes may send this field. `name` must be in lower case.
pub(crate) fn is_between_nodes(name: &str) -> bool {
    name.starts_with("tradewind-")
}

/// Writes the header fields of a relayed request for the target. The sending node has already
/// prepared them.
pub(crate) fn pass_on(
    received: &HeaderMap,
    host: Option<&HeaderValue>,
    traceparent: Option<&HeaderValue>,
    out: &mut impl FieldSink,
) {
    if let Some(host) = host {
        out.add(&HOST, host);
    }

    for (name, value) in received {
        let is_framing = *name == HOST || *name == CONTENT_LENGTH || is_hop_by_hop(name);
        let is_replaced = traceparent.is_some() && *name == TRACEPARENT;
        if !is_framing && !is_replaced && !is_between_nodes(name.as_str()) {
            out.add(name, value);
        }
    }

    if let Some(context) = traceparent {
        out.add(&TRACEPARENT, context);
    }
}

/// The suffix that `tradewind-failure` has if the target has not processed the request.
const UNSENT: &str = ";unsent";
const EXPIRED: &str = "expired";

/// The target failures that a relay can report. Each has a distinct `cause`.
const TARGET_FAILURES: [RequestFailure; 13] = [
    RequestFailure::NoTarget,
    RequestFailure::NameUnknown,
    RequestFailure::AddressRefused,
    RequestFailure::ConnectRefused,
    RequestFailure::ConnectTimeout,
    RequestFailure::TlsFailed,
    RequestFailure::TlsCertificate,
    RequestFailure::NoUpgrade,
    RequestFailure::ConnectionEnded,
    RequestFailure::BadResponse,
    RequestFailure::HeadTooLarge,
    RequestFailure::ResponseTimeout,
    RequestFailure::SlowRequest,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_failure_header_round_trips() {
        let read = |value| RelayFailure::of(&HeaderMap::from_iter([(FAILURE, value)]));
        for failure in TARGET_FAILURES {
            for unsent in [false, true] {
                let said = RelayFailure::Target { failure, unsent };
                assert_eq!(read(said.value()), Some(said));
            }
        }
        for own in [RelayFailure::Relay, RelayFailure::Expired] {
            assert_eq!(read(own.value()), Some(own));
        }
        assert_eq!(read(HeaderValue::from_static("of_tomorrow")), Some(RelayFailure::Relay));
        assert_eq!(RelayFailure::of(&HeaderMap::new()), None);
    }
}
