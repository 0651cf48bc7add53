//! Reports the detours that nodes take, with one problem for each pair of regions.

use std::collections::BTreeMap;

use tradewind_model::protocol::report_details::{DetourLink, NodeLinks};

use crate::fleet::node_state::Severity;
use crate::fleet::problem::Finding;
use crate::fleet::problem_kind::ProblemKind;

/// Returns the detours by source and destination region. `nodes` yields the region and the latest
/// links of each running node.
pub fn detours_by_regions<'a>(
    nodes: impl Iterator<Item = (&'a str, &'a NodeLinks)>,
) -> BTreeMap<(&'a str, &'a str), &'a DetourLink> {
    let mut found = BTreeMap::new();
    for (from, links) in nodes {
        for detour in &links.detours {
            let known: &mut &DetourLink = found.entry((from, &*detour.region)).or_insert(detour);
            if detour.is_only_path && !known.is_only_path {
                *known = detour;
            }
        }
    }
    found
}

/// Adds a finding for each detour. A detour that is the only path to a region explains why the
/// region's relays seem degraded, so it replaces that problem.
pub fn add_detours<'a>(
    problems: &mut Vec<Finding>,
    nodes: impl Iterator<Item = (&'a str, &'a NodeLinks)>,
) {
    for ((from, to), detour) in detours_by_regions(nodes) {
        let DetourLink { through, rtt, direct_rtt, is_only_path, .. } = detour;

        // Show the direct round trip for comparison. Omit it for a failing link that seems slower,
        // because packet loss may have inflated it.
        let direct = direct_rtt.filter(|direct| !is_only_path || direct < rtt);
        let direct = direct.map(|it| format!(" instead of {} ms", it.as_millis()));
        let times = format!("{} ms{}", rtt.as_millis(), direct.unwrap_or_default());
        let how = if *is_only_path { "only" } else { "faster" };

        // Warn if the direct path fails. A detour that is merely faster is a notice.
        let (severity, next) = if *is_only_path {
            problems.retain(|it| {
                it.kind != ProblemKind::RelayDegraded || it.region.as_deref() != Some(to)
            });
            let next = format!(
                "check the network from {from} to {to}, and the firewall rules for the \
                 destination's --relay-listen ports; requests return to the direct path \
                 automatically"
            );
            (Severity::Warning, next)
        } else {
            let next = "no action needed; if the extra traffic is too expensive, set --detours off"
                .to_owned();
            (Severity::Notice, next)
        };

        let text = format!("{from} reaches {to} {how} through {through} ({times})");
        let found =
            Finding::new(severity, ProblemKind::Detour, text, next).about(format!("{from}/{to}"));
        problems.push(found.with_region(to.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn detour_is_warning_only_when_no_direct_path_works() {
        let [faster, only] = [false, true].map(|is_only_path| {
            let (rtt, direct_rtt) = (Duration::from_millis(310), Some(Duration::from_millis(460)));
            let (region, through) = ("sin".to_owned(), "iad".to_owned());
            let detours = vec![DetourLink { region, through, rtt, direct_rtt, is_only_path }];
            NodeLinks { detours, ..NodeLinks::default() }
        });

        let found = |nodes: &[&NodeLinks]| {
            let degraded = Finding::new(
                Severity::Warning,
                ProblemKind::RelayDegraded,
                "degraded".to_owned(),
                "",
            );
            let mut problems = vec![degraded.with_region("sin".to_owned())];
            add_detours(&mut problems, nodes.iter().map(|links| ("fra", *links)));
            Vec::from_iter(problems.into_iter().map(|it| (it.severity, it.text())))
        };

        let text = "fra reaches sin only through iad (310 ms)";
        assert_eq!(found(&[&faster, &only, &faster]), [(Severity::Warning, text.to_owned())]);

        let text = "fra reaches sin faster through iad (310 ms instead of 460 ms)";
        assert_eq!(found(&[&faster])[1..], [(Severity::Notice, text.to_owned())]);
    }
}
