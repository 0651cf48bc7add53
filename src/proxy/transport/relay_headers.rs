//! The fields that nodes add to requests and responses which they relay to each other.
//!
//! Neither clients nor targets see them, and none of them counts that a client or a target has sent:
//! `headers` drops those of clients, and a relay those of targets.

use std::str::FromStr;
use std::time::Duration;

use http::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue};
use tradewind_rules::filters::header_removal::remove_matching;

use crate::transport::failure::Failure;
use crate::transport::headers::{Fields, TRACEPARENT, is_hop_by_hop};

/// The target, as `TargetAddress` shows it.
pub(crate) const TARGET: HeaderName = HeaderName::from_static("tradewind-target");
/// The rule that names the target.
pub(crate) const RULE: HeaderName = HeaderName::from_static("tradewind-rule");
/// Milliseconds for the head of the response, and for the whole response if they are limited.
pub(crate) const DEADLINE: HeaderName = HeaderName::from_static("tradewind-deadline");
/// The digest of the rule's settings for the target, in hexadecimal. It selects among versions.
pub(crate) const SETTINGS: HeaderName = HeaderName::from_static("tradewind-settings");
/// `1` if the relay may send the request again after a kept connection to the target has broken.
pub(crate) const REPEATABLE: HeaderName = HeaderName::from_static("tradewind-repeatable");
/// In a request, the tag of the replica that the sticky cookie names. In a response, that of its sender.
pub(crate) const REPLICA: HeaderName = HeaderName::from_static("tradewind-replica");
/// The key by which the `hash` policy chooses among the replicas of the target.
pub(crate) const KEY: HeaderName = HeaderName::from_static("tradewind-key");
/// Marks a request for the relay's health report, and the response that carries the report.
pub(crate) const HEALTH: HeaderName = HeaderName::from_static("tradewind-health");
/// In a write, when the relay shall drop it (`exchange::expiry`). In the response, that the relay does so.
pub(crate) const EXPIRY: HeaderName = HeaderName::from_static("tradewind-expiry");
/// The question of a request that only asks the relay to test the target.
pub(crate) const TEST: HeaderName = HeaderName::from_static("tradewind-test");
/// Makes such a request and its response large.
pub(crate) const PADDING: HeaderName = HeaderName::from_static("tradewind-padding");
/// Why there is no response of the target.
pub(crate) const FAILURE: HeaderName = HeaderName::from_static("tradewind-failure");
/// Milliseconds for which the relay waited for the target.
pub(crate) const WAITED: HeaderName = HeaderName::from_static("tradewind-waited");

/// Why there is no response of the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayFailure {
    /// This relay does not pass the request on. Another one may.
    Relay,
    /// The write has arrived after its expiry.
    Expired,
    /// The target failed; `unsent`: without having processed the request.
    Target { failure: Failure, unsent: bool },
}

impl RelayFailure {
    /// What a relay says in its response.
    pub(crate) fn of(headers: &HeaderMap) -> Option<RelayFailure> {
        let said = headers.get(FAILURE)?.to_str().unwrap_or_default();
        if said == EXPIRED {
            return Some(RelayFailure::Expired);
        }
        let (cause, unsent) = match said.strip_suffix(UNSENT) {
            Some(cause) => (cause, true),
            None => (said, false),
        };
        let failure = OF_TARGETS.into_iter().find(|failure| failure.cause() == cause);
        // What a later release says is no reason to blame the target.
        Some(
            failure.map_or(RelayFailure::Relay, |failure| RelayFailure::Target { failure, unsent }),
        )
    }

    pub(crate) fn value(self) -> HeaderValue {
        let RelayFailure::Target { failure, unsent } = self else {
            return HeaderValue::from_static(if self == RelayFailure::Expired {
                EXPIRED
            } else {
                "relay"
            });
        };
        let text = format!("{}{}", failure.cause(), if unsent { UNSENT } else { "" });
        HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static("relay"))
    }
}

/// How much later than this node a relay may receive a change without failed requests.
pub(crate) const PROPAGATION_TIME: Duration = Duration::from_secs(3);

/// The value of a field that is a decimal number.
pub(crate) fn number<T: FromStr>(headers: &HeaderMap, name: &HeaderName) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Removes all fields of this kind.
pub(crate) fn remove_all(headers: &mut HeaderMap) {
    remove_matching(headers, |name| is_between_nodes(name.as_str()));
}

/// Whether only nodes may send a field of this name, in lower case.
pub(crate) fn is_between_nodes(name: &str) -> bool {
    name.starts_with("tradewind-")
}

/// Writes the fields for a target that another node has made ready for it.
pub(crate) fn pass_on(
    received: &HeaderMap,
    host: Option<&HeaderValue>,
    traceparent: Option<&HeaderValue>,
    out: &mut impl Fields,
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

/// Follows a cause where the target has not processed the request.
const UNSENT: &str = ";unsent";
const EXPIRED: &str = "expired";

/// How a target can fail, each with a cause of its own.
const OF_TARGETS: [Failure; 13] = [
    Failure::NoTarget,
    Failure::NameUnknown,
    Failure::AddressRefused,
    Failure::ConnectRefused,
    Failure::ConnectTimeout,
    Failure::TlsFailed,
    Failure::TlsCertificate,
    Failure::NoUpgrade,
    Failure::ConnectionEnded,
    Failure::BadResponse,
    Failure::HeadTooLarge,
    Failure::ResponseTimeout,
    Failure::SlowRequest,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_says_why_and_whether_the_request_was_processed() {
        let read = |value| RelayFailure::of(&HeaderMap::from_iter([(FAILURE, value)]));
        for failure in OF_TARGETS {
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
