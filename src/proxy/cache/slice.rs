//! The slices of a large response, which are entries of their own.
//!
//! The main entry of a large response holds only the head, which determines freshness, conditional
//! requests and variants.
//!
//! Invariant: the key of a slice includes the validator and the length from that head, and a
//! response is accepted as the slice only if both match. A slice therefore never changes, and two
//! versions never mix.

use std::ops::Range;

use http::StatusCode;
use http::header::{
    ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, ETAG, HeaderMap, HeaderValue,
};

use super::range;
use super::store::{CacheEntry, CacheKey, CacheStore};
use crate::cache::policy::conditions::strong_validator;

/// The size of a slice. It is the same at all nodes, so that the slices of a child and its parent
/// line up.
pub(super) const SLICE_BYTES: usize = 1 << 20;

/// One part of one version of a response.
#[derive(Clone)]
pub(crate) struct Slice {
    /// The key of the whole response, which is also the key that is sent to a parent.
    pub(super) whole: CacheKey,
    pub(super) bytes: Range<usize>,
    pub(super) length: usize,
    validator: HeaderValue,
    /// The response's `ETag`, even if it is weak. A weak tag cannot be the `validator`, but it
    /// still distinguishes two files with the same modification date.
    tag: Option<HeaderValue>,
    coding: Option<HeaderValue>,
}

/// Whether a large response can be stored in slices.
pub(super) fn is_sliceable(
    store: &CacheStore,
    status: StatusCode,
    head: &HeaderMap,
    length: u64,
) -> bool {
    status == StatusCode::OK
        && store.max_body() >= SLICE_BYTES
        && length <= store.max_sliced()
        && head.contains_key(CONTENT_LENGTH)
        // A server may support ranges without sending `Accept-Ranges` (RFC 9110, section 14.3).
        && head.get(ACCEPT_RANGES).is_none_or(|unit| unit == "bytes")
        && strong_validator(head).is_some()
}

impl Slice {
    /// Returns the slice that contains `offset`. `whole` and `entry` are the key and the head entry
    /// of the response.
    pub(super) fn at(offset: usize, whole: CacheKey, entry: &CacheEntry) -> Option<Slice> {
        let length = entry.sliced_length().filter(|length| offset < *length)?;
        let start = offset - offset % SLICE_BYTES;

        let head = &entry.headers;
        let validator = strong_validator(head)?.clone();
        let coding = head.get(CONTENT_ENCODING).cloned();

        Some(Slice {
            whole,
            bytes: start..length.min(start + SLICE_BYTES),
            length,
            validator,
            tag: head.get(ETAG).cloned(),
            coding,
        })
    }

    pub(super) fn key(&self) -> CacheKey {
        let coding = self.coding.as_ref().map_or(&[][..], HeaderValue::as_bytes);
        let range = range::content_range(&self.bytes, self.length);
        CacheKey::of(&[
            b"slice",
            &self.whole.0,
            self.validator.as_bytes(),
            self.tag.as_ref().map_or(&[], HeaderValue::as_bytes),
            coding,
            range.as_bytes(),
        ])
    }

    /// Whether a response is exactly this slice. `bytes` is the length of the response body.
    pub(super) fn matches_response(
        &self,
        status: StatusCode,
        head: &HeaderMap,
        bytes: Option<u64>,
    ) -> bool {
        status == StatusCode::PARTIAL_CONTENT
            && bytes == Some(self.bytes.len() as u64)
            && head.get(CONTENT_RANGE) == Some(&range::content_range(&self.bytes, self.length))
            && self.is_version_of(head)
    }

    /// Whether a response is the whole file that this slice belongs to.
    pub(super) fn is_in(&self, status: StatusCode, head: &HeaderMap, bytes: Option<u64>) -> bool {
        status == StatusCode::OK && bytes == Some(self.length as u64) && self.is_version_of(head)
    }

    fn is_version_of(&self, head: &HeaderMap) -> bool {
        head.get(CONTENT_ENCODING) == self.coding.as_ref()
            && head.get(ETAG) == self.tag.as_ref()
            && strong_validator(head) == Some(&self.validator)
    }
}
