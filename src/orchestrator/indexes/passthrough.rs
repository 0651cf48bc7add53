//! Finds conflicts between protection and rules with `passthrough` or `tcp`. A site may close the
//! connections of such a rule, or the rule may bypass the protection of another rule.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use imbl::OrdMap;
use tradewind_matching::matcher::MatchInput;
use tradewind_model::ids::RuleId;
use tradewind_model::network::Network;
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::outline::{Outline, host_text};
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{ClientScheme, HostPattern, NodeSelector, Rule};
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::commits::write::Intent;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_rules::documents::version::{RuleVersion, RuleVersions};
use tradewind_rules::filters::connections::ConnectionCheck;

const CLOSED_REMEDY: &str = "exempt the rule using the filter's `when` or the site's match.ports, or restrict access by \
     IP address only";
const BYPASS_REMEDY: &str = "if the target authenticates clients itself, limit the other rule to \
                             `scheme: http`; otherwise delete the passthrough rule, or copy the \
                             other rule's `access` setting (if any) to the passthrough rule";

#[derive(Clone, Default)]
pub(crate) struct PassthroughIndex(pub(super) Entries);

/// The newest version of a rule with `passthrough` or `tcp`, or of a protecting rule or site.
pub(super) struct Entry {
    id: RuleId,
    outline: Outline,
    /// Whether the rule has `passthrough` or `tcp`.
    passes: bool,
    has_passthrough: bool,
    data: Bytes,
    /// The decoded rule. Decoding compiles expressions, so it is deferred until a conflict check
    /// needs it.
    decoded: OnceLock<Option<Box<Decoded>>>,
}

struct Decoded {
    rule: Rule,
    checks: Vec<ConnectionCheck>,
}

/// A conflict at one host of a passthrough rule. Either a site's protection closes the rule's
/// connections, or the rule bypasses the protection of another rule.
struct PassthroughConflict<'e> {
    passing: &'e Entry,
    other: &'e Entry,
    text: String,
    /// Whether the other rule has a wider host pattern. It is normal for a specific rule to take
    /// hosts from a wider one, so only the write that creates the conflict gets a warning.
    is_exception: bool,
}

type Entries = OrdMap<RuleId, Arc<Entry>>;

impl PassthroughIndex {
    pub(super) fn entry(id: &RuleId, rule: &RuleVersions) -> Option<Arc<Entry>> {
        Entry::of(id, rule.newest())
    }

    /// Returns an error for each rule whose connections a site closes, and a warning for each rule
    /// that bypasses protection.
    pub(crate) fn problems(&self) -> Vec<Finding> {
        let lasting = conflicts(&self.0).into_iter().filter(|conflict| !conflict.is_exception);
        lasting.map(conflict_problem).collect()
    }

    /// Returns warnings about the conflicts that involve the rules and sites of a write.
    pub(crate) fn warnings(&self, intents: &[Intent]) -> Vec<Warning> {
        let writes = intents.iter().map(|intent| (&intent.id, intent.body.data())).collect();
        warnings(|| self.0.clone(), &writes)
    }

    /// Maps each host pattern of the `passthrough` rules, as written, to the ports of those rules.
    pub(crate) fn hosts(&self) -> BTreeMap<String, Vec<RulePorts>> {
        let mut hosts: BTreeMap<String, Vec<RulePorts>> = BTreeMap::new();
        for entry in self.0.values().filter(|it| it.has_passthrough) {
            for host in &entry.outline.hosts {
                hosts.entry(host.text()).or_default().push(entry.outline.ports());
            }
        }
        hosts
    }
}

impl Entry {
    fn of(id: &RuleId, version: &RuleVersion) -> Option<Arc<Entry>> {
        let passes = version.has_passthrough || version.has_tcp;
        if id.kind() != RecordKind::Rule || !passes && !version.protects {
            return None;
        }

        Some(Arc::new(Entry {
            id: id.clone(),
            outline: version.outline()?,
            passes,
            has_passthrough: version.has_passthrough,
            data: version.bytes().clone(),
            decoded: OnceLock::new(),
        }))
    }

    fn decoded(&self) -> Option<&Decoded> {
        let decode = || {
            let rule = decode_rule_data(&self.data).ok()?;
            let checks = rule.filters.iter().filter_map(ConnectionCheck::of).collect();
            Some(Box::new(Decoded { rule, checks }))
        };
        self.decoded.get_or_init(decode).as_deref()
    }

    /// Whether the two rules have a node and a port in common.
    fn shares_clients_with(&self, other: &Entry) -> bool {
        self.outline.nodes.overlaps(&other.outline.nodes)
            && self.outline.ports().overlaps(&other.outline.ports())
    }
}

impl Decoded {
    /// The first filter that may keep this client out.
    fn refusing_filter(&self, connection: &MatchInput<'_>) -> Option<&ConnectionCheck> {
        self.checks.iter().find(|check| check.is_lock && check.may_refuse(connection))
    }

    fn networks(&self) -> impl Iterator<Item = Network> {
        let further = self.rule.conditions().flat_map(|condition| &condition.further);
        let all = further.flat_map(|it| it.not.iter().flat_map(|not| &not.further).chain([it]));
        all.flat_map(|it| it.all_networks())
    }
}

/// Returns the warnings about `passthrough` and `tcp` that an orchestrator with the rules `held`
/// would report for `writes`. A write without data deletes its rule.
pub fn passthrough_warnings(
    held: &BTreeMap<&RuleId, &Bytes>,
    writes: &BTreeMap<&RuleId, Option<&Bytes>>,
) -> Vec<Warning> {
    warnings(|| entries_of(held.iter().map(|(id, data)| (*id, *data))), writes)
}

fn warnings(
    held: impl FnOnce() -> Entries,
    writes: &BTreeMap<&RuleId, Option<&Bytes>>,
) -> Vec<Warning> {
    let written = entries_of(writes.iter().filter_map(|(id, data)| Some((*id, (*data)?))));
    if written.is_empty() {
        return Vec::new();
    }

    let mut entries = held();
    let exceptions = conflicts(&entries).into_iter().filter(|it| it.is_exception);
    let known: BTreeSet<String> = exceptions.map(|it| it.text).collect();

    for id in writes.keys() {
        entries.remove(*id);
    }
    entries.extend(written.clone());

    let warning = |PassthroughConflict { passing, other, text, is_exception }| {
        let cause = [passing, other].into_iter().find(|it| written.contains_key(&it.id))?;
        let remedy = if other.outline.is_site { CLOSED_REMEDY } else { BYPASS_REMEDY };
        (!is_exception || !known.contains(&text))
            .then(|| (cause.id.clone(), format!("{text}; {remedy}")))
    };
    conflicts(&entries).into_iter().filter_map(warning).collect()
}

fn conflict_problem(conflict: PassthroughConflict<'_>) -> Finding {
    let PassthroughConflict { passing, other, text, .. } = conflict;
    let finding = if other.outline.is_site {
        Finding::new(Severity::Error, ProblemKind::PassthroughClosed, text, CLOSED_REMEDY)
    } else {
        Finding::new(Severity::Warning, ProblemKind::ProtectionBypassed, text, BYPASS_REMEDY)
    };
    finding.with_rule(passing.id.clone())
}

fn entries_of<'r>(rules: impl Iterator<Item = (&'r RuleId, &'r Bytes)>) -> Entries {
    rules
        .filter_map(|(id, data)| Some((id.clone(), Entry::of(id, &RuleVersion::newest(data))?)))
        .collect()
}

/// The most serious conflict of each rule with `passthrough`.
fn conflicts(entries: &Entries) -> Vec<PassthroughConflict<'_>> {
    let (rules, others): (Vec<&Entry>, Vec<&Entry>) =
        entries.values().map(Arc::as_ref).partition(|it| it.passes);
    if rules.is_empty() {
        return Vec::new();
    }

    let mut by_host = HostIndex::default();
    for other in others {
        by_host.insert_rule(&other.outline, other);
    }

    let mut found = Vec::new();
    for passing in rules {
        let mut own = Vec::new();
        for host in passing.outline.patterns() {
            // Consider only the rules and sites that cover this whole host pattern. A site for
            // `a.example.com` closes just one host of `*.example.com`, and another rule may serve
            // that host.
            let others = by_host
                .including(host)
                .into_iter()
                .filter(|other| other.shares_clients_with(passing));
            let (sites, rules): (Vec<_>, Vec<_>) = others.partition(|it| it.outline.is_site);
            own.extend(sites.iter().find_map(|site| closed(passing, site, host)));
            own.extend(rules.iter().rev().find_map(|rule| bypassed(passing, rule, &sites, host)));
        }

        found.extend(own.into_iter().min_by_key(|it| (!it.other.outline.is_site, it.is_exception)));
    }
    found
}

fn closed<'e>(
    passing: &'e Entry,
    site: &'e Entry,
    host: Option<&HostPattern>,
) -> Option<PassthroughConflict<'e>> {
    let name = host.map(HostPattern::text).unwrap_or_default();
    let carried = Passthrough::of(&passing.decoded()?.rule)?.carried;
    let closing =
        site.decoded()?.checks.iter().find(|it| it.closes(&connection(&name, None), carried))?;

    let text = format!(
        "nodes close connections for {} because the {} of site {} must inspect HTTP requests, \
         which is not possible with {}",
        passing.id,
        closing.name,
        site.id,
        carried.filter()
    );
    Some(PassthroughConflict { passing, other: site, text, is_exception: false })
}

/// Returns a conflict if the passthrough rule `passing` and its `sites` admit a client that rule
/// `other` may refuse.
fn bypassed<'e>(
    passing: &'e Entry,
    other: &'e Entry,
    sites: &[&Entry],
    host: Option<&HostPattern>,
) -> Option<PassthroughConflict<'e>> {
    let protected = other.decoded()?;
    if protected.rule.alternatives.iter().all(|it| it.scheme == Some(ClientScheme::Http)) {
        return None;
    }

    // Collect the filters that every passed-through connection meets: those of the rule, and of the
    // sites that apply at all nodes and at all its ports.
    let everywhere = sites.iter().filter(|site| {
        site.outline.nodes == NodeSelector::default()
            && site.outline.ports().includes(&passing.outline.ports())
    });
    let levels: Vec<&Decoded> =
        everywhere.chain([&passing]).filter_map(|it| it.decoded()).collect();

    // Use the bounds of all networks as sample clients, because a filter's decision changes only
    // there.
    let networks = levels.iter().chain([&protected]).flat_map(|level| level.networks());
    let clients = Network::everywhere().into_iter().chain(networks).flat_map(Network::bounds);

    // Find a client that passes these filters, but that `other` may refuse.
    let name = host_text(host);
    let lock = clients
        .map(|client| connection(&name, Some(client)))
        .filter(|connection| levels.iter().all(|level| level.refusing_filter(connection).is_none()))
        .find_map(|connection| protected.refusing_filter(&connection))?;

    let text = format!(
        "rule {} takes over HTTPS traffic for {name} from rule {} and allows clients that the {} \
         of that rule would refuse",
        passing.id, other.id, lock.name
    );
    let is_exception = other.outline.patterns().all(|pattern| pattern != host);
    Some(PassthroughConflict { passing, other, text, is_exception })
}

fn connection(host: &str, client: Option<IpAddr>) -> MatchInput<'_> {
    MatchInput { scheme: "https", host, path: "/", client, peer: client, ..MatchInput::default() }
}
