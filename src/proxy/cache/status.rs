//! What the cache has done with a request, and its `Cache-Status` field (RFC 9211).

use std::io::Write;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_telemetry::access_log::json_text;

use super::bypass::Bypass;
use crate::cache::policy::unstored::Unstored;

pub(crate) const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

/// What the cache has done with a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheStatus {
    pub(crate) result: CacheResult,
    /// Why the request was forwarded; `None` for a hit.
    pub(crate) forward: Option<Forward>,
    /// The status of the response to the forwarded request.
    pub(crate) forward_status: Option<StatusCode>,
    /// Seconds for which the response stays fresh; negative if it is stale.
    pub(crate) ttl: Option<i64>,
    /// Whether the response is stored, or will be once its body is complete.
    pub(crate) is_stored: bool,
    pub(crate) unstored: Option<Unstored>,
    /// Whether a stale response takes the place of a failure.
    pub(crate) hides_failure: bool,
}

/// Why a request was forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forward {
    Bypass(Bypass),
    UriMiss,
    VaryMiss,
    Stale,
}

impl CacheStatus {
    /// The status of a response that was served from an entry without waiting for a target.
    pub(super) fn hit(result: CacheResult, ttl: i64) -> CacheStatus {
        CacheStatus {
            forward: None,
            ttl: Some(ttl),
            ..CacheStatus::forwarded(result, Forward::Stale)
        }
    }

    /// The status of a request that was forwarded, or that waited for another request's fetch.
    pub(crate) fn forwarded(result: CacheResult, forward: Forward) -> CacheStatus {
        CacheStatus {
            result,
            forward: Some(forward),
            forward_status: None,
            ttl: None,
            is_stored: false,
            unstored: None,
            hides_failure: false,
        }
    }

    /// Appends this node's value to `Cache-Status`, after the values of caches nearer to the
    /// target.
    pub(crate) fn append_to(&self, node: &str, headers: &mut HeaderMap) {
        // Begin with the quoted node name, and whether the request was a hit or was forwarded.
        let mut text = Vec::with_capacity(node.len() + USUAL_BYTES);
        text.push(b'"');
        text.extend_from_slice(node.as_bytes());
        text.push(b'"');

        text.extend_from_slice(match self.forward {
            None => b"; hit".as_slice(),
            Some(Forward::Bypass(Bypass::Method)) => b"; fwd=method",
            Some(Forward::Bypass(_)) => b"; fwd=bypass",
            Some(Forward::UriMiss) => b"; fwd=uri-miss",
            Some(Forward::VaryMiss) => b"; fwd=vary-miss",
            Some(Forward::Stale) => b"; fwd=stale",
        });

        // Add the optional parameters. Writing to a vector cannot fail.
        if let Some(status) = self.forward_status {
            let _ = write!(text, "; fwd-status={}", status.as_str());
        }
        if let Some(ttl) = self.ttl {
            // Avoid `write!`, which costs several times as much, because every hit gets here.
            text.extend_from_slice(if ttl < 0 { b"; ttl=-" } else { b"; ttl=" });
            json_text::number(ttl.unsigned_abs(), &mut text);
        }

        if self.is_stored {
            text.extend_from_slice(b"; stored");
        }
        if self.result == CacheResult::Collapsed {
            text.extend_from_slice(b"; collapsed");
        }
        if let Some(detail) = self.detail() {
            let _ = write!(text, "; detail={detail}");
        }

        if let Ok(value) = HeaderValue::from_bytes(&text) {
            headers.append(CACHE_STATUS, value);
        }
    }

    fn detail(&self) -> Option<&'static str> {
        match self.forward {
            Some(Forward::Bypass(Bypass::Method)) => None,
            Some(Forward::Bypass(reason)) => Some(reason.name()),
            _ if self.hides_failure => Some("stale_if_error"),
            _ => self.unstored.map(Unstored::name),
        }
    }
}

/// The capacity that the `Cache-Status` parameters of a hit need.
const USUAL_BYTES: usize = 32;
