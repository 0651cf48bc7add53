//! The tags by which responses are purged: `Cache-Groups` (RFC 9875), `Surrogate-Key`, `Cache-Tag`
//! and `xkey`.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderName};

use super::fields::members;
use super::unstored::Unstored;

/// Maximum tags of one response. The first hit after a purge has to look up every tag.
pub(crate) const MAX_TAGS: usize = 1_024;

/// A header that lists tags as quoted strings.
const CACHE_GROUPS: HeaderName = HeaderName::from_static("cache-groups");
/// A header with space-separated tags.
const SURROGATE_KEY: HeaderName = HeaderName::from_static("surrogate-key");
/// Varnish's header with space-separated tags. It is not removed from responses, because a Varnish
/// in front of the fleet may need it.
const XKEY: HeaderName = HeaderName::from_static("xkey");
/// A header with comma-separated tags.
const CACHE_TAG: HeaderName = HeaderName::from_static("cache-tag");

/// The tags of a response, sorted and without duplicates. They are stored in one string, each
/// followed by a line feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tags(Box<str>);

impl Tags {
    /// Collects the tags from a response's headers.
    ///
    /// # Errors
    /// Fails if there are more than `MAX_TAGS`. Dropping some tags would make their purges miss the
    /// response.
    pub(crate) fn of(response: &HeaderMap) -> Result<Tags, Unstored> {
        let mut tags = BTreeSet::new();
        for tag in listed(response) {
            tags.insert(tag + "\n");
            if tags.len() > MAX_TAGS {
                return Err(Unstored::TooManyTags);
            }
        }
        Ok(Tags(tags.into_iter().collect::<String>().into()))
    }

    /// Iterates over the tags in sorted order.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split_terminator('\n')
    }

    /// Whether the response has no tags.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The memory that the tags take, in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }
}

/// All headers that carry tags.
pub(crate) const FIELDS: [HeaderName; 4] = [CACHE_GROUPS, SURROGATE_KEY, CACHE_TAG, XKEY];

/// The tags that a response has, or that a `PURGE` request names.
pub(crate) fn listed(fields: &HeaderMap) -> impl Iterator<Item = String> {
    let lines = fields.get_all(CACHE_TAG).into_iter();
    let tags = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let groups = members(fields, &CACHE_GROUPS).filter_map(|member| text(&group_name(member)));
    let tags = tags.filter_map(|tag| text(tag.trim_ascii()));
    tags.chain(groups).chain(words(fields, SURROGATE_KEY)).chain(words(fields, XKEY))
}

/// Splits a header into space-separated tags. Varnish and API Platform also split at commas, but
/// Fastly does not, so `a,b` yields `a`, `b` and `a,b`.
pub(crate) fn words(fields: &HeaderMap, name: HeaderName) -> impl Iterator<Item = String> {
    let lines = fields.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(u8::is_ascii_whitespace)).flat_map(|word| {
        let word = word.trim_suffix(b",");
        word.split(|byte| *byte == b',')
            .chain(word.contains(&b',').then_some(word))
            .filter_map(text)
    })
}

fn text(tag: &[u8]) -> Option<String> {
    (!tag.is_empty()).then(|| String::from_utf8_lossy(tag).into_owned())
}

/// Removes the tag headers, except `xkey`, before a response is sent to a client.
pub fn remove_fields(response: &mut HeaderMap) {
    for name in [CACHE_GROUPS, SURROGATE_KEY, CACHE_TAG] {
        response.remove(name);
    }
}

/// Unquotes a member of `Cache-Groups`, dropping its parameters. An unquoted member is returned
/// unchanged.
fn group_name(member: &[u8]) -> Vec<u8> {
    let Some(quoted) = member.strip_prefix(b"\"") else { return member.to_vec() };

    let mut name = Vec::new();
    let mut bytes = quoted.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => break,
            b'\\' => name.extend(bytes.next()),
            _ => name.push(byte),
        }
    }
    name
}
