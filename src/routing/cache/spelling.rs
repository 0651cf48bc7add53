//! The form in which purges compare paths and queries.
//!
//! Targets serve the same content for many spellings of a URL, and each spelling has an entry of its
//! own. A purge covers them all, because purging too much only costs misses. Keys never use this form.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// A path decoded, and without `;parameters` and empty segments. The root is the empty text.
pub(super) fn path(path: &str) -> Cow<'_, str> {
    if !path.contains(['%', ';', '\\']) && !path.contains("//") {
        return Cow::Borrowed(path.trim_end_matches('/'));
    }
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let names = decoded.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
    names.filter(|name| !matches!(*name, "" | ".")).flat_map(|name| ["/", name]).collect()
}

/// A query with its parameters decoded, and without empty ones. An `&` within a parameter stays encoded.
pub(super) fn query(query: &str) -> String {
    let decode = |pair| percent_decode_str(pair).decode_utf8_lossy();
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| decode(pair).replace('&', "%26").replace('+', " "));
    pairs.collect::<Vec<_>>().join("&")
}

/// Whether two queries differ only in the parameters that `ignored` names. All three are results of
/// `query`.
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
