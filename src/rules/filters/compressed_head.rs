//! Adjusts the headers of a compressed response, and of a 304 that revalidates one.
//!
//! A cache replaces its stored headers with those of a 304, so a 304 needs the `ETag` and the
//! `Vary` of its 200 (RFC 9110, section 15.4.5). These depend on whether the 200 was compressed. A
//! 304 seldom states the type and length that decided this, so it is inferred from the tag in
//! `If-None-Match`.

use http::StatusCode;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, ETAG, HeaderMap, HeaderName, HeaderValue, IF_NONE_MATCH,
};

use super::coding::{AcceptEncoding, Coding, CompressResponse};
use super::entity_tag::{self, CompressedTag};
use super::header_removal::remove_matching;
use super::vary::vary_by;

/// Whether the response that a client has cached is compressed.
enum StoredForm {
    /// The client has the compressed form, with this entity tag.
    Compressed(HeaderValue),
    Uncompressed,
    /// The client revalidates by date, or with a tag that is the same for all forms.
    Unknown,
}

/// Changes the head of a response whose body is compressed.
pub fn set_coding(head: &mut HeaderMap, coding: Coding) {
    let tag = head.get(ETAG).and_then(|tag| entity_tag::compressed(tag, coding));
    describe_compressed(head, tag);
    head.insert(CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
}

/// Adjusts the head of a 304 to the form of the response that the client has stored.
///
/// `restored` has the tags of compressed responses that were changed back to the target's tags in
/// the request's `If-None-Match`. `filter` is the compression filter that applies to the request.
pub fn confirm(
    head: &mut HeaderMap,
    request: &HeaderMap,
    restored: &[CompressedTag],
    filter: Option<&dyn CompressResponse>,
) {
    let filter = filter.filter(|filter| filter.is_suitable(StatusCode::NOT_MODIFIED, head, None));
    if filter.is_none() && restored.is_empty() {
        return;
    }

    let coding = filter.and_then(|filter| AcceptEncoding::of(request).best(filter.codings()));
    match (stored_form(head, request, restored), coding) {
        (StoredForm::Compressed(tag), _) => describe_compressed(head, Some(tag)),
        // The client accepts compression, yet it was sent the uncompressed form. So this response
        // is never compressed, and needs no `Vary`.
        (StoredForm::Uncompressed, Some(_)) => return,
        (StoredForm::Unknown, Some(coding)) => {
            let tag = head.get(ETAG).and_then(|tag| entity_tag::compressed(tag, coding));
            describe_compressed(head, tag);
        }
        // Other clients may get this response compressed, so add `Vary` to be safe. A needless one
        // only costs cache space, but without it a cache may send the wrong coding.
        (StoredForm::Uncompressed | StoredForm::Unknown, None) => {}
    }

    vary_by(head, &ACCEPT_ENCODING);
}

fn stored_form(head: &HeaderMap, request: &HeaderMap, restored: &[CompressedTag]) -> StoredForm {
    let Some(tag) = head.get(ETAG).filter(|tag| tag.as_bytes().starts_with(b"\"")) else {
        return StoredForm::Unknown;
    };

    let is_sent = |tag: &HeaderValue| {
        request.get_all(IF_NONE_MATCH).iter().any(|list| entity_tag::is_listed(list, tag))
    };
    let sent = restored.iter().find(|sent| sent.original == tag.as_bytes());
    let compressed = sent.and_then(|sent| entity_tag::compressed(tag, sent.coding));

    match compressed.or_else(|| entity_tag::weakened(tag).filter(is_sent)) {
        Some(compressed) => StoredForm::Compressed(compressed),
        None if is_sent(tag) => StoredForm::Uncompressed,
        None => StoredForm::Unknown,
    }
}

/// Whether a header describes the uncompressed body, so that compression invalidates it.
fn describes_uncompressed_body(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "accept-ranges"
            | "content-length"
            | "content-digest"
            | "content-md5"
            | "digest"
            | "repr-digest"
    )
}

fn describe_compressed(head: &mut HeaderMap, tag: Option<HeaderValue>) {
    remove_matching(head, describes_uncompressed_body);
    if let Some(tag) = tag {
        head.insert(ETAG, tag);
    }
}
