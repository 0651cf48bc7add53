//! Derives entity tags for compressed responses, and restores the target's tags in requests (RFC
//! 9110, section 8.8.3).
//!
//! The target's `"x"` becomes `W/"x-tw-gzip"`. The tag is weak because the compressed bytes depend
//! on how the body arrives. The suffix distinguishes it from a weak tag of the target, which must
//! stay unchanged, and from the `-gzip` that Apache and Caddy append.
//!
//! Invariant: only tags with the `-tw-` suffix are changed in requests. The suffix alone identifies
//! them, so any node can restore them, whichever rule matches the request.

use std::ops::Range;

use http::HeaderValue;

use super::coding::Coding;

const WEAK: &[u8] = b"W/";
/// The separator between the target's tag and the name of the coding.
const CODING_SEPARATOR: &[u8] = b"-tw-";

/// A tag of a compressed response that a client has sent back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressedTag {
    /// The target's tag, with its quotes.
    pub(crate) original: Vec<u8>,
    pub(crate) coding: Coding,
}

/// Returns the tag for the compressed form of a response. Returns `None` if the target's tag is
/// weak or malformed, and therefore stays unchanged.
pub(super) fn compressed(tag: &HeaderValue, coding: Coding) -> Option<HeaderValue> {
    let opaque = tag.as_bytes().strip_circumfix(b"\"", b"\"")?;
    let parts = [WEAK, b"\"", opaque, CODING_SEPARATOR, coding.name().as_bytes(), b"\""];
    HeaderValue::from_bytes(&parts.concat()).ok()
}

/// The weak form of a strong tag, which a browser may have stored with a compressed response.
pub(super) fn weakened(tag: &HeaderValue) -> Option<HeaderValue> {
    HeaderValue::from_bytes(&[WEAK, tag.as_bytes()].concat()).ok()
}

/// Whether a list of tags contains exactly this tag.
pub(super) fn is_listed(list: &HeaderValue, tag: &HeaderValue) -> bool {
    positions(list.as_bytes()).any(|position| list.as_bytes()[position] == *tag.as_bytes())
}

/// Restores the target's original tags in `list`, for all compressed tags with a `wanted` coding.
/// Returns the replaced tags. The rest of the value stays as it was sent.
pub fn restore(
    list: &mut HeaderValue,
    mut wanted: impl FnMut(Coding) -> bool,
) -> Vec<CompressedTag> {
    let sent = list.as_bytes();

    let mut found = Vec::new();
    let mut restored = Vec::new();
    let mut copied = 0;
    for position in positions(sent) {
        let Some(tag) = parse(&sent[position.clone()]) else { continue };
        if wanted(tag.coding) {
            restored.extend_from_slice(&sent[copied..position.start]);
            restored.extend_from_slice(&tag.original);
            copied = position.end;
            found.push(tag);
        }
    }

    if !found.is_empty() {
        restored.extend_from_slice(&sent[copied..]);
        // The conversion cannot fail, because all parts come from a valid header value.
        if let Ok(restored) = HeaderValue::from_bytes(&restored) {
            *list = restored;
        }
    }

    found
}

/// Parses a tag that `compressed` has made. The `W/` is optional, because some clients drop it.
fn parse(tag: &[u8]) -> Option<CompressedTag> {
    let unclosed = tag.trim_prefix(WEAK).strip_suffix(b"\"")?;
    Coding::ALL.into_iter().find_map(|coding| {
        let original =
            unclosed.strip_suffix(coding.name().as_bytes())?.strip_suffix(CODING_SEPARATOR)?;
        Some(CompressedTag { original: [original, b"\""].concat(), coding })
    })
}

/// The byte range of each tag in a list, including `W/` and the quotes. A tag may contain commas.
fn positions(value: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut quotes = (0..value.len()).filter(move |at| value[*at] == b'"');
    std::iter::from_fn(move || {
        let open = quotes.next()?;
        let start = if value[..open].ends_with(WEAK) { open - WEAK.len() } else { open };
        Some(start..quotes.next()? + 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etag_of_compressed_response_round_trips() {
        for original in [r#""x""#, r#""""#, r#""a,W/""#, r#""x-gzip""#, r#""x-tw-br""#] {
            for coding in Coding::ALL {
                let mut tag = compressed(&HeaderValue::from_static(original), coding).unwrap();
                assert!(tag.as_bytes().starts_with(WEAK), "{tag:?}");
                let found = restore(&mut tag, |_| true);
                assert_eq!(found, [CompressedTag { original: original.into(), coding }]);
                assert_eq!(tag, original);
            }
        }
        for kept in [r#"W/"x""#, "x", "\"", ""] {
            assert_eq!(compressed(&HeaderValue::from_static(kept), Coding::Gzip), None, "{kept}");
        }
    }

    #[test]
    fn etag_list_restores_only_selected_encodings() {
        for (sent, expected) in [
            (r#""a", W/"b,c-tw-gzip",W/"d" , "e-tw-br""#, r#""a", "b,c",W/"d" , "e""#),
            (r#"</a> (<urn:lock> [W/"x-tw-gzip"])"#, r#"</a> (<urn:lock> ["x"])"#),
            (r#"W/"x-tw-zstd", W/"x-tw-br""#, r#"W/"x-tw-zstd", "x""#),
            (r#"W/"x-gzip", "x-tw-", W/"x-tw-gzip"#, r#"W/"x-gzip", "x-tw-", W/"x-tw-gzip"#),
            ("*", "*"),
        ] {
            let mut list = HeaderValue::from_static(sent);
            restore(&mut list, |coding| coding != Coding::Zstd);
            assert_eq!(list, expected);
        }
    }
}
