//! Compares the path conditions of two rules.
//!
//! Literal paths are compared as protection compares them, ignoring case and encoding. A regular
//! expression is tried on sample paths, so the result for an unusual one is an estimate.

use std::cell::OnceCell;

use regex_automata::meta::Regex;
use tradewind_model::rule::PathMatch;

use super::interpretations::fold;
use super::lenient_regex;
use crate::matcher::covers;

/// A path segment that no condition is likely to name.
const UNNAMED: &str = "/zqx";
/// How many endings of an expression's sample path are tried below another path.
const MAX_TAILS: usize = 16;

/// The paths that a condition matches. The default is all paths.
#[derive(Debug, Default)]
pub struct PathSet(Option<Box<Condition>>);

#[derive(Debug)]
struct Condition {
    written: PathMatch,
    /// The normalised path, or the literal beginning of an expression, without a trailing slash.
    start: String,
    regex: OnceCell<Option<Regex>>,
}

impl PathSet {
    /// The paths of a condition. An expression is compiled only when it is compared.
    pub fn new(condition: Option<PathMatch>) -> PathSet {
        let start = match &condition {
            None => return PathSet(None),
            Some(PathMatch::Prefix(path)) if path == "/" => return PathSet(None),
            Some(PathMatch::Exact(path) | PathMatch::Prefix(path)) => fold(path).into_owned(),
            Some(PathMatch::Regex(text)) => fold(&lenient_regex::beginning(text)).into_owned(),
        };
        let start = start.trim_end_matches('/').to_owned();
        PathSet(
            condition.map(|written| Box::new(Condition { written, start, regex: OnceCell::new() })),
        )
    }

    /// The path or the expression, as it was written.
    pub fn text(&self) -> &str {
        match self.0.as_ref().map(|condition| &condition.written) {
            None => "/",
            Some(PathMatch::Exact(text) | PathMatch::Prefix(text) | PathMatch::Regex(text)) => text,
        }
    }

    /// Whether there is a condition. An expression may still match all paths.
    pub fn has_condition(&self) -> bool {
        self.0.is_some()
    }

    /// Whether all paths match.
    pub fn is_all(&self) -> bool {
        self.0.as_ref().is_none_or(|condition| condition.has_all_below(""))
    }

    /// Whether the paths of `other` match.
    pub fn includes(&self, other: &PathSet) -> bool {
        let (Some(own), Some(theirs)) = (&self.0, &other.0) else { return self.is_all() };
        match (&own.written, &theirs.written) {
            (one, other) if one == other => true,
            (PathMatch::Exact(_), PathMatch::Exact(_)) => own.start == theirs.start,
            (PathMatch::Exact(_), _) => false,
            (_, PathMatch::Exact(_)) => own.matches(&theirs.start),
            _ => own.has_all_below(&theirs.start),
        }
    }

    /// Whether the paths of `other` match only as a part of something larger, so that this condition
    /// does not name them.
    pub fn is_wider_than(&self, other: &PathSet) -> bool {
        let Some(theirs) = other.0.as_ref().filter(|_| self.includes(other)) else { return false };
        let Some(own) = &self.0 else { return !other.is_all() };

        // An expression is narrower than its literal beginning, unless it matches everything below.
        let is_part =
            matches!(theirs.written, PathMatch::Regex(_)) && !theirs.has_all_below(&theirs.start);
        if is_part {
            return own.has_all_below(&theirs.start);
        }

        !other.is_all() && own.has_all_below(theirs.parent())
    }

    /// Whether this is an expression that matches some paths of `other` without naming them, as
    /// `.*\.php` does for `/admin`. It then matches the same paths under any other name.
    pub fn reaches_into(&self, other: &PathSet) -> bool {
        let (Some(own), Some(theirs)) = (&self.0, &other.0) else { return false };
        let PathMatch::Regex(pattern) = &own.written else { return false };
        if own.written == theirs.written {
            return false;
        }

        let example = fold(&lenient_regex::example(pattern)).into_owned();
        let ending = example.trim_prefix(&own.start);
        let sibling = [theirs.parent(), UNNAMED].concat();
        let is_shared = |path: &str| own.matches(path) && theirs.matches(path);

        // Try the path itself, and then paths below it.
        let has_sibling = own.matches(&sibling) || own.matches(&[&sibling, ending].concat());
        let in_directory = [UNNAMED, ending].concat();
        let tails = ending.match_indices('/').map(|(at, _)| &ending[at..]).take(MAX_TAILS);
        let mut below = tails.chain([in_directory.as_str()]);
        is_shared(&theirs.start) && has_sibling
            || below.any(|rest| {
                is_shared(&format!("{}{rest}", theirs.start))
                    && own.matches(&format!("{sibling}{rest}"))
            })
    }

    /// The paths that both conditions match, or `None` if they have none in common. If expressions
    /// make that unclear, `self` is returned.
    pub fn narrower<'p>(&'p self, other: &'p PathSet) -> Option<&'p PathSet> {
        let is_regex = |paths: &PathSet| {
            paths.0.as_ref().is_some_and(|it| matches!(it.written, PathMatch::Regex(_)))
        };

        if self.includes(other) {
            Some(other)
        } else {
            (other.includes(self) || is_regex(self) || is_regex(other)).then_some(self)
        }
    }
}

impl PartialEq for PathSet {
    fn eq(&self, other: &PathSet) -> bool {
        self.0.as_ref().map(|it| &it.written) == other.0.as_ref().map(|it| &it.written)
    }
}

impl Condition {
    fn parent(&self) -> &str {
        self.start.rsplit_once('/').map_or("", |(parent, _)| parent)
    }

    /// Whether a normalised path matches, with or without a trailing slash.
    fn matches(&self, path: &str) -> bool {
        match &self.written {
            PathMatch::Exact(_) => self.start == path,
            PathMatch::Prefix(_) => covers(&self.start, path),
            PathMatch::Regex(pattern) => {
                let regex = self.regex.get_or_init(|| lenient_regex::compile(pattern));
                regex
                    .as_ref()
                    .is_some_and(|it| it.is_match(path) || it.is_match(&[path, "/"].concat()))
            }
        }
    }

    /// Whether paths in this directory match, whatever their names and their depth.
    fn has_all_below(&self, directory: &str) -> bool {
        self.matches(&[directory, UNNAMED].concat())
            && self.matches(&[directory, UNNAMED, UNNAMED].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `=/exact`, `~regex` or `/prefix`.
    fn paths(text: &str) -> PathSet {
        PathSet::new(Some(match text.split_at(1) {
            ("=", path) => PathMatch::Exact(path.to_owned()),
            ("~", pattern) => PathMatch::Regex(pattern.to_owned()),
            _ => PathMatch::Prefix(text.to_owned()),
        }))
    }

    #[test]
    fn condition_is_wider_unless_it_names_the_paths() {
        for (wide, narrow, expected) in [
            ("/", "/admin", true),
            ("/", "=/", true),
            ("/", r"~/(.*/)?\.git.*", true),
            ("/api", "/API/admin", true),
            ("/api", "~/api/[^/]+/admin", true),
            ("~/.*", "/admin", true),
            ("~/api/.*", "=/api/keys", true),
            ("~(?i)/(.*)", "~/admin/.*", true),
            ("/", "/", false),
            ("/", "~/.*", false),
            ("/admin", "/admin", false),
            ("/admin", "=/admin", false),
            ("/admin", "~/admin/.*", false),
            ("/admin/help", "/admin", false),
            ("/adm", "/admin", false),
            ("=/", "/admin", false),
            ("~/admin.*", "/admin", false),
            ("~/(admin|shop)/.*", "/admin", false),
            (r"~.*\.png", "/admin", false),
            ("/shop", "~/(admin|internal)/.*", false),
        ] {
            assert_eq!(paths(wide).is_wider_than(&paths(narrow)), expected, "{wide} {narrow}");
        }
    }

    #[test]
    fn expression_reaches_into_paths_that_it_does_not_name() {
        for (pattern, protected, expected) in [
            (r"~.*\.php", "/admin", true),
            (r"~.*\.php", "=/admin.php", true),
            (r"~/(.*/)?index\.(php|html)", "/admin", true),
            (r"~/api/.*\.json", "/api/keys", true),
            (r"~/[^/]+/[0-9]{4}", "~/admin/.*", true),
            ("~/[a-z]+", "/admin", true),
            (r"~/[^/]+\.php", "/admin", false),
            (r"~/static/.*\.png", "/admin", false),
            (r"~/admin/.*\.png", "/admin", false),
            (r"~/(admin|shop)/.*", "/admin", false),
            (r"~.*\.php", "=/admin", false),
            (r"~.*\.php", r"~.*\.php", false),
        ] {
            let found = paths(pattern).reaches_into(&paths(protected));
            assert_eq!(found, expected, "{pattern} {protected}");
        }
    }

    #[test]
    fn disjoint_paths_have_no_narrower_set() {
        let narrower =
            |one, other| paths(one).narrower(&paths(other)).map(|paths| paths.text().to_owned());

        assert_eq!(narrower("/api", "/api/admin").as_deref(), Some("/api/admin"));
        assert_eq!(narrower("/api", "/").as_deref(), Some("/api"));
        assert_eq!(narrower("/api", "/shop"), None);
    }
}
