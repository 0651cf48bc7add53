//! Detects forwarding loops from Via (RFC 9110, section 7.6.3) and CDN-Loop (RFC 8586).
//!
//! A request may legitimately pass a node more than once, as when a front end calls another host or
//! path with the headers that it has received. Passes are therefore counted.

use http::header::{HeaderMap, VIA};

use crate::transport::fields::headers::{CDN_LOOP, members};

/// How many times a request may pass one node. The limit is low because loops can multiply: if a
/// target makes two requests for each that it receives, the loop ends after 2^5 requests.
const MAX_PASSES: usize = 5;
/// How many proxies a request may pass in all, which ends a loop through many nodes.
const MAX_HOPS: usize = 16;

/// Whether a request has passed this node (named `own`) too often, or has passed too many proxies.
/// Via and CDN-Loop are counted separately, because a proxy in the loop may drop one of them.
pub(crate) fn is_loop(headers: &HeaderMap, own: &[u8]) -> bool {
    // A CDN-Loop entry is an id with parameters. A Via entry is a protocol followed by a name.
    let cdn_loop = members(headers, &CDN_LOOP).filter_map(|hop| hop.split(|b| *b == b';').next());
    let via = members(headers, &VIA)
        .filter_map(|hop| hop.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty()).nth(1));
    is_at_limit(cdn_loop, own) || is_at_limit(via, own)
}

fn is_at_limit<'h>(names: impl Iterator<Item = &'h [u8]>, own: &[u8]) -> bool {
    let mut hops = 0;
    let mut passes = 0;
    for name in names {
        hops += 1;
        passes += usize::from(name.trim_ascii() == own);
    }
    passes >= MAX_PASSES || hops >= MAX_HOPS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether `fra1` refuses a request that has each of these fields so many times.
    fn refuses(fields: &[(&'static str, &str)], times: usize) -> bool {
        let mut headers = HeaderMap::new();
        for (name, value) in fields.repeat(times) {
            headers.append(name, value.parse().unwrap());
        }
        is_loop(&headers, b"fra1")
    }

    #[test]
    fn loop_is_detected_after_repeated_passes_through_node() {
        let (cdn_loop, via) = (("cdn-loop", "a, fra1 ; x=1"), ("via", "1.1 a, 2.0  fra1 (x)"));
        for fields in [&[cdn_loop][..], &[via], &[cdn_loop, via]] {
            assert!(!refuses(fields, MAX_PASSES - 1), "{fields:?}");
            assert!(refuses(fields, MAX_PASSES), "{fields:?}");
        }
    }

    #[test]
    fn other_proxies_only_count_towards_hop_limit() {
        for field in [("cdn-loop", "fra10"), ("via", "1.1 fra10"), ("via", "1.1 a (fra1)")] {
            assert!(!refuses(&[field], MAX_HOPS - 1), "{field:?}");
            assert!(refuses(&[field], MAX_HOPS), "{field:?}");
        }
    }
}
