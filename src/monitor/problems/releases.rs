//! Reports that the fleet runs more than one release, as it does during an upgrade.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::release::split;

use crate::fleet::followers::Followers;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, named};
use crate::fleet::problem_kind::ProblemKind;

/// Returns a notice unless all connected nodes run the orchestrator's release, `own`.
pub fn mixed_releases(own: &str, followers: &Followers) -> Option<Finding> {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for follower in followers.iter().filter(|follower| follower.stream.is_some()) {
        let hello = &follower.hello;
        if !hello.program_version.is_empty() {
            nodes.entry(&hello.program_version).or_default().push(hello.node.as_str());
        }
    }

    let releases = || nodes.keys().copied().chain([own]).map(split);
    let versions: BTreeSet<&str> = releases().map(|(version, _)| version).collect();
    // Builds without a commit id are ignored, because they may be identical to the other builds.
    let commits: BTreeSet<&str> = releases().filter_map(|(_, commit)| commit).collect();
    if versions.len() == 1 && commits.len() <= 1 {
        return None;
    }

    let mut text = format!("the fleet runs mixed versions: {own} at this orchestrator");
    for (release, names) in nodes.iter().take(MAX_LISTED_RELEASES) {
        text.push_str(&format!(", {release} at {}", named(names, "nodes")));
    }
    if nodes.len() > MAX_LISTED_RELEASES {
        text.push_str(&format!(", and {} more", nodes.len() - MAX_LISTED_RELEASES));
    }

    let next = "finish the upgrade, orchestrators first; older nodes do not support newer features";
    Some(Finding::new(Severity::Notice, ProblemKind::MixedVersions, text, next.to_owned()))
}

const MAX_LISTED_RELEASES: usize = 5;

#[cfg(test)]
mod tests {
    use tradewind_model::protocol::follow::Hello;
    use tradewind_model::samples::{hello, s};

    use super::*;

    fn node(name: &str, release: &str) -> Hello {
        Hello { program_version: release.to_owned(), ..hello(name) }
    }

    fn notice(own: &str, releases: &[&str]) -> Option<String> {
        let mut followers = Followers::default();
        for (number, release) in releases.iter().enumerate() {
            followers.hello(node(&format!("n{number}"), release), s(1)).unwrap();
        }
        mixed_releases(own, &followers).map(|problem| problem.text())
    }

    #[test]
    fn mixed_version_notice_groups_nodes_by_version() {
        assert_eq!(
            notice("1.2.0+aa", &["1.1.0", "1.2.0+aa", "1.1.0"]).unwrap(),
            "the fleet runs mixed versions: 1.2.0+aa at this orchestrator, \
             1.1.0 at 2 nodes (n0, n2), 1.2.0+aa at n1"
        );
        assert!(notice("1.2.0", &["1.1.0"]).is_some(), "only the orchestrator is upgraded");
        assert!(notice("1.2.0+aa", &["1.2.0+bb"]).is_some(), "the commits differ");
        let many: Vec<String> = (1..=7).map(|minor| format!("1.{minor}.0")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert!(notice("1.2.0", &many).unwrap().ends_with("1.5.0 at n4, and 2 more"));
    }

    #[test]
    fn fleet_on_single_version_gets_no_notice() {
        assert_eq!(notice("1.2.0+aa", &[]), None);
        assert_eq!(notice("1.2.0+aa", &["1.2.0+aa", "1.2.0", ""]), None);
        let mut followers = Followers::default();
        followers.remember(node("replaced", "1.1.0"));
        assert_eq!(mixed_releases("1.2.0", &followers), None, "that node does not run");
    }
}
