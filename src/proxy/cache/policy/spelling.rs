//! Normalises paths and queries for comparison with purges.
//!
//! Targets serve the same content for many spellings of a URL, and each spelling has its own cache
//! entry. A purge covers all spellings, because purging too much only costs misses. Cache keys
//! never use this normal form.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// Percent-decodes a path, and removes `;parameters` and empty segments. The root becomes the empty
/// string.
pub(super) fn path(path: &str) -> Cow<'_, str> {
    if !path.contains(['%', ';', '\\']) && !path.contains("//") {
        return Cow::Borrowed(path.trim_end_matches('/'));
    }

    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let names = decoded.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
    names.filter(|name| !matches!(*name, "" | ".")).flat_map(|name| ["/", name]).collect()
}

/// Percent-decodes a query, and removes empty parameters. An `&` within a parameter stays encoded.
pub(super) fn query(query: &str) -> String {
    let decode = |pair| percent_decode_str(pair).decode_utf8_lossy();
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| decode(pair).replace('&', "%26").replace('+', " "));
    pairs.collect::<Vec<_>>().join("&")
}

/// Whether two queries differ only in the parameters named in `ignored`. All three arguments must
/// be normalised by `query`.
pub(super) fn is_same_without(ignored: &str, one: &str, other: &str) -> bool {
    let is_kept = |pair: &&str| {
        let names_it = |name: &str| match name.strip_suffix('*') {
            Some(beginning) => pair.starts_with(beginning),
            None => pair.strip_prefix(name).is_some_and(|it| it.is_empty() || it.starts_with('=')),
        };
        !pair.is_empty() && !ignored.split('&').any(names_it)
    };

    one.split('&').filter(is_kept).eq(other.split('&').filter(is_kept))
}
