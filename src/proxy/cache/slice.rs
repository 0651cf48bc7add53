//! The slices of a large response, which are entries of their own.
//!
//! The entry of such a response has only its head. That decides on freshness, conditions and variants.
//! Invariant: the key of a slice includes the validator and the length in that head, and only a response
//! with the same ones is accepted for it. So a slice never changes, and two versions never mix.

use std::ops::Range;

use http::StatusCode;
use http::header::{
    ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, ETAG, HeaderMap, HeaderValue,
};
use tradewind_routing::cache::conditions::strong_validator;

use super::range;
use super::store::{CacheKey, CacheStore, Entry};

/// The same at all nodes, so that a parent answers a slice from one of its own.
pub(super) const SLICE_BYTES: usize = 1 << 20;

/// One part of one version of a response.
#[derive(Clone)]
pub(crate) struct Slice {
    /// The key of the whole response, by which a parent knows it.
    pub(super) whole: CacheKey,
    pub(super) bytes: Range<usize>,
    pub(super) length: usize,
    validator: HeaderValue,
    /// A weak one is not the validator, but it can tell two files of the same date apart.
    tag: Option<HeaderValue>,
    coding: Option<HeaderValue>,
}

/// Whether a response of this length is stored in slices.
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
        // A server need not announce ranges (RFC 9110, section 14.3).
        && head.get(ACCEPT_RANGES).is_none_or(|unit| unit == "bytes")
        && strong_validator(head).is_some()
}

impl Slice {
    /// The slice with this offset of the response that has this key and entry.
    pub(super) fn at(offset: usize, whole: CacheKey, entry: &Entry) -> Option<Slice> {
        let (head, length) =
            (&entry.headers, entry.sliced_length().filter(|length| offset < *length)?);
        let start = offset - offset % SLICE_BYTES;
        let (validator, coding) =
            (strong_validator(head)?.clone(), head.get(CONTENT_ENCODING).cloned());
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

    /// Whether a response with this head and so many bytes is this slice.
    pub(super) fn is(&self, status: StatusCode, head: &HeaderMap, bytes: Option<u64>) -> bool {
        status == StatusCode::PARTIAL_CONTENT
            && bytes == Some(self.bytes.len() as u64)
            && head.get(CONTENT_RANGE) == Some(&range::content_range(&self.bytes, self.length))
            && self.is_version_of(head)
    }

    /// Whether such a response is the whole file that this slice belongs to.
    pub(super) fn is_in(&self, status: StatusCode, head: &HeaderMap, bytes: Option<u64>) -> bool {
        status == StatusCode::OK && bytes == Some(self.length as u64) && self.is_version_of(head)
    }

    fn is_version_of(&self, head: &HeaderMap) -> bool {
        head.get(CONTENT_ENCODING) == self.coding.as_ref()
            && head.get(ETAG) == self.tag.as_ref()
            && strong_validator(head) == Some(&self.validator)
    }
}
