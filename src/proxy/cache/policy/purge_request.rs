//! Parses `PURGE` requests, which select responses by tags, by URL or by path prefix.
//!
//! Invariant: a request that selects responses in any other way is refused, because its sender
//! would take a 200 as proof that they were purged.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderName};
use tradewind_model::protocol::purge::PurgeScope;

use super::tags;

/// The purge header in common configurations of Varnish's xkey module.
const XKEY_PURGE: HeaderName = HeaderName::from_static("xkey-purge");
const XKEY_SOFT_PURGE: HeaderName = HeaderName::from_static("xkey-softpurge");

/// Returns the scopes that a `PURGE` request selects, each with whether the purge is soft. The
/// error is a message for the client.
pub fn scopes(
    path: &str,
    query: Option<&str>,
    headers: &HeaderMap,
) -> Result<BTreeSet<(PurgeScope, bool)>, &'static str> {
    let has_tags = |name: &HeaderName| {
        tags::FIELDS.contains(name) || name == XKEY_PURGE || name == XKEY_SOFT_PURGE
    };
    if headers.keys().any(|name| !has_tags(name) && is_selector_header(name.as_str())) {
        return Err(
            "unsupported purge pattern or header; list the tags to purge in Surrogate-Key or xkey",
        );
    }

    if headers.keys().any(has_tags) {
        return tag_scopes(headers);
    }

    let scope = scope_of(path, query);
    if is_pattern(&scope, path, query, headers) {
        return Err("unsupported purge pattern; use a URL or a prefix that ends with *");
    }

    Ok([(scope, false)].into())
}

/// The tags that a `PURGE` request names, each with whether the purge is soft.
fn tag_scopes(headers: &HeaderMap) -> Result<BTreeSet<(PurgeScope, bool)>, &'static str> {
    let hard = tags::listed(headers).chain(tags::words(headers, XKEY_PURGE));
    let soft = tags::words(headers, XKEY_SOFT_PURGE);
    let mut scopes: BTreeSet<_> = hard.map(|tag| (PurgeScope::Tag(tag), false)).collect();
    scopes.extend(soft.map(|tag| (PurgeScope::Tag(tag), true)));

    if scopes.is_empty() {
        return Err("the purge tag header must not be empty");
    }
    Ok(scopes)
}

/// Whether the client means the path as a regex or glob, which `scope` cannot express.
fn is_pattern(scope: &PurgeScope, path: &str, query: Option<&str>, headers: &HeaderMap) -> bool {
    // WordPress plugins declare in a header that the path is a regular expression.
    let is_declared = headers.iter().any(|(name, value)| {
        name.as_str().ends_with("-purge-method") && value.as_bytes().eq_ignore_ascii_case(b"regex")
    });

    match scope {
        PurgeScope::Url { .. } => {
            [".*", "/*", "/.+", "]+", "|"].iter().any(|syntax| path.contains(syntax))
                || is_declared && query.is_none()
        }
        PurgeScope::Prefix(folder) => folder.contains(['*', '|', '[', '\\']),
        PurgeScope::Tag(_) | PurgeScope::All => false,
    }
}

/// Whether a header name looks like an application's own purge selector, such as
/// `X-Magento-Tags-Pattern` or Drupal's `Cache-Tags`. `x-datadog-tags` is exempt, because Datadog's
/// tracer adds it to every request.
fn is_selector_header(name: &str) -> bool {
    let words = ["tag", "tags", "keys", "xkey", "ykey", "ban", "pattern", "regex"];
    let is_selecting = |word| words.contains(&word);
    matches!(name, "key" | "x-url") || name != "x-datadog-tags" && name.split('-').any(is_selecting)
}

/// Converts the URL of a `PURGE` request into a scope. Purges compare only whole segments and whole
/// queries, so `/a/b*` covers all of `/a`, and `/a?b*` covers every query of `/a`.
fn scope_of(path: &str, query: Option<&str>) -> PurgeScope {
    if !path.ends_with('*') {
        let query = query.filter(|query| !query.is_empty() && !query.ends_with('*'));
        return PurgeScope::Url { path: path.to_owned(), query: query.map(str::to_owned) };
    }

    let (folder, _) = path.rsplit_once('/').unwrap_or_default();
    match folder.trim_end_matches('/') {
        "" => PurgeScope::All,
        folder => PurgeScope::Prefix(folder.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &str, header: &str) -> Option<Vec<(PurgeScope, bool)>> {
        let field =
            header.split_once(": ").map(|(name, it)| (name.parse().unwrap(), it.parse().unwrap()));
        scopes(path, None, &HeaderMap::from_iter(field)).ok().map(Vec::from_iter)
    }

    #[test]
    fn purge_with_tag_header_purges_tags_instead_of_url() {
        for (header, tags, soft) in [
            ("surrogate-key: /books/1, /books", &["/books", "/books/1"][..], false),
            ("xkey: a b a", &["a", "b"], false),
            ("xkey-purge: a,b", &["a", "a,b", "b"], false),
            ("xkey-softpurge: a", &["a"], true),
            ("cache-tag: a b,c", &["a b", "c"], false),
        ] {
            let expected = tags.iter().map(|tag| (PurgeScope::Tag((*tag).to_owned()), soft));
            assert_eq!(read("/", header), Some(expected.collect()), "{header}");
        }
    }

    #[test]
    fn unsupported_purge_requests_are_rejected() {
        for (path, header, is_applied) in [
            ("/", "x-magento-tags-pattern: ((^|,)cat_p_1(,|$))", false),
            ("/", "purge-cache-tags: node:1", false),
            ("/", "xkey: ", false),
            ("/", "x-ban-url: ^/news", false),
            ("/", "surrogate-keys: a", false),
            ("/news/.+", "", false),
            ("/news/[0-9]+", "", false),
            ("/news$", "x-purge-method: Regex", false),
            ("/search/c++", "", true),
            ("/img/*.png", "", false),
            ("/(en|de)/.*", "", false),
            ("/news$", "x-purge-method: regex", false),
            ("/news/.*", "x-purge-method: regex", true),
            ("/wiki/A*_(algorithm)", "x-purge-method: default", true),
            ("/", "x-datadog-tags: _dd.p.dm=-0", true),
            ("/", "x-purge-key: secret", true),
        ] {
            assert_eq!(read(path, header).is_some(), is_applied, "{path} {header}");
        }
    }
}
