//! Purges of the response cache, and a node's progress in applying them.
//!
//! Every issuer numbers its batches in a log of its own, so purges need no common order. The signed
//! form of a batch is in `purge_batch`, and the logs are in `replication::purges`.

use std::collections::BTreeMap;
use std::fmt;

use crate::ledger::writer::may_write;
use crate::rule::HostPattern;

/// An order to stop using some cached responses, for all schemes, ports and variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Purge {
    /// The hosts to purge, as clients name them. Empty means every host. The issuer has already
    /// restricted the list to the hosts of the author's token.
    pub hosts: Vec<HostPattern>,
    /// Which responses of `hosts` are purged.
    pub scope: PurgeScope,
    /// Whether the responses become stale instead of being removed.
    pub soft: bool,
    /// The person or program that requested the purge. May be empty.
    pub author: String,
    /// Restricts the purge to rules whose id starts with one of these prefixes, which come from the
    /// author's token. Empty means every rule.
    pub rule_prefixes: Vec<String>,
}

/// Which responses of a host a purge covers. Paths are those that clients send, in the form of
/// `matching::matcher::normal`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PurgeScope {
    /// One path.
    Url {
        /// The path, which begins with `/`.
        path: String,
        /// The query without its `?`. `None` covers every query.
        query: Option<String>,
    },
    /// A path and everything below it, by whole segments. Invariant: begins with `/` and does not
    /// end with one. The prefix `/` is `All`.
    Prefix(String),
    /// The responses with this tag, compared byte for byte.
    Tag(String),
    /// Every response.
    All,
}

/// The properties of a cached response that purges are matched against.
#[derive(Clone, Copy, Debug)]
pub struct PurgeSubject<'a> {
    /// The id of the rule that stored the response.
    pub rule: &'a str,
    /// The request's host in lower case, without port and trailing dot.
    pub host: &'a str,
    /// The request's path, normalised by `matching::matcher::normal`.
    pub path: &'a str,
    /// The request's query, without its `?`.
    pub query: Option<&'a str>,
    /// The cache tags of the response.
    pub tags: &'a [String],
}

/// Identifies the purge log of one issuer. The issuer draws a random id at each start, so that a
/// restored disk cannot repeat a batch number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(pub u64);

/// For each log, the number of the last batch that was applied without a gap. Numbers begin at 1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgePositions(BTreeMap<LogId, u64>);

/// The batches that a node's cache has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedPurges {
    /// The position in every log that the node knows.
    pub positions: PurgePositions,
    /// The logs of `positions`, beginning with the one whose last batch is the newest.
    pub recent: Vec<LogId>,
}

impl Purge {
    /// Whether this purge covers a cached response.
    ///
    /// The cache's own purge table must cover at least the same responses. It also covers other
    /// spellings of a URL (`proxy::cache::policy::spelling`).
    pub fn covers(&self, subject: &PurgeSubject<'_>) -> bool {
        let in_scope = match &self.scope {
            PurgeScope::Url { path, query } => {
                path == subject.path && (query.is_none() || query.as_deref() == subject.query)
            }
            PurgeScope::Prefix(prefix) => {
                let rest = subject.path.strip_prefix(prefix.as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            PurgeScope::Tag(tag) => subject.tags.contains(tag),
            PurgeScope::All => true,
        };

        in_scope && self.covers_host(subject.host) && self.covers_rule(subject.rule)
    }

    /// Whether this purge covers `host`, which must be in lower case and have no port.
    pub fn covers_host(&self, host: &str) -> bool {
        let matches = |pattern: &HostPattern| match pattern {
            HostPattern::Exact(name) => name == host,
            HostPattern::Suffix(suffix) => {
                host.strip_suffix(suffix.as_str()).is_some_and(|labels| labels.ends_with('.'))
            }
        };
        self.hosts.is_empty() || self.hosts.iter().any(matches)
    }

    /// Whether the purge's author may purge the responses of the rule with this id.
    pub fn covers_rule(&self, rule: &str) -> bool {
        may_write(&self.rule_prefixes, rule)
    }
}

impl LogId {
    /// Parses 16 hexadecimal digits.
    pub fn parse(text: &str) -> Option<LogId> {
        if text.len() != 16 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        u64::from_str_radix(text, 16).ok().map(LogId)
    }
}

impl PurgePositions {
    /// The position in this log; 0 if no batch of it was applied.
    pub fn get(&self, log: LogId) -> u64 {
        self.0.get(&log).copied().unwrap_or(0)
    }

    /// Raises the position in this log to `number`. A position never goes back.
    pub fn advance(&mut self, log: LogId, number: u64) {
        if number > self.get(log) {
            self.0.insert(log, number);
        }
    }

    /// The logs and their positions, in the order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = (LogId, u64)> + '_ {
        self.0.iter().map(|(log, number)| (*log, *number))
    }

    /// The number of logs.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no batch was applied.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether every batch of `other` is applied here too.
    pub fn includes(&self, other: &PurgePositions) -> bool {
        other.iter().all(|(log, number)| self.get(log) >= number)
    }

    /// A hash that is equal for equal positions; 0 if there are none.
    pub fn hash(&self) -> u64 {
        self.hash_without(&[])
    }

    /// The hash of the positions in all logs except `excluded`.
    pub(crate) fn hash_without(&self, excluded: &[LogId]) -> u64 {
        let included = self.iter().filter(|(log, _)| !excluded.contains(log));
        included.fold(0, |hash, (log, number)| hash ^ position_hash(log, number))
    }
}

impl FromIterator<(LogId, u64)> for PurgePositions {
    fn from_iter<I: IntoIterator<Item = (LogId, u64)>>(pairs: I) -> PurgePositions {
        let mut positions = PurgePositions::default();
        for (log, number) in pairs {
            positions.advance(log, number);
        }
        positions
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Hashes the position in one log. The hashes of several logs are combined with XOR.
fn position_hash(log: LogId, number: u64) -> u64 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&log.0.to_le_bytes());
    hasher.update(&number.to_le_bytes());

    let mut first = [0; 8];
    first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
    u64::from_le_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn purge(scope: PurgeScope) -> Purge {
        let hosts = vec![HostPattern::Suffix("shop.example".to_owned())];
        let rule_prefixes = vec!["shop-".to_owned()];
        Purge { hosts, scope, soft: false, author: String::new(), rule_prefixes }
    }

    #[test]
    fn purge_matches_by_host_rule_and_scope() {
        let tags = ["product-7".to_owned()];
        let (rule, host) = ("shop-web", "eu.shop.example");
        let subject = PurgeSubject { rule, host, path: "/img/a", query: Some("v=1"), tags: &tags };
        let url = |path: &str, query: Option<&str>| PurgeScope::Url {
            path: path.to_owned(),
            query: query.map(str::to_owned),
        };

        for (scope, expected) in [
            (url("/img/a", None), true),
            (url("/img/a", Some("v=1")), true),
            (url("/img/a", Some("v=2")), false),
            (url("/img", None), false),
            (PurgeScope::Prefix("/img".to_owned()), true),
            (PurgeScope::Prefix("/img/a".to_owned()), true),
            (PurgeScope::Prefix("/im".to_owned()), false),
            (PurgeScope::Tag("product-7".to_owned()), true),
            (PurgeScope::Tag("product".to_owned()), false),
            (PurgeScope::All, true),
        ] {
            assert_eq!(purge(scope.clone()).covers(&subject), expected, "{scope:?}");
        }

        let all = purge(PurgeScope::All);
        assert!(!all.covers(&PurgeSubject { rule: "bank", ..subject }));
        assert!(!all.covers(&PurgeSubject { host: "shop.example", ..subject }));
        assert!(!all.covers(&PurgeSubject { host: "myshop.example", ..subject }));
    }

    #[test]
    fn purge_log_positions_never_move_backwards() {
        let mut positions: PurgePositions = [(LogId(1), 4), (LogId(2), 1)].into_iter().collect();
        let before = positions.clone();

        positions.advance(LogId(1), 3);
        assert_eq!(positions, before);

        positions.advance(LogId(1), 5);
        assert!(positions.includes(&before) && !before.includes(&positions));
        assert_ne!(positions.hash(), before.hash());
        assert_eq!(positions.hash_without(&[LogId(1)]), before.hash_without(&[LogId(1)]));
    }

    #[test]
    fn purge_log_id_round_trips_through_string() {
        assert_eq!(LogId::parse(&LogId(7).to_string()), Some(LogId(7)));
    }
}
