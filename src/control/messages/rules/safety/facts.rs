//! What the checks across rules need to know about one rule. Regular expressions are compiled only
//! when two rules are compared.

use std::cell::OnceCell;

use bytes::Bytes;
use tradewind_matching::expression::HostExpressions;
use tradewind_matching::protection::path_set::PathSet;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{HostPattern, NodeSelector, PathMatch};
use tradewind_proto::v1 as proto;
use tradewind_rules::documents::header_use::HeaderUse;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::version::RuleVersion;

/// The newest version of a site, or of a rule that matches HTTP requests.
#[derive(Debug)]
pub struct SafetyFacts {
    pub(super) id: RuleId,
    /// When the rule was created. Rule files do not say.
    pub(super) created: Option<WallTime>,
    pub(super) data: Bytes,
    pub(super) purpose: Purpose,
    pub(super) hosts: Vec<HostPattern>,
    pub(super) ports: RulePorts,
    pub(super) nodes: NodeSelector,
    pub(super) home: String,
    /// The alternatives of `match`. Invariant: never empty.
    pub(super) requests: Vec<Requests>,
    pub(super) protection: Vec<ProtectingFilter>,
    /// The ids of the rules whose targets are this rule's auth services.
    pub(super) auth_services: Vec<String>,
    pub(super) headers: HeaderUse,
    host_expressions: OnceCell<HostExpressions>,
}

/// What a rule does with the requests that it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Site,
    Forwards,
    Responds,
    /// A maintenance or `ready` rule, which is outside the usual order of precedence.
    Interrupts,
}

/// The requests that one alternative matches.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Requests {
    pub(super) paths: PathSet,
    /// The conditions other than the path, if there are any.
    pub(super) conditions: Option<Box<proto::Alternative>>,
}

/// A filter that refuses requests.
#[derive(Debug, PartialEq)]
pub(super) struct ProtectingFilter {
    pub(super) kind: ProtectionKind,
    pub(super) admits_strangers: bool,
    /// Whether this is an `access` filter without `allow`.
    pub(super) only_denies: bool,
    /// The requests that the filter may refuse. Invariant: never empty.
    pub(super) requests: Vec<Requests>,
}

/// A property by which a check looks up other rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    SetsHeaders,
    ReadsHeaders,
    /// The rule protects some paths of a wildcard or of every host, so a rule for a more specific
    /// host can take them.
    ProtectsPaths,
}

impl SafetyFacts {
    /// Reads the newest version of a rule. Returns `None` if the rule matches no HTTP requests.
    pub fn of(id: &RuleId, created: Option<WallTime>, data: &Bytes) -> Option<SafetyFacts> {
        SafetyFacts::of_version(id, created, &RuleVersion::newest(data))
    }

    /// Reads one version of a rule.
    pub fn of_version(
        id: &RuleId,
        created: Option<WallTime>,
        version: &RuleVersion,
    ) -> Option<SafetyFacts> {
        if version.is_pool || version.has_tcp || version.has_passthrough || version.is_marker() {
            return None;
        }
        let message = version.message().filter(|it| it.internal.is_none() && it.drain.is_none())?;

        let purpose = if version.is_site {
            Purpose::Site
        } else if version.is_maintenance || version.is_ready {
            Purpose::Interrupts
        } else if message.respond.is_some() || message.redirect.is_some() {
            Purpose::Responds
        } else {
            Purpose::Forwards
        };

        let protection = version.protecting_filters().map(|(protection, filter)| {
            let denied = filter.access.as_ref().filter(|access| access.allow.is_empty());
            let conditions = match denied {
                Some(access) if filter.when.is_empty() => &access.deny,
                _ => &filter.when,
            };
            ProtectingFilter {
                kind: protection.kind,
                admits_strangers: protection.admits_strangers,
                only_denies: denied.is_some(),
                requests: Requests::any_of(conditions),
            }
        });

        let services = version.filters().iter().flat_map(|filter| &filter.forward_auth);
        Some(SafetyFacts {
            id: id.clone(),
            created,
            data: version.bytes().clone(),
            purpose,
            hosts: NamedHosts::of(version).patterns,
            ports: version.ports(),
            nodes: version.nodes(),
            home: message.home.clone(),
            requests: Requests::any_of(version.matching().map_or(&[], |it| &it.any)),
            protection: protection.collect(),
            auth_services: services.map(|service| service.rule.clone()).collect(),
            headers: HeaderUse::of(message),
            host_expressions: OnceCell::new(),
        })
    }

    /// Whether the rule has a role.
    pub fn has(&self, role: Role) -> bool {
        match role {
            Role::SetsHeaders => !self.headers.authenticated.is_empty(),
            Role::ReadsHeaders => !self.headers.read.is_empty(),
            Role::ProtectsPaths => {
                let of_filters = self.protection.iter().flat_map(|filter| &filter.requests);
                matches!(self.purpose, Purpose::Forwards | Purpose::Responds)
                    && !self.protection.is_empty()
                    && self.patterns().any(|host| !matches!(host, Some(HostPattern::Exact(_))))
                    && self.requests.iter().chain(of_filters).any(|it| it.paths.has_condition())
            }
        }
    }

    /// The rule's id after `site` or `rule`, for messages.
    pub(super) fn name(&self) -> String {
        let noun = if self.purpose == Purpose::Site { "site" } else { "rule" };
        format!("{noun} {}", self.id)
    }

    /// The rule's host patterns. A rule for every host yields a single `None`.
    pub(super) fn patterns(&self) -> impl Iterator<Item = Option<&HostPattern>> {
        self.hosts.iter().map(Some).chain(self.hosts.is_empty().then_some(None))
    }

    /// Whether both rules do the same kind of work for the same requests, at the same nodes.
    pub(super) fn matches_as(&self, other: &SafetyFacts) -> bool {
        self.purpose == other.purpose
            && self.hosts == other.hosts
            && self.ports == other.ports
            && self.nodes == other.nodes
            && self.requests == other.requests
    }

    /// Whether both rules can apply to one request for a host of `pattern`, which must be within
    /// the hosts of both.
    pub(super) fn meets(&self, other: &SafetyFacts, pattern: Option<&HostPattern>) -> bool {
        if !self.ports.overlaps(&other.ports) || !self.nodes.overlaps(&other.nodes) {
            return false;
        }

        let may_overlap = || self.host_expressions().may_overlap(other.host_expressions());
        match pattern {
            Some(HostPattern::Exact(host)) => self.may_match(host) && other.may_match(host),
            Some(wildcard @ HostPattern::Suffix(suffix)) => {
                let takes_any = |rule: &SafetyFacts| rule.may_match(&format!("a.{suffix}"));
                // An expression beside the wildcard is meant for some of its hosts.
                let takes_some =
                    |rule: &SafetyFacts| rule.hosts.contains(wildcard) || takes_any(rule);
                takes_any(self) && takes_any(other)
                    || takes_some(self) && takes_some(other) && may_overlap()
            }
            None => may_overlap(),
        }
    }

    /// Whether this rule applies at every port and node that both `others` have in common.
    pub(super) fn applies_wherever(&self, others: [&SafetyFacts; 2]) -> bool {
        others.iter().any(|other| self.ports.includes(&other.ports))
            && others.iter().any(|other| self.nodes.includes(&other.nodes))
    }

    fn may_match(&self, host: &str) -> bool {
        self.host_expressions().matches(host)
    }

    fn host_expressions(&self) -> &HostExpressions {
        self.host_expressions.get_or_init(|| {
            HostExpressions::of(self.requests.iter().map(|requests| {
                let pattern = requests.conditions.as_ref()?.host_regex.as_str();
                (!pattern.is_empty()).then_some(pattern)
            }))
        })
    }
}

impl Requests {
    /// Reads a list of alternatives, which matches every request if it is empty.
    fn any_of(alternatives: &[proto::Alternative]) -> Vec<Requests> {
        if alternatives.is_empty() {
            return vec![Requests::default()];
        }

        let read = |alternative: &proto::Alternative| {
            let rest = proto::Alternative { path: None, ..alternative.clone() };
            let conditions = (rest != proto::Alternative::default()).then(|| Box::new(rest));
            Requests { paths: paths_of(alternative.path.as_ref()), conditions }
        };
        alternatives.iter().map(read).collect()
    }

    /// Whether the methods and schemes of both alternatives allow one request to match both.
    pub(super) fn may_share_request(&self, other: &Requests) -> bool {
        let (Some(one), Some(other)) = (&self.conditions, &other.conditions) else { return true };

        let shares_method = one.methods.is_empty()
            || other.methods.is_empty()
            || one.methods.iter().any(|method| other.methods.contains(method));
        let shares_scheme =
            one.scheme.is_empty() || other.scheme.is_empty() || one.scheme == other.scheme;
        shares_method && shares_scheme
    }

    /// Whether these paths are matched, unless a condition other than the path fails.
    pub(super) fn includes(&self, paths: &PathSet) -> bool {
        self.paths.includes(paths) && !self.excepts(paths)
    }

    /// Whether some or all of these paths are matched without being named.
    pub(super) fn takes_unnamed(&self, paths: &PathSet) -> bool {
        (self.paths.is_wider_than(paths) || self.paths.reaches_into(paths)) && !self.excepts(paths)
    }

    fn excepts(&self, paths: &PathSet) -> bool {
        let exceptions = self.conditions.iter().flat_map(|conditions| &conditions.not);
        let mut excepted = exceptions.filter_map(|exception| exception.path.as_ref());
        excepted.any(|path| paths_of(Some(path)).includes(paths))
    }
}

fn paths_of(path: Option<&proto::PathMatch>) -> PathSet {
    let condition = path.cloned().and_then(|proto::PathMatch { prefix, exact, regex }| {
        prefix
            .map(PathMatch::Prefix)
            .or(exact.map(PathMatch::Exact))
            .or(regex.map(PathMatch::Regex))
    });
    PathSet::new(condition)
}
