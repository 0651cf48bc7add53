//! The rules of one host pattern, indexed by path.

use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::protocol::acme;
use tradewind_model::rule::{ClientScheme, PathMatch};

use super::bucket::{BucketEntry, PathBucket};
use super::expressions::ExpressionIndex;
use super::route::{Matched, Route};
use super::trie::{IsEmpty, Seed, Trie};
use crate::matcher::MatchInput;

/// The rules of one host pattern.
///
/// The fields are ordered so that a look-up reads one cache line if the host's only rule has no
/// path condition.
#[derive(Debug)]
#[repr(C)]
pub(super) struct HostBranch<T> {
    any: PathBucket<T>,
    exact: Trie<PathBucket<T>>,
    prefix: Trie<PathBucket<T>>,
    /// One bit for each prefix length in use. The highest bit also covers all greater lengths.
    lengths: u64,
    rest: Option<Arc<ColdParts<T>>>,
}

/// The parts of a branch that look-ups rarely read.
#[derive(Debug)]
struct ColdParts<T> {
    regex: ExpressionIndex<T>,
    /// Each prefix length in use with its number of prefixes, sorted by length. The longest prefix
    /// bounds the size of the list.
    lengths: Vec<(usize, usize)>,
}

impl<T> HostBranch<T> {
    pub(super) fn insert(&mut self, seed: Seed, route: &Arc<Route<T>>) {
        self.each_bucket(seed, route, PathBucket::insert, ExpressionIndex::insert);
    }

    pub(super) fn remove(&mut self, seed: Seed, route: &Arc<Route<T>>) {
        let from_bucket = |bucket: &mut PathBucket<T>, entry| bucket.remove(&entry);
        self.each_bucket(seed, route, from_bucket, |expressions, entry| expressions.remove(&entry));
    }

    /// Whether any rule is meant to serve HTTPS. Rules only for HTTP, such as redirects, and
    /// solvers of ACME challenges are ignored.
    pub(super) fn serves_https(&self) -> bool {
        let is_meant = |matched: &Matched<'_, T>| {
            let alternative = &matched.route.rule.alternatives[matched.alternative];
            let is_solver = matches!(
                &alternative.path,
                Some(PathMatch::Exact(path) | PathMatch::Prefix(path)) if path.starts_with(acme::PATH)
            );
            alternative.scheme != Some(ClientScheme::Http) && !is_solver
        };

        let serves = |bucket: &PathBucket<T>| bucket.find(&|_, _| true, &is_meant, None).is_some();
        self.buckets().any(serves)
    }

    pub(super) fn any_route(&self) -> Option<&Arc<Route<T>>> {
        self.buckets().find_map(|bucket| bucket.routes().next())
    }

    /// Iterates over all buckets. The buckets of prefixes and exact paths come last, because
    /// listing them is slowest.
    fn buckets(&self) -> impl Iterator<Item = &PathBucket<T>> {
        let regex = self.rest.as_ref().map(|rest| rest.regex.all());
        let by_path = [&self.prefix, &self.exact].into_iter().flat_map(Trie::values);
        [&self.any].into_iter().chain(regex).chain(by_path)
    }

    /// Applies an insertion or a removal to the bucket of each of the rule's alternatives.
    fn each_bucket(
        &mut self,
        seed: Seed,
        route: &Arc<Route<T>>,
        change: impl Fn(&mut PathBucket<T>, BucketEntry<T>),
        change_expressions: impl Fn(&mut ExpressionIndex<T>, BucketEntry<T>),
    ) {
        for (index, alternative) in route.rule.alternatives.iter().enumerate() {
            let entry = BucketEntry::new(route, index);
            match &alternative.path {
                None => change(&mut self.any, entry),
                // The prefix `/` is treated as no path condition, as in Gateway API, where it is
                // the default path.
                Some(PathMatch::Prefix(path)) if path == "/" => change(&mut self.any, entry),
                Some(PathMatch::Regex(_)) => {
                    self.change_rest(|rest| change_expressions(&mut rest.regex, entry));
                }
                Some(PathMatch::Exact(path)) => {
                    self.exact.change(seed, path, |bucket| change(bucket, entry));
                }
                Some(PathMatch::Prefix(path)) => {
                    let had_prefix = self.prefix.find(seed, path).is_some();
                    self.prefix.change(seed, path, |bucket| change(bucket, entry));
                    let has_prefix = self.prefix.find(seed, path).is_some();
                    if had_prefix != has_prefix {
                        self.change_rest(|rest| rest.count(path.len(), has_prefix));
                    }
                }
            }
        }

        // Let look-ups take a short cut if no rule has a path condition.
        let alone = self.exact.is_empty() && self.prefix.is_empty() && self.rest.is_none();
        self.any.note_alone(alone);
    }

    fn change_rest(&mut self, change: impl FnOnce(&mut ColdParts<T>)) {
        let rest = Arc::make_mut(self.rest.get_or_insert_default());
        change(rest);
        self.lengths = rest.lengths.iter().fold(0, |all, (length, _)| all | bit(*length));
        if rest.lengths.is_empty() && rest.regex.is_empty() {
            self.rest = None;
        }
    }

    /// Finds the first `wanted` rule that matches: by exact path, then longest prefix, then
    /// expression, then without a path.
    pub(super) fn find<'t>(
        &'t self,
        seed: Seed,
        request: &MatchInput<'_>,
        meets: &impl Fn(&Route<T>, usize) -> bool,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        if self.any.is_alone() {
            return self.any.find(meets, wanted, None);
        }

        let exact = self.exact.find(seed, request.path);
        if let Some(found) = exact.and_then(|bucket| bucket.find(meets, wanted, None)) {
            return Some(found);
        }

        if let Some(longest) = self.longest_prefix() {
            for prefix in prefixes(request.path, longest) {
                // Checking the length first saves hashing, since a path of many slashes has very
                // many prefixes.
                if self.has_prefix_length(prefix.len())
                    && let Some(bucket) = self.prefix.find(seed, prefix)
                {
                    let found = bucket.find(meets, wanted, Some(prefix.len()));
                    if found.is_some() {
                        return found;
                    }
                }
            }
        }

        let by_regex = self.rest.as_ref().and_then(|it| it.regex.find(request.path, meets, wanted));
        by_regex.or_else(|| self.any.find(meets, wanted, None))
    }

    /// The rules without a path condition, in the order of precedence.
    pub(super) fn routes_for_all_paths(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        self.any.routes()
    }

    /// The length of the longest prefix.
    pub(super) fn longest_prefix(&self) -> Option<usize> {
        let highest = self.lengths.checked_ilog2()? as usize;
        let counted = || self.rest.as_ref()?.lengths.last().map(|(length, _)| *length);
        if highest < LAST_LENGTH_BIT { Some(highest) } else { counted() }
    }

    fn has_prefix_length(&self, length: usize) -> bool {
        let counted = || self.rest.as_ref().is_some_and(|rest| rest.position(length).is_ok());
        self.lengths & bit(length) != 0 && (length < LAST_LENGTH_BIT || counted())
    }

    /// The pairs of rules between which only age and id decide.
    pub(super) fn ties(&self) -> Vec<(RuleId, RuleId)> {
        self.buckets().flat_map(PathBucket::ties).collect()
    }
}

impl<T> IsEmpty for HostBranch<T> {
    fn is_empty(&self) -> bool {
        self.exact.is_empty()
            && self.prefix.is_empty()
            && self.any.is_empty()
            && self.rest.is_none()
    }
}

impl<T> ColdParts<T> {
    fn position(&self, length: usize) -> Result<usize, usize> {
        self.lengths.binary_search_by_key(&length, |(length, _)| *length)
    }

    /// Increments the number of prefixes of this length if `comes` is set, and otherwise decrements
    /// it.
    fn count(&mut self, length: usize, comes: bool) {
        match (self.position(length), comes) {
            (Ok(at), true) => self.lengths[at].1 += 1,
            (Ok(at), false) if self.lengths[at].1 > 1 => self.lengths[at].1 -= 1,
            (Ok(at), false) => {
                self.lengths.remove(at);
            }
            (Err(at), true) => self.lengths.insert(at, (length, 1)),
            (Err(_), false) => {}
        }
    }
}

fn bit(length: usize) -> u64 {
    1 << length.min(LAST_LENGTH_BIT)
}

/// Iterates over the path and its prefixes at segment boundaries, longest first, excluding `/`.
///
/// Prefixes over `longest` bytes are skipped, so that a path of many slashes costs no more than a
/// usual path.
pub(super) fn prefixes(path: &str, longest: usize) -> impl Iterator<Item = &str> {
    let trimmed = if path.len() > 1 { path.trim_suffix('/') } else { path };
    let rooted = trimmed.starts_with('/');
    let first = if trimmed.len() <= longest {
        Some(trimmed)
    } else {
        // The search includes the index `longest`, where the slash after the longest possible
        // prefix would be.
        let end = trimmed.as_bytes()[..=longest].iter().rposition(|byte| *byte == b'/');
        end.filter(|at| *at > 0).map(|at| &trimmed[..at])
    };

    let mut next = first.filter(|first| rooted && *first != "/");
    std::iter::from_fn(move || {
        let now = next?;
        next = now.rfind('/').filter(|at| *at > 0).map(|at| &now[..at]);
        Some(now)
    })
}

impl_clone!(HostBranch { any, exact, prefix, lengths, rest });
impl_clone!(ColdParts { regex, lengths });
impl_default!(HostBranch { any, exact, prefix, lengths, rest });
impl_default!(ColdParts { regex, lengths });

/// The highest bit of `HostBranch::lengths`, which all prefixes of at least this length share.
const LAST_LENGTH_BIT: usize = 63;

// A branch and its host name together fill two cache lines.
const _: () = assert!(size_of::<HostBranch<u64>>() == 80);
