//! The table by which a node decides whether a purge has covered a stored response.
//!
//! A *stamp* is the number of purge batches that the node has applied. A purge writes the current
//! stamp into a row for its host and its URL, prefix or tag. A response carries the stamp from when
//! its fetch began, and is purged if a matching row has a higher stamp. A purge therefore costs one
//! row for each host, however many responses are stored.
//!
//! Invariant: a response that is older than a forgotten row is treated as purged. Forgetting too early
//! therefore costs misses, and never serves a purged response.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::writer::may_write;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::{Purge, PurgeScope};
use tradewind_model::rule::HostPattern;

use super::resource::Resource;
use super::spelling;
use super::tags::Tags;

/// The estimated memory of a row apart from its strings, in bytes.
const ROW_OVERHEAD: usize = 256;
/// The estimated memory of a host's table, in bytes. Its first row allocates a B-tree node.
const HOST_OVERHEAD: usize = 768;
/// The most purged query strings of one path that are compared with a response's query. If there
/// are more, they are assumed to match.
pub(super) const MAX_COMPARED_QUERIES: usize = 1_000;

/// A logical time: the number of purge batches that a node has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp(pub u64);

/// The properties of a response that purges are matched against.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'s> {
    /// The response's rule and URL.
    pub resource: &'s Resource,
    /// The response's cache tags.
    pub tags: &'s Tags,
    /// The parents that have delivered or revalidated the response.
    pub parents: &'s [NodeId],
}

/// The effect of purges on a stored response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No purge covers the response.
    Current,
    /// A soft purge made the response stale at this moment.
    Stale(Moment),
    /// The response was purged, and must not be used.
    Gone,
}

/// The table of recent purges, against which stored responses and running fetches are checked.
#[derive(Clone, Debug, Default)]
pub struct Stamps {
    current: Stamp,
    /// Responses with a stamp below this are treated as purged. Invariant: at most `current`.
    floor: Stamp,
    /// The rows of each host. The key for `*.example.com` is `.example.com`, and the key for all
    /// hosts is empty.
    hosts: BTreeMap<Box<str>, HostRows>,
    rows: usize,
    size: usize,
}

/// The rows of one host, keyed by `scope_key`. A scope has one row for each distinct
/// `rule_prefixes`.
type HostRows = BTreeMap<Box<str>, Vec<PurgeRow>>;

/// The stamps of the latest hard and soft purge of one scope.
#[derive(Clone, Debug, Default)]
struct PurgeRow {
    rule_prefixes: Vec<String>,
    hard: Stamp,
    soft: Stamp,
    soft_at: Moment,
}

/// A host and a list of rule prefixes. `shrink_to` merges the rows that share both.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RowOwner {
    host: Box<str>,
    rule_prefixes: Vec<String>,
}

impl Stamps {
    /// The number of purge batches so far. A fetch that begins now carries this stamp.
    pub fn current(&self) -> Stamp {
        self.current
    }

    /// The number of rows.
    #[cfg(test)]
    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    /// An estimate of the memory of the table, in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Applies one batch of purges.
    pub fn apply(&mut self, purges: &[Purge], now: Moment) {
        self.current.0 += 1;

        for purge in purges {
            let key = scope_key(&purge.scope);
            let current = self.current;
            for host in host_keys(&purge.hosts) {
                let row = self.row(&host, &key, &purge.rule_prefixes);
                if purge.soft {
                    row.soft = current;
                    row.soft_at = now;
                } else {
                    row.hard = current;
                }
            }
        }
    }

    /// Purges every response that `parent` has delivered or is delivering.
    pub fn revoke(&mut self, parent: &NodeId) {
        self.current.0 += 1;
        let mut key = String::new();
        write_key(&mut key, PARENT, parent.as_str(), None);
        self.row("", &key, &[]).hard = self.current;
    }

    /// Purges everything that is stored or being fetched.
    pub fn empty(&mut self) {
        let current = Stamp(self.current.0 + 1);
        *self = Stamps { current, floor: current, ..Stamps::default() };
    }

    /// Shrinks the table towards `size` bytes. The rows of the hosts that use the most memory are
    /// replaced with one hard purge of the whole host, limited to the same `rule_prefixes`.
    pub fn shrink_to(&mut self, size: usize) {
        let mut excess = self.size.saturating_sub(size);
        let all = scope_key(&PurgeScope::All);
        let current = self.current;

        for (owner, bytes) in self.largest_owners() {
            if excess == 0 {
                break;
            }

            for rows in self.hosts.entry(owner.host.clone()).or_default().values_mut() {
                rows.retain(|row| row.rule_prefixes != owner.rule_prefixes);
            }
            let row = self.row(&owner.host, &all, &owner.rule_prefixes);
            row.hard = current;
            excess = excess.saturating_sub(bytes - row.size(&all));
        }

        // This removes the scopes without rows, and measures the table again.
        self.forget_through(self.floor);
    }

    /// Forgets the purges up to `stamp`. Responses that have not been checked against these purges
    /// are treated as purged from then on.
    pub fn forget_through(&mut self, stamp: Stamp) {
        let floor = self.floor.max(stamp.min(self.current));
        self.floor = floor;

        self.rows = 0;
        self.size = 0;
        self.hosts.retain(|host, scopes| {
            scopes.retain(|scope, rows| {
                rows.retain(|row| row.hard.max(row.soft) > floor);
                self.rows += rows.len();
                self.size += rows.iter().map(|row| row.size(scope)).sum::<usize>();
                !rows.is_empty()
            });

            if !scopes.is_empty() {
                self.size += HOST_OVERHEAD + host.len();
            }
            !scopes.is_empty()
        });
    }

    /// Checks a response against the purges that came after its stamp `since`.
    pub fn verdict(&self, subject: &Subject<'_>, since: Stamp) -> Verdict {
        if since < self.floor {
            return Verdict::Gone;
        }
        if since >= self.current {
            return Verdict::Current;
        }

        // Find the purges for this host, for all hosts, and for the wildcards that cover it.
        let host = &*subject.resource.host;
        let suffixes = host.match_indices('.').map(|(at, _)| &host[at..]);
        let tables = [host, ""].into_iter().chain(suffixes).filter_map(|it| self.hosts.get(it));

        // Normalise the URL in the same way as those of the purges.
        let resource = subject.resource;
        let path = spelling::path(&resource.path);
        let query = spelling::query(resource.query.as_deref().unwrap_or_default());

        // Look up each scope that covers the response, and keep the strictest verdict.
        let mut verdict = Verdict::Current;
        let mut key = String::new();
        for scopes in tables {
            for (kind, name, query) in scopes_of(subject, &path, &query) {
                write_key(&mut key, kind, name, query);
                if let Some(rows) = scopes.get(key.as_str()) {
                    verdict = verdict.and(verdict_of(rows, resource, since));
                }
            }
            if !resource.ignored.is_empty() {
                verdict = verdict.and(verdict_of_other_queries(scopes, resource, since));
            }
        }

        verdict
    }

    /// The memory that the rows of each host and list of rule prefixes take, largest first.
    fn largest_owners(&self) -> Vec<(RowOwner, usize)> {
        let mut sizes = BTreeMap::new();
        for (host, scopes) in &self.hosts {
            for (scope, rows) in scopes {
                for row in rows {
                    let owner =
                        RowOwner { host: host.clone(), rule_prefixes: row.rule_prefixes.clone() };
                    *sizes.entry(owner).or_default() += row.size(scope);
                }
            }
        }

        let mut sizes: Vec<(RowOwner, usize)> = sizes.into_iter().collect();
        sizes.sort_by_key(|(_, bytes)| Reverse(*bytes));
        sizes
    }

    /// Returns the row for a host, scope and rule prefixes, inserting it if necessary.
    fn row(&mut self, host: &str, key: &str, rule_prefixes: &[String]) -> &mut PurgeRow {
        let scopes = self.hosts.entry(host.into()).or_default();
        if scopes.is_empty() {
            self.size += HOST_OVERHEAD + host.len();
        }

        let rows = scopes.entry(key.into()).or_default();
        if let Some(known) = rows.iter().position(|row| row.rule_prefixes == rule_prefixes) {
            return &mut rows[known];
        }

        let row = PurgeRow { rule_prefixes: rule_prefixes.to_vec(), ..PurgeRow::default() };
        self.rows += 1;
        self.size += row.size(key);

        let added = rows.len();
        rows.reserve_exact(1);
        rows.push(row);
        &mut rows[added]
    }
}

impl Verdict {
    /// The stricter one of two verdicts.
    #[must_use]
    pub fn and(self, other: Verdict) -> Verdict {
        match (self, other) {
            (Verdict::Gone, _) | (_, Verdict::Gone) => Verdict::Gone,
            (Verdict::Stale(one), Verdict::Stale(other)) => Verdict::Stale(one.min(other)),
            (Verdict::Current, verdict) | (verdict, Verdict::Current) => verdict,
        }
    }
}

impl PurgeRow {
    fn verdict(&self, since: Stamp) -> Verdict {
        if self.hard > since {
            Verdict::Gone
        } else if self.soft > since {
            Verdict::Stale(self.soft_at)
        } else {
            Verdict::Current
        }
    }

    fn size(&self, key: &str) -> usize {
        let prefixes = self.rule_prefixes.iter().map(|prefix| size_of::<String>() + prefix.len());
        ROW_OVERHEAD + key.len() + prefixes.sum::<usize>()
    }
}

/// Combines the verdicts of those rows of a matching scope that apply to the resource's rule.
fn verdict_of(rows: &[PurgeRow], resource: &Resource, since: Stamp) -> Verdict {
    let rows = rows.iter().filter(|row| may_write(&row.rule_prefixes, resource.rule.as_str()));
    rows.fold(Verdict::Current, |verdict, row| verdict.and(row.verdict(since)))
}

/// Checks a resource against purged URLs that differ from it only in parameters of `ignoreQuery`.
fn verdict_of_other_queries(scopes: &HostRows, resource: &Resource, since: Stamp) -> Verdict {
    let path = spelling::path(&resource.path);
    let ignored = spelling::query(&resource.ignored);
    let query = spelling::query(resource.query.as_deref().unwrap_or_default());

    // Choose the kinds of keys to scan. A matching purge has the resource's parameters plus an
    // ignored one, so it can have a single parameter only if the resource has none.
    let kinds: &[char] = if query.is_empty() { &[URL, LONG_URL] } else { &[LONG_URL] };

    // Scan the purged queries of this path, and compare only those that would change the verdict.
    let mut verdict = Verdict::Current;
    let mut compared = 0;
    let mut start = String::new();
    for kind in kinds {
        write_key(&mut start, *kind, &path, Some(""));
        for (key, rows) in scopes.range::<str, _>((Bound::Included(&*start), Bound::Unbounded)) {
            let Some(purged) = key.strip_prefix(&start) else { break };
            let stricter = verdict.and(verdict_of(rows, resource, since));
            if stricter == verdict {
                continue;
            }

            compared += 1;
            if compared > MAX_COMPARED_QUERIES
                || spelling::is_same_without(&ignored, purged, &query)
            {
                verdict = stricter;
            }
            if verdict == Verdict::Gone {
                return verdict;
            }
        }
    }

    verdict
}

/// The first character of the scope key for a URL with at most one query parameter.
const URL: char = 'u';
/// The first character of the scope key for a URL with several query parameters.
const LONG_URL: char = 'l';
const PREFIX: char = 'p';
const TAG: char = 't';
const PARENT: char = 'n';

/// The key of a scope in `HostRows`. `All` is stored as the empty prefix.
fn scope_key(scope: &PurgeScope) -> String {
    let mut key = String::new();
    match scope {
        PurgeScope::Url { path, query } => {
            let query = spelling::query(query.as_deref().unwrap_or_default());
            // A resource never has an empty query, so `/a?` is treated as `/a`.
            let named = Some(query.as_str()).filter(|query| !query.is_empty());
            write_key(&mut key, url_kind(&query), &spelling::path(path), named);
        }
        PurgeScope::Prefix(prefix) => write_key(&mut key, PREFIX, &spelling::path(prefix), None),
        PurgeScope::Tag(tag) => write_key(&mut key, TAG, tag, None),
        PurgeScope::All => write_key(&mut key, PREFIX, "", None),
    }
    key
}

fn url_kind(query: &str) -> char {
    if query.contains('&') { LONG_URL } else { URL }
}

/// Converts a purge's hosts into keys of `Stamps::hosts`.
fn host_keys(hosts: &[HostPattern]) -> impl Iterator<Item = String> {
    let named = hosts.iter().map(|host| match host {
        HostPattern::Exact(name) => name.clone(),
        HostPattern::Suffix(suffix) => format!(".{suffix}"),
    });
    named.chain(hosts.is_empty().then(String::new))
}

/// Lists every scope that covers a response, as arguments for `write_key`. `path` and `query` must
/// be normalised by `spelling`.
fn scopes_of<'s>(
    subject: &Subject<'s>,
    path: &'s str,
    query: &'s str,
) -> impl Iterator<Item = (char, &'s str, Option<&'s str>)> {
    let Subject { tags, parents, .. } = *subject;
    let with_query = (!query.is_empty()).then(|| (url_kind(query), path, Some(query)));
    let folders = path.match_indices('/').filter(|(at, _)| *at > 0).map(|(at, _)| &path[..at]);
    let prefixes = ["", path].into_iter().chain(folders).map(|prefix| (PREFIX, prefix, None));
    let tags = tags.iter().map(|tag| (TAG, tag, None));
    let parents = parents.iter().map(|parent| (PARENT, parent.as_str(), None));

    [(URL, path, None)].into_iter().chain(with_query).chain(prefixes).chain(tags).chain(parents)
}

fn write_key(key: &mut String, kind: char, name: &str, query: Option<&str>) {
    key.clear();
    key.push(kind);
    key.push_str(name);
    if let Some(query) = query {
        key.push('?');
        key.push_str(query);
    }
}
