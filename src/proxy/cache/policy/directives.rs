//! Parses the `Cache-Control` and `CDN-Cache-Control` of a response.
//!
//! If a header is malformed or contradicts itself, the more restrictive interpretation applies.

use std::time::Duration;

use http::header::CACHE_CONTROL;
use http::{HeaderMap, HeaderName};

use super::fields::{members, seconds};

const CDN_CACHE_CONTROL: HeaderName = HeaderName::from_static("cdn-cache-control");

/// The directives of a response that apply to this cache.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the directives are independent of each other")]
pub(super) struct Directives {
    /// Whether the directives come from `CDN-Cache-Control`, in which case `Expires` is ignored too
    /// (RFC 9213).
    pub(super) is_targeted: bool,
    pub(super) public: bool,
    /// Whether `private` is present, with or without a list of fields.
    pub(super) private: bool,
    pub(super) no_store: bool,
    /// Whether `no-cache` is present, with or without a list of fields.
    pub(super) no_cache: bool,
    /// Whether `must-revalidate` or `proxy-revalidate` is present.
    pub(super) must_revalidate: bool,
    pub(super) must_understand: bool,
    pub(super) max_age: Option<Duration>,
    pub(super) s_maxage: Option<Duration>,
    pub(super) stale_while_revalidate: Option<Duration>,
    pub(super) stale_if_error: Option<Duration>,
}

impl Directives {
    /// Parses `CDN-Cache-Control` if it is valid, and otherwise `Cache-Control`. A `private` in
    /// either header always applies.
    pub(super) fn of(response: &HeaderMap) -> Directives {
        let (targeted, is_valid) = Directives::parse(response, &CDN_CACHE_CONTROL);
        let (mut general, _) = Directives::parse(response, &CACHE_CONTROL);

        if is_valid {
            // Respect `private` in either header, which is stricter than RFC 9213. Middleware often
            // adds `CDN-Cache-Control` to every page, even one that its handler has marked as
            // personal.
            let private = targeted.private || general.private;
            return Directives { is_targeted: true, private, ..targeted };
        }

        // A malformed `CDN-Cache-Control` cannot permit caching, but its restrictions still apply.
        general.private |= targeted.private;
        general.no_store |= targeted.no_store;
        general.no_cache |= targeted.no_cache;
        general
    }

    /// Whether the target has marked the response as the same for all users.
    pub(super) fn is_shared(&self) -> bool {
        let is_marked =
            self.public || self.s_maxage.is_some() || self.is_targeted && self.max_age.is_some();
        is_marked && !self.private
    }

    /// Parses one header. Also returns whether it is a valid RFC 9651 dictionary with values of the
    /// right types.
    fn parse(response: &HeaderMap, field: &HeaderName) -> (Directives, bool) {
        let mut directives = Directives::default();
        let mut is_valid = members(response, field).next().is_some();
        for member in members(response, field) {
            let length = member.iter().take_while(|byte| is_name_byte(**byte)).count();
            let (name, rest) = member.split_at(length);
            is_valid &= name.first().is_some_and(|it| it.is_ascii_alphabetic() || *it == b'*');
            is_valid &= matches!(rest.first(), None | Some(b'=' | b';'));
            is_valid &= directives.add(&name.to_ascii_lowercase(), rest);
        }

        // Search the raw text for `private` and `no-store`. An unclosed quote, or a semicolon in
        // place of a comma, must not hide them.
        for line in response.get_all(field) {
            for word in line.as_bytes().split(|byte| !is_name_byte(*byte)) {
                directives.private |= word.eq_ignore_ascii_case(b"private");
                directives.no_store |= word.eq_ignore_ascii_case(b"no-store");
            }
        }

        (directives, is_valid)
    }

    /// Adds one directive. `rest` is the text after its name. Returns `false` if the directive
    /// needs a number of seconds, and the value is not an unquoted number.
    fn add(&mut self, name: &[u8], rest: &[u8]) -> bool {
        let time = match name {
            b"max-age" => &mut self.max_age,
            b"s-maxage" => &mut self.s_maxage,
            b"stale-while-revalidate" => &mut self.stale_while_revalidate,
            b"stale-if-error" => &mut self.stale_if_error,
            _ => {
                self.public |= name == b"public" && rest.is_empty();
                self.no_cache |= name == b"no-cache";
                self.must_revalidate |= name == b"must-revalidate" || name == b"proxy-revalidate";
                self.must_understand |= name == b"must-understand";
                return true;
            }
        };

        let value = rest.strip_prefix(b"=").unwrap_or_default();
        let unquoted = value.strip_circumfix(b"\"", b"\"");
        // A malformed time makes the response stale (RFC 9111, section 4.2.1).
        let stated = seconds(unquoted.unwrap_or(value)).unwrap_or_default();
        *time = Some(time.map_or(stated, |earlier| earlier.min(stated)));
        seconds(value).is_some()
    }
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte)
}
