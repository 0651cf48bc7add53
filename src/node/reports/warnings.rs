//! The warnings that only a node can find about itself, for its own dashboard and the orchestrator.

use tradewind_control::messages::rules::safety::hazard::Hazard;
use tradewind_control::port::signature::RefusingPeer;
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::report_details::NodeWarning;
use tradewind_monitor::fleet::problem::named;
use tradewind_monitor::fleet::problem_kind::ProblemKind;

/// Returns a warning if `state`, the status of the rules file, is an error.
pub(super) fn invalid_file(state: &str) -> Option<NodeWarning> {
    if matches!(state, "none" | "ok") {
        return None;
    }

    let why = state.split_whitespace().collect::<Vec<_>>().join(" ");
    Some(NodeWarning {
        kind: ProblemKind::RulesFileInvalid.as_str().to_owned(),
        text: format!("failed to load the rules file: {why}"),
        next: "fix the rules file; the last valid rules remain active".to_owned(),
    })
}

/// Returns a warning about the rules whose edits in the rules file have no effect.
pub(super) fn hidden_edits(rules: &[RuleId]) -> Option<NodeWarning> {
    if rules.is_empty() {
        return None;
    }

    let rules = named(&Vec::from_iter(rules.iter().map(RuleId::as_str)), "rules");
    Some(NodeWarning {
        kind: ProblemKind::RulesFileHidden.as_str().to_owned(),
        text: format!(
            "the change to {rules} in the rules file has no effect, because the fleet's version \
             takes precedence"
        ),
        next: "apply the change to the fleet, or undo it in the file".to_owned(),
    })
}

/// Returns a warning about the unsafe rules of the rules file.
pub(super) fn unsafe_file(hazards: &[Hazard]) -> Option<NodeWarning> {
    let (first, others) = hazards.split_first()?;

    let mut text = format!("in the rules file, {}", first.text);
    if !others.is_empty() {
        text.push_str(&format!("; `validate` lists {} more", others.len()));
    }
    let kind = ProblemKind::RuleUnsafe.as_str().to_owned();
    Some(NodeWarning { kind, text, next: first.remedy.clone() })
}

/// Returns a warning about the nodes that accept no signature at the address at which this node
/// reaches them.
pub(super) fn refusing_peers(peers: &[RefusingPeer]) -> Option<NodeWarning> {
    let RefusingPeer { node, address } = peers.first()?;

    let all = Vec::from_iter(peers.iter().map(|peer| format!("{} at {}", peer.node, peer.address)));
    let all = named(&Vec::from_iter(all.iter().map(String::as_str)), "peers");
    Some(NodeWarning {
        kind: ProblemKind::PeerAuth.as_str().to_owned(),
        text: format!(
            "failed to authenticate to {all}, because a node accepts signatures only at its own \
             addresses"
        ),
        next: format!(
            "start {node} with --peer-advertise {address}, or use its own address in --seed and \
             --neighbours"
        ),
    })
}
