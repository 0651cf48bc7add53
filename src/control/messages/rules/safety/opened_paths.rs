//! Finds protected paths that a rule for a more specific host serves without naming them.
//!
//! The host decides before the path does. A rule for all of `acme.example.com` therefore takes
//! `/admin` from a rule for `*.example.com`, and the protection of that rule no longer applies.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use tradewind_matching::protection::path_set::PathSet;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::ProtectionKind;
use tradewind_replication::protection::host_index::{HostIndex, specificity};

use super::facts::{ProtectingFilter, Purpose, Requests, Role, SafetyFacts};
use super::hazard::{Hazard, HazardKind};

/// A rule under one of its host patterns.
type Listed<'r> = (&'r SafetyFacts, Option<&'r HostPattern>);

/// Paths that one filter of a rule protects.
#[derive(Clone, Copy)]
struct ProtectedPaths<'r> {
    rule: &'r SafetyFacts,
    host: Option<&'r HostPattern>,
    filter: &'r ProtectingFilter,
    /// The alternative of the rule's `match` that contains the paths.
    requests: &'r Requests,
    paths: &'r PathSet,
}

pub(super) fn find(rules: &[&SafetyFacts]) -> Vec<Hazard> {
    let mut protected = HostIndex::default();
    let mut protecting = rules.iter().filter(|rule| rule.has(Role::ProtectsPaths)).peekable();
    if protecting.peek().is_none() {
        return Vec::new();
    }
    for paths in protecting.flat_map(|rule| protected_paths(rule)) {
        protected.insert(paths.host, paths);
    }

    // The other rules of a host are needed only if a path seems to be opened.
    let by_host = LazyCell::new(|| index_by_host(rules));
    let mut found = Vec::new();
    let mut reported = BTreeSet::new();

    for &opener in rules.iter().filter(|rule| rule.purpose == Purpose::Forwards) {
        for host in &opener.hosts {
            let neighbours = LazyCell::new(|| by_host.including(Some(host)));
            for protected in protected.including(Some(host)) {
                let is_opened = |taking: &Requests| {
                    protected.is_taken_by(opener, host, taking)
                        && !neighbours.iter().any(|it| protected.is_kept_by(*it, opener, taking))
                };
                let key = (&protected.rule.id, &opener.id, host, protected.paths.text());
                if opener.requests.iter().any(is_opened) && reported.insert(key) {
                    found.push(protected.hazard(opener, host));
                }
            }
        }
    }
    found
}

fn index_by_host<'r>(rules: &[&'r SafetyFacts]) -> HostIndex<Listed<'r>> {
    let mut by_host = HostIndex::default();
    for &rule in rules {
        for pattern in rule.patterns() {
            by_host.insert(pattern, (rule, pattern));
        }
    }
    by_host
}

/// Lists the paths that a rule protects through its `match`, or through the conditions of a filter.
fn protected_paths(rule: &SafetyFacts) -> Vec<ProtectedPaths<'_>> {
    let closes_all = |filter: &ProtectingFilter| {
        filter.kind != ProtectionKind::RateLimit
            && !filter.admits_strangers
            && !filter.only_denies
            && filter.requests.contains(&Requests::default())
    };
    let is_closed = rule.protection.iter().any(closes_all);

    let mut found = Vec::new();
    for requests in &rule.requests {
        // An open host below a wildcard that is protected as a whole is a deliberate exception.
        if is_closed && requests.paths.is_all() {
            continue;
        }

        for filter in &rule.protection {
            let paths = filter.requests.iter().filter_map(|it| requests.paths.narrower(&it.paths));
            for paths in paths.filter(|paths| !paths.is_all()) {
                let for_host = |host| ProtectedPaths { rule, host, filter, requests, paths };
                found.extend(rule.patterns().map(for_host));
            }
        }
    }
    found
}

impl ProtectedPaths<'_> {
    /// Whether the alternative `taking` of `opener` wins by `host`, and takes these paths without
    /// naming them. The protected rule's own auth service is another application, and must be open.
    fn is_taken_by(&self, opener: &SafetyFacts, host: &HostPattern, taking: &Requests) -> bool {
        specificity(Some(host)) > specificity(self.host)
            && opener.id != self.rule.id
            && !self.rule.auth_services.iter().any(|id| id == opener.id.as_str())
            && taking.takes_unnamed(self.paths)
            && taking.may_share_request(self.requests)
            && opener.meets(self.rule, Some(host))
    }

    /// Whether `rule` makes it safe that `opener` has the alternative `taking`. It does so if it
    /// has the same kind of protection for these paths, or if it names them.
    fn is_kept_by(
        &self,
        (rule, host): Listed<'_>,
        opener: &SafetyFacts,
        taking: &Requests,
    ) -> bool {
        if !rule.applies_wherever([opener, self.rule]) {
            return false;
        }

        let replaces = |filter: &ProtectingFilter| {
            filter.kind == self.filter.kind
                && (self.filter.admits_strangers || !filter.admits_strangers)
                && filter.requests.iter().any(|requests| requests.includes(self.paths))
        };
        let protects = rule.protection.iter().any(replaces);
        if protects && (rule.purpose == Purpose::Site || rule.id == opener.id) {
            return true;
        }

        let takes_them = |own: &Requests| {
            let is_named = !own.takes_unnamed(self.paths);
            let is_unconditional = own.conditions.is_none()
                || own.conditions == self.requests.conditions
                || own.conditions == taking.conditions;
            own.includes(self.paths)
                && is_unconditional
                && (is_named || protects && taking.takes_unnamed(&own.paths))
        };
        matches!(rule.purpose, Purpose::Forwards | Purpose::Responds)
            && specificity(host) > specificity(self.host)
            && rule.requests.iter().any(takes_them)
    }

    fn hazard(&self, opener: &SafetyFacts, host: &HostPattern) -> Hazard {
        let (protected, other) = (&self.rule.id, &opener.id);
        let path = self.paths.text();
        let host = host.text();
        let kind = self.filter.kind.as_str();

        Hazard {
            kind: HazardKind::OpenedPath,
            rule: protected.clone(),
            other: other.clone(),
            subject: format!("{host} {path}"),
            text: format!(
                "rule {other} serves {path} of {host} without the {kind} of rule {protected}, \
                 because its host is more specific"
            ),
            remedy: format!(
                "move the {kind} to a site; if {path} is meant to be open, list it in `match.any` of \
                 rule {other}, alongside an entry for the rule's other paths"
            ),
        }
    }
}
