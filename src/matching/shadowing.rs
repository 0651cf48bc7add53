//! Finds rules that can never match, because other rules take precedence for all their requests.
//!
//! Only two certain cases are detected, so some shadowed rules are missed:
//!
//! - An older rule has the same conditions.
//! - An exact path or a prefix without other conditions covers every path of an expression.
//!
//! The cost of a change is proportional to the rule's own conditions, and that of a search to the
//! rules that share conditions. Each condition is stored as a 16-byte hash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, Alternative, HostPattern, NodeSelector, PathMatch, Rule};

/// An index of the conditions of all rules, for finding shadowed rules.
#[derive(Clone, Debug, Default)]
pub struct Shadowing {
    rules: BTreeMap<RuleId, Entry>,
    /// The rules that have the same host, path and further conditions, in the order of precedence.
    same: BTreeMap<ConditionHash, BTreeSet<ConditionHolder>>,
    /// The rules with path expressions, which rules with different conditions can also shadow.
    with_expressions: BTreeSet<RuleId>,
}

#[derive(Clone, Debug)]
struct Entry {
    holder: ConditionHolder,
    conditions: Vec<HashedCondition>,
}

/// One of the rules that share a condition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ConditionHolder {
    /// Whether the rule applies only at some nodes, and so shadows no other rule.
    partial: bool,
    created: WallTime,
    id: RuleId,
    /// The region in which the rule takes precedence over the rules of other regions.
    home: Option<Arc<str>>,
}

/// One port, one host pattern and one alternative of a rule.
#[derive(Clone, Debug)]
struct HashedCondition {
    hash: ConditionHash,
    /// The conditions of higher precedence that would match all requests of this condition.
    before: Vec<ConditionHash>,
}

/// A hash of a port, a host pattern, a path and further conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ConditionHash([u8; 16]);

impl Shadowing {
    /// Adds a rule, or replaces its last version.
    pub fn insert(&mut self, id: &RuleId, rule: &Rule, created: WallTime) {
        self.remove(id);

        if matches!(rule.action, Action::Maintenance(_) | Action::Site) {
            // Ignore these rules. Maintenance shadows others deliberately and temporarily, and a
            // site shadows none.
            return;
        }
        if matches!(rule.action, Action::Ready(_) | Action::Drain(_) | Action::Pool(_)) {
            // No ordinary rule hides a `ready` rule, and drains and pools take no request.
            return;
        }
        if Passthrough::of(rule).is_some() || rule.internal.is_some() {
            // A passthrough rule takes whole connections, and leaves cleartext requests to the
            // other rules. An internal rule matches no requests.
            return;
        }

        // Hash each combination of port, alternative and host.
        let hosts: Vec<Option<&HostPattern>> = match rule.hosts.as_slice() {
            [] => vec![None],
            hosts => hosts.iter().map(Some).collect(),
        };
        let mut conditions = Vec::new();
        for port in RulePorts::of(rule).names() {
            for alternative in &rule.alternatives {
                conditions
                    .extend(hosts.iter().map(|host| HashedCondition::of(port, *host, alternative)));
            }
        }

        // Index the rule under each of those hashes.
        let partial = rule.nodes != NodeSelector::default();
        let home = rule.home.as_ref().map(|home| home.region.clone());
        let holder = ConditionHolder { partial, created, id: id.clone(), home };
        for condition in &conditions {
            self.same.entry(condition.hash).or_default().insert(holder.clone());
        }
        if conditions.iter().any(|condition| !condition.before.is_empty()) {
            self.with_expressions.insert(id.clone());
        }
        self.rules.insert(id.clone(), Entry { holder, conditions });
    }

    /// Whether a rule was added, and can hide others or be hidden.
    pub fn contains(&self, id: &RuleId) -> bool {
        self.rules.contains_key(id)
    }

    /// Removes a rule.
    pub fn remove(&mut self, id: &RuleId) {
        let Some(entry) = self.rules.remove(id) else { return };
        self.with_expressions.remove(id);
        for condition in entry.conditions {
            let Some(holders) = self.same.get_mut(&condition.hash) else { continue };
            holders.remove(&entry.holder);
            if holders.is_empty() {
                self.same.remove(&condition.hash);
            }
        }
    }

    /// Returns the rule that shadows the rule `id`, if `id` can never match. If several rules share
    /// its requests, the first is returned.
    pub fn shadowed_by(&self, id: &RuleId) -> Option<&RuleId> {
        let Entry { holder, conditions } = self.rules.get(id)?;
        let is_older = |by: &&ConditionHolder| (by.created, &by.id) < (holder.created, id);

        let mut first = None;
        for condition in conditions {
            let rival = |hash: &ConditionHash| self.first(*hash, id, holder.home.as_ref());
            let older = rival(&condition.hash).filter(is_older);
            let by = older.or_else(|| condition.before.iter().find_map(rival));
            first = first.or(Some(&by?.id));
        }
        first
    }

    /// Returns every rule that can never match, paired with the rule that shadows it, sorted by id.
    pub fn all(&self) -> Vec<(RuleId, RuleId)> {
        let hides = |holders: &&BTreeSet<ConditionHolder>| {
            holders.len() > 1 && holders.first().is_some_and(|first| !first.partial)
        };

        let shared = self.same.values().filter(hides).flatten().map(|holder| &holder.id);
        let suspects: BTreeSet<&RuleId> = shared.chain(&self.with_expressions).collect();
        let found = suspects.into_iter().filter_map(|id| Some((id, self.shadowed_by(id)?)));
        found.map(|(id, by)| (id.clone(), by.clone())).collect()
    }

    /// Returns the first rule other than `id` that has this condition and applies at all nodes. If
    /// `home` is given, rules with a different home are skipped.
    fn first(
        &self,
        hash: ConditionHash,
        id: &RuleId,
        home: Option<&Arc<str>>,
    ) -> Option<&ConditionHolder> {
        let is_wanted = |other: &&ConditionHolder| {
            other.id != *id && home.zip(other.home.as_ref()).is_none_or(|(own, other)| own == other)
        };
        self.same.get(&hash)?.iter().find(is_wanted).filter(|other| !other.partial)
    }
}

impl HashedCondition {
    fn of(port: &str, host: Option<&HostPattern>, alternative: &Alternative) -> HashedCondition {
        let path = alternative.path.as_ref();
        let before = match path {
            Some(PathMatch::Regex(pattern)) => {
                let covering = covering(pattern);
                covering
                    .iter()
                    .map(|path| ConditionHash::of(port, host, Some(path), &Alternative::default()))
                    .collect()
            }
            _ => Vec::new(),
        };
        HashedCondition { hash: ConditionHash::of(port, host, path, alternative), before }
    }
}

impl ConditionHash {
    fn of(
        port: &str,
        host: Option<&HostPattern>,
        path: Option<&PathMatch>,
        further: &Alternative,
    ) -> ConditionHash {
        // Prefix each part with its kind and length, so that parts cannot run into each other.
        let mut hash = blake3::Hasher::new();
        let mut part = |kind: u8, text: &str| {
            hash.update(&[kind]);
            hash.update(&(text.len() as u64).to_le_bytes());
            hash.update(text.as_bytes());
        };

        part(0, port);
        match host {
            None => {}
            Some(HostPattern::Exact(name)) => part(1, name),
            Some(HostPattern::Suffix(suffix)) => part(2, suffix),
        }
        match path {
            None => {}
            // The prefix `/` matches every path, so it is the same as no path condition.
            Some(PathMatch::Prefix(path)) if path == "/" => {}
            Some(PathMatch::Exact(path)) => part(3, path),
            Some(PathMatch::Prefix(path)) => part(4, path),
            Some(PathMatch::Regex(pattern)) => part(5, pattern),
        }

        // Sort the lists, because their order does not affect matching.
        let mut methods: Vec<&String> = further.methods.iter().collect();
        methods.sort();
        for method in methods {
            part(6, method);
        }

        for (kind, pairs) in [(7, &further.headers), (8, &further.query)] {
            let mut pairs: Vec<&(String, String)> = pairs.iter().collect();
            pairs.sort();
            for (name, value) in pairs {
                part(kind, name);
                part(kind, value);
            }
        }

        if let Some(scheme) = further.scheme {
            part(9, scheme.as_str());
        }
        if let Some(conditions) = &further.further {
            part(10, &format!("{conditions:?}"));
        }

        let mut short = [0; 16];
        short.copy_from_slice(&hash.finalize().as_bytes()[..16]);
        ConditionHash(short)
    }
}

/// Exact paths and prefixes, each of which contains every path that an expression matches.
fn covering(pattern: &str) -> Vec<PathMatch> {
    let (beginning, is_all) = beginning(pattern);
    let mut covering = Vec::new();
    if is_all {
        covering.push(PathMatch::Exact(beginning.clone()));
        // Leave out the prefix `/`. It matches every path, but expressions take precedence over it.
        if beginning != "/" {
            covering.push(PathMatch::Prefix(beginning.clone()));
        }
    }

    let ends = beginning.match_indices('/').map(|(at, _)| at).filter(|at| *at > 0);
    covering
        .extend(ends.take(MAX_PREFIXES).map(|at| PathMatch::Prefix(beginning[..at].to_owned())));
    covering
}

/// Returns the literal text with which every match of an expression begins, and whether it is the
/// whole match. In complex cases the text may be shorter than possible.
fn beginning(pattern: &str) -> (String, bool) {
    let mut text = String::new();
    if pattern.contains('|') {
        return (text, false);
    }

    let mut rest = pattern.trim_prefix('^').chars().peekable();
    while let Some(next) = rest.next() {
        let literal = match next {
            '\\' => rest.next().filter(char::is_ascii_punctuation),
            '$' if rest.peek().is_none() => return (text, true),
            '.' | '[' | ']' | '(' | ')' | '{' | '}' | '*' | '+' | '?' | '^' | '$' => None,
            literal => Some(literal),
        };

        let is_repeated = matches!(rest.peek(), Some('*' | '+' | '?' | '{'));
        match literal {
            Some(literal) if !is_repeated => text.push(literal),
            _ => return (text, false),
        }
    }

    (text, true)
}

/// The most prefixes of one expression that are checked for shadowing rules.
const MAX_PREFIXES: usize = 8;

#[cfg(test)]
mod tests;
