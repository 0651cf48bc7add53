//! Reads `match`, which selects the requests of a rule.
//!
//! The route table decides precedence. Invariant: the result has at least one alternative.

use tradewind_matching::captures;
use tradewind_model::limits::{ALTERNATIVES_PER_RULE, HOSTS_PER_RULE};
use tradewind_model::rule::ports::{DEFAULT_PORT, PORT_NAME_FORM, PORTS_PER_RULE, is_port_name};
use tradewind_model::rule::{Alternative, HostPattern};

use crate::filters::RuleMatch;
use crate::syntax::problems::{Findings, InvalidValue, quoted};
use crate::syntax::read_state::ReadState;
use crate::syntax::section::Section;
use crate::syntax::tree::Tree;
use crate::syntax::{conditions, never_matches, text};

/// The validated contents of `match`.
#[derive(Default)]
pub(super) struct Matching {
    pub(super) ports: Vec<String>,
    pub(super) hosts: Vec<HostPattern>,
    pub(super) alternatives: Vec<Alternative>,
    pub(super) for_filters: RuleMatch,
}

pub(super) fn read(
    data: &mut Section<'_>,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Matching {
    let known_problems = findings.count();
    let mut matching = Matching::default();

    // Read the hosts, the ports and the alternatives.
    if let Some(mut section) = data.section("match", findings) {
        let is_new = state.is_new();
        let host = |text: &str| {
            if is_new {
                never_matches::host(text)?;
            }
            text::host_pattern(text)
        };
        matching.hosts = section.read_list("hosts", HOSTS_PER_RULE, host, findings);

        matching.ports = section.read_words("ports", PORTS_PER_RULE, port_name, findings);

        for element in section.elements("any", ALTERNATIVES_PER_RULE, findings) {
            let Some(mut section) = element.open(findings) else { continue };
            let alternative = conditions::alternative(&mut section, state, findings);
            matching.alternatives.push(alternative);
        }
        matching.for_filters.captures = captures(&matching.hosts, &matching.alternatives, state);
    }

    // Summarise the match for the validation of filters.
    let has_own_ports =
        !matching.ports.is_empty() && matching.ports.iter().all(|it| it != DEFAULT_PORT);
    matching.for_filters.has_hosts_or_own_ports = !matching.hosts.is_empty() || has_own_ports;
    matching.for_filters.only_prefixes = data.tree("match").is_some_and(may_ask_for_prefixes);
    matching.for_filters.has_problems = findings.count() > known_problems;

    // Without alternatives, the rule matches every request to its hosts.
    if matching.alternatives.is_empty() {
        matching.alternatives.push(Alternative::default());
    }
    matching
}

fn port_name(text: &str) -> Result<String, InvalidValue> {
    if is_port_name(text) {
        return Ok(text.to_owned());
    }
    let error =
        InvalidValue::new(format!("invalid port name {}: expected {PORT_NAME_FORM}", quoted(text)));
    Err(error.hint("start nodes with --port NAME=ADDRESS, and use that name here"))
}

/// The names of the capture groups that every matching request has, whichever host and alternative
/// it matches.
fn captures(hosts: &[HostPattern], alternatives: &[Alternative], state: &ReadState) -> Vec<String> {
    let mut names = state.capture_names(alternatives);
    if !hosts.is_empty() && hosts.iter().all(|host| matches!(host, HostPattern::Suffix(_))) {
        names.push(captures::SUBDOMAIN.to_owned());
    }
    names
}

/// Whether every alternative of this `match` has a path prefix. A part of the wrong type is assumed
/// to have one, so that its mistake is not reported twice.
fn may_ask_for_prefixes(matching: &Tree) -> bool {
    let may_have = |tree: &Tree, key: &str, inner: &dyn Fn(&Tree) -> bool| {
        !matches!(tree, Tree::Map(_)) || tree.get(key).is_some_and(inner)
    };
    let has_prefix =
        |one: &Tree| may_have(one, "path", &|path| may_have(path, "prefix", &|_| true));
    may_have(matching, "any", &|any| match any {
        Tree::List(alternatives) => !alternatives.is_empty() && alternatives.iter().all(has_prefix),
        _ => true,
    })
}
