//! Recovers what it can from a rule that this node rejects: which requests the rule matches, and
//! which of them its filters may refuse.
//!
//! Invariant: dropping an unreadable part may widen these sets of requests, but never narrows them.
//! This holds for the fields of later releases as long as they follow the conventions at the top of
//! `rule.proto`.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, Alternative, Filter, HostPattern, NodeSelector, Rule};

use super::header_use::HeaderUse;
use super::protection::UNPROTECTING_FILTERS;
use super::sections::read_data;
use super::unknown_fields::later_fields;
use super::version::RuleVersion;
use crate::filters::{FilterKind, KINDS};
use crate::syntax::descriptor::rule_data;
use crate::syntax::problems::Findings;
use crate::syntax::read_state::ReadState;
use crate::syntax::tree::Tree;
use crate::syntax::{message, text};

/// The part of a rejected rule that this node can read.
#[derive(Debug)]
pub struct ReadablePart {
    /// A substitute rule with the real rule's ports, hosts, alternatives and nodes. It is a site or
    /// a maintenance rule if the real rule is, and otherwise has a fixed response.
    pub rule: Rule,
    /// Whether all of `match` was read.
    is_exact: bool,
    /// The requests that the rule's protecting filters may refuse. Empty if there is no such
    /// filter.
    pub refusable: Vec<Alternative>,
    /// The rule's protecting filters, or `None` if any of them is unreadable.
    pub filters: Option<Vec<Filter>>,
    /// The headers that the rule's authentication sets, even if its filters are unreadable.
    pub identity_headers: BTreeSet<String>,
}

/// A decoded rule, and the pointer and number of each unknown field that decoding skipped.
struct PartlyKnownRule {
    tree: Tree,
    unknown: BTreeSet<(String, u64)>,
}

impl ReadablePart {
    /// Reads one encoded version of a rule. Returns `None` if the bytes are not a `RuleData`
    /// message.
    pub fn read(bytes: &Bytes) -> Option<ReadablePart> {
        let tree = message::decode(rule_data(), bytes).ok()?;
        let stored = PartlyKnownRule { tree, unknown: later_fields(bytes).into_iter().collect() };

        let mut kinds = ["site", "maintenance"].into_iter();
        let kind = kinds.find(|kind| stored.tree.get(kind).is_some()).unwrap_or("respond");
        let mut rule = read_rule(vec![(kind, Tree::Map(Vec::new()))])?;

        let exact = stored.part(&["match"]).and_then(read_part);
        let is_exact = exact.is_some();
        if let Some(exact) = exact {
            rule.hosts = exact.hosts;
            rule.alternatives = exact.alternatives;
        } else {
            rule.hosts = stored.hosts();
            rule.alternatives = stored.alternatives("/match/any");
        }

        if let RulePorts::Named(ports) = RuleVersion::oldest(bytes).ports() {
            rule.ports = ports;
        }
        let nodes = stored.part(&["nodes"]).and_then(read_part);
        rule.nodes = nodes.map_or_else(NodeSelector::default, |read| read.nodes);
        rule.home = stored.part(&["home"]).and_then(read_part).and_then(|read| read.home);

        let entries = (0..stored.list("/filters").len()).map(|index| format!("/filters/{index}"));
        let protecting: Vec<String> = entries.filter(|at| stored.may_protect(at)).collect();
        let refusable = protecting.iter().flat_map(|at| stored.refusable(at)).collect();
        let filters = stored.filters(&protecting);
        let headers = RuleVersion::oldest(bytes).message().map(HeaderUse::of).unwrap_or_default();
        Some(ReadablePart {
            rule,
            is_exact,
            refusable,
            filters,
            identity_headers: headers.authenticated,
        })
    }

    /// Whether this rule is known to match the same requests as the version `other`.
    pub fn matches_as(&self, other: &Rule) -> bool {
        let kind = |rule: &Rule| match rule.action {
            Action::Site => 0,
            Action::Maintenance(_) => 1,
            _ => 2,
        };

        self.is_exact
            && RulePorts::of(&self.rule) == RulePorts::of(other)
            && self.rule.hosts == other.hosts
            && self.rule.alternatives == other.alternatives
            && kind(&self.rule) == kind(other)
    }

    /// Whether the rule's precedence among other rules is known: its `match` was read in full, and
    /// it is neither a site nor a maintenance rule.
    pub fn has_precedence_of_rule(&self) -> bool {
        self.is_exact && !matches!(self.rule.action, Action::Site | Action::Maintenance(_))
    }
}

impl PartlyKnownRule {
    /// Returns these top-level fields, or `None` if any of them contains an unknown field.
    fn part<'k>(&self, keys: &[&'k str]) -> Option<Vec<(&'k str, Tree)>> {
        let given = keys.iter().filter_map(|key| Some((*key, self.tree.get(key)?.clone())));
        keys.iter().all(|key| self.is_known(&format!("/{key}"))).then(|| given.collect())
    }

    /// The rule's host patterns. An unreadable pattern is replaced by a wider one.
    fn hosts(&self) -> Vec<HostPattern> {
        let read = |host: &Tree| {
            let Tree::Text(host) = host else { return None };
            let wider = || {
                let (_, domain) = host.rsplit('*').next()?.split_once('.')?;
                text::host_pattern(&format!("*.{domain}")).ok()
            };
            text::host_pattern(host).ok().or_else(wider)
        };
        self.list("/match/hosts").iter().map(read).collect::<Option<_>>().unwrap_or_default()
    }

    /// Reads the alternatives in the list at `at`, and drops their unreadable conditions. An empty
    /// list matches all requests.
    fn alternatives(&self, at: &str) -> Vec<Alternative> {
        let read = |(index, tree)| self.alternative(at, index, tree);
        match self.list(at) {
            [] => vec![Alternative::default()],
            list => list.iter().enumerate().map(read).collect(),
        }
    }

    /// Reads item `index` of the list at `at`, without its unknown and invalid conditions.
    fn alternative(&self, at: &str, index: usize, tree: &Tree) -> Alternative {
        let Tree::Map(conditions) = tree else { return Alternative::default() };

        let mut conditions = conditions.clone();
        conditions.retain(|(key, _)| self.is_known(&format!("{at}/{index}/{key}")));
        if let Some(alternative) = read_alternative(&conditions) {
            return alternative;
        }

        conditions.retain(|condition| read_alternative(std::slice::from_ref(condition)).is_some());
        read_alternative(&conditions).unwrap_or_default()
    }

    /// Whether an entry of `filters` may protect. An unknown filter is assumed to, unless its field
    /// number is in `UNPROTECTING_FILTERS`.
    fn may_protect(&self, at: &str) -> bool {
        let settings = |kind: &'static FilterKind| Some((kind, self.tree.at(at)?.get(kind.name)?));
        match KINDS.iter().find_map(settings) {
            // Treat these as protection, or their requests would reach the wrong targets or be
            // answered with the cached responses of another tenant.
            Some((
                FilterKind { name: "passthrough" | "dispatch" | "replay" | "tenant", .. },
                _,
            )) => true,
            Some((kind, settings)) => kind.protection(settings.get("dryRun").is_some()).is_some(),
            None => self.unknown_in(at).any(|number| !UNPROTECTING_FILTERS.contains(&number)),
        }
    }

    /// The requests that a protecting entry of `filters` may refuse.
    fn refusable(&self, at: &str) -> Vec<Alternative> {
        let when = format!("{at}/when");
        let access = format!("{at}/access");
        let only_denies = self.tree.at(&access).is_some_and(|it| it.get("allow").is_none())
            && self.unknown_in(&access).next().is_none();
        if self.list(&when).is_empty() && only_denies {
            return self.alternatives(&format!("{access}/deny"));
        }
        self.alternatives(&when)
    }

    /// Reads the filters at these pointers. Returns `None` unless all can be read completely.
    fn filters(&self, pointers: &[String]) -> Option<Vec<Filter>> {
        let mut entries = Vec::new();
        for at in pointers {
            let entry = self.tree.at(at)?;
            if !self.is_known(at) {
                return None;
            }
            entries.push(entry.clone());
        }

        // Include `match`, because the key of a rate limit may use what it captures.
        let matching = self.tree.get("match").map(|matching| ("match", matching.clone()));
        let part = matching.into_iter().chain([("filters", Tree::List(entries))]);
        read_part(part.collect()).map(|rule| rule.filters)
    }

    fn list(&self, at: &str) -> &[Tree] {
        match self.tree.at(at) {
            Some(Tree::List(items)) => items,
            _ => &[],
        }
    }

    /// The numbers of the unknown fields of the message at this pointer.
    fn unknown_in(&self, at: &str) -> impl Iterator<Item = u64> {
        let range = (at.to_owned(), 0)..=(at.to_owned(), u64::MAX);
        self.unknown.range(range).map(|(_, number)| *number)
    }

    /// Whether there is no unknown field at this pointer or below it.
    fn is_known(&self, at: &str) -> bool {
        let below = format!("{at}/");
        let next = self.unknown.range((below.clone(), 0)..).next();
        self.unknown_in(at).next().is_none()
            && next.is_none_or(|(pointer, _)| !pointer.starts_with(&below))
    }
}

fn read_alternative(conditions: &[(String, Tree)]) -> Option<Alternative> {
    let any = Tree::entry("any", Tree::List(vec![Tree::Map(conditions.to_vec())]));
    read_part(vec![("match", any)])?.alternatives.pop()
}

/// Validates some fields on their own, by completing them to a rule with a fixed response.
fn read_part(mut fields: Vec<(&str, Tree)>) -> Option<Rule> {
    fields.push(("respond", Tree::Map(Vec::new())));
    read_rule(fields)
}

fn read_rule(fields: Vec<(&str, Tree)>) -> Option<Rule> {
    let fields = fields.into_iter().map(|(key, value)| (key.to_owned(), value));
    let mut state = ReadState::of_accepted_rule();
    let mut findings = Findings::default();
    let rule =
        read_data(&mut Tree::Map(fields.collect()), String::new(), &mut state, &mut findings);
    findings.finish(rule).ok()
}
