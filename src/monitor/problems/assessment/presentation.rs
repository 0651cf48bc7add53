//! Groups, ranks and phrases findings for display. The journal and silences use the individual
//! findings instead.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use tradewind_model::ids::{NodeId, RuleId};

use super::causes::{include, name_effect};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, Urgency};
use crate::fleet::problem_kind::{KindFacts, ProblemKind, Topic};

/// The share at which a problem is described as affecting all clients. It is below 1 because the
/// stats still include some requests from before the problem.
const ALL_SHARE: f64 = 0.97;
/// A warning that affects this many requests per second ranks above an error that affects none.
const HARMFUL_RATE: f64 = 1.0;

/// One displayed problem, and the findings that it summarises.
pub struct ProblemLine<'a> {
    /// The finding to display.
    pub shown: Finding,
    /// The findings that this line summarises. Never empty.
    pub members: Vec<&'a Finding>,
}

/// Returns one line for each group or ungrouped finding. Omits findings that are part of others.
pub fn lines<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<ProblemLine<'a>> {
    let mut lines: Vec<Vec<&Finding>> = Vec::new();
    let mut line_of_group = BTreeMap::new();

    // Keep `node_fails` even if it is part of another finding, because existing scripts look for
    // it. It only appears in machine-readable output.
    for finding in
        findings.into_iter().filter(|it| it.part_of.is_none() || it.kind == ProblemKind::NodeFails)
    {
        let index = match &finding.group {
            Some(group) => *line_of_group.entry(Arc::as_ptr(group)).or_insert(lines.len()),
            None => lines.len(),
        };
        lines.resize(lines.len().max(index + 1), Vec::new());
        lines[index].push(finding);
    }

    lines.into_iter().map(|members| ProblemLine { shown: merge_group(&members), members }).collect()
}

/// Returns the findings to display, with each group merged into one finding.
pub fn shown(findings: &[Finding]) -> Vec<Finding> {
    lines(findings).into_iter().map(|line| line.shown).collect()
}

fn merge_group(members: &[&Finding]) -> Finding {
    let [Finding { group: Some(group), .. }, _, ..] = members else { return members[0].clone() };

    let mut line = Finding {
        severity: Severity::Notice,
        urgency: Urgency::Muted,
        affected: 0.0,
        ..Finding::clone(group)
    };

    for member in members {
        line.severity = line.severity.min(member.severity);
        line.urgency = line.urgency.min(member.urgency);
        include(&mut line, member);
        for (_, effect) in member.clauses.iter().filter(|(role, _)| *role == ClauseRole::Effect) {
            name_effect(&mut line, effect);
        }
    }
    line
}

/// Sorts the most harmful findings first.
pub fn worst_first(findings: &mut [Finding]) {
    findings.sort_by_key(|it| rank(it, false));
}

/// Returns a sort key that is lower for worse findings. Slow requests are still served, so they
/// rank after lost requests.
pub fn rank(finding: &Finding, is_silenced: bool) -> impl Ord + use<> {
    let is_slow = finding.kind == ProblemKind::RuleSlow;
    let harm = match finding.severity {
        Severity::Error if is_slow => 2,
        Severity::Error if finding.affected > 0.0 => 0,
        Severity::Error => 3,
        _ if finding.affected >= HARMFUL_RATE && !is_slow => 1,
        _ => 4,
    };
    let is_quiet = is_silenced || finding.urgency == Urgency::Muted;

    (
        finding.part_of.is_some(),
        finding.severity == Severity::Notice,
        is_quiet,
        harm,
        finding.urgency,
        Reverse((finding.affected * 1e3) as u64),
    )
}

/// Summarises a problem as its subject and its effect on clients. Returns `None` if the kind has no
/// title.
pub fn headline(finding: &Finding) -> Option<(String, String)> {
    if finding.is_of_region {
        let subject = format!("region {}", finding.region.as_ref()?);
        let effects = finding.clauses.iter().filter(|(role, _)| *role == ClauseRole::Effect);
        let mut title = finding.what.strip_prefix(&subject)?.trim_start().to_owned();
        title.extend(effects.take(1).flat_map(|(_, effect)| ["; ", effect]));
        return Some((subject, title));
    }

    let KindFacts { topic, titles } = finding.kind.facts()?;
    let names: Vec<&str> = match topic {
        Topic::Refusals => vec![finding.subject()],
        Topic::Requests | Topic::Targets => {
            finding.rules().into_iter().map(RuleId::as_str).collect()
        }
        Topic::Node => finding.nodes().into_iter().map(NodeId::as_str).collect(),
    };

    let subject = match names[..] {
        [] => return None,
        [_] | [_, _] => names.join(" and "),
        [first, second, ..] => format!("{first}, {second} and {} more", names.len() - 2),
    };

    let rest = match (topic, &finding.target, &finding.region) {
        (Topic::Requests | Topic::Refusals, ..) => format!(" {}", victims(finding)),
        (Topic::Targets, Some(_), Some(region)) => format!(" in {region}"),
        _ => String::new(),
    };
    Some((subject, format!("{}{rest}", titles[usize::from(names.len() > 1)])))
}

fn victims(finding: &Finding) -> String {
    if let Some(path) = finding.path.as_ref().or(finding.host.as_ref()) {
        return if path.ends_with('*') { format!("some paths ({path})") } else { path.clone() };
    }

    let (who, preposition) = match finding.share {
        Some(ALL_SHARE..) => ("all clients".to_owned(), "of"),
        Some(share @ 0.01..) => (format!("{:.0}\u{a0}% of requests", 100.0 * share), "at"),
        _ => ("some requests".to_owned(), "at"),
    };
    match finding.node.as_ref().map(NodeId::as_str).or(finding.region.as_deref()) {
        Some(location) => format!("{who} {preposition} {location}"),
        None => who,
    }
}
