//! The tags by which responses are purged: `Cache-Groups` (RFC 9875), `Surrogate-Key` and `Cache-Tag`.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderName};

use super::fields::members;
use super::unstored::Unstored;

/// The tags of one response. After a purge, its next hit looks up each of them.
pub const MAX_TAGS: usize = 1_024;

/// A list of quoted strings.
const CACHE_GROUPS: HeaderName = HeaderName::from_static("cache-groups");
/// Words with spaces between them.
const SURROGATE_KEY: HeaderName = HeaderName::from_static("surrogate-key");
/// Words with commas between them.
const CACHE_TAG: HeaderName = HeaderName::from_static("cache-tag");

/// The tags of a response, sorted and without duplicates. They share one allocation, in which each
/// ends with a line feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tags(Box<str>);

impl Tags {
    /// The tags in the fields of a response.
    ///
    /// # Errors
    /// There are more than `MAX_TAGS`. Dropping some would make their purges miss the response.
    pub fn of(response: &HeaderMap) -> Result<Tags, Unstored> {
        let lines = |name: HeaderName| response.get_all(name).into_iter().map(|it| it.as_bytes());
        let keys = lines(SURROGATE_KEY).flat_map(|line| line.split(u8::is_ascii_whitespace));
        let listed = lines(CACHE_TAG).flat_map(|line| line.split(|byte| *byte == b','));
        let words = keys.chain(listed).map(|tag| tag.trim_ascii().to_vec());
        let groups = members(response, &CACHE_GROUPS).map(group_name);
        let mut tags = BTreeSet::new();
        for tag in words.chain(groups).filter(|tag| !tag.is_empty()) {
            tags.insert(String::from_utf8_lossy(&tag).into_owned() + "\n");
            if tags.len() > MAX_TAGS {
                return Err(Unstored::TooManyTags);
            }
        }
        Ok(Tags(tags.into_iter().collect::<String>().into()))
    }

    /// Each tag.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split_terminator('\n')
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The memory that they take, in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }
}

/// Removes the fields with tags from a response for a client.
pub fn remove_fields(response: &mut HeaderMap) {
    for name in [CACHE_GROUPS, SURROGATE_KEY, CACHE_TAG] {
        response.remove(name);
    }
}

/// The content of a quoted string without its parameters. A member without quotes is taken as it is.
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
