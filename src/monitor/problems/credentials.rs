//! Reports credentials that still work but should be replaced.

use tradewind_model::text::suggested_command::SuggestedCommand;

use crate::fleet::followers::Followers;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;

/// Returns a notice that names the holders of credentials which a previous cluster key has
/// certified.
pub fn previous_key_problem(holders: &[String]) -> Option<Finding> {
    let holders: Vec<&str> = holders.iter().map(String::as_str).collect();
    let text = format!(
        "the credentials of {} were signed by a previous cluster key",
        named(&holders, "holders")
    );
    let next = NextStep::run("tradewind keys");
    (!holders.is_empty())
        .then(|| Finding::new(Severity::Notice, ProblemKind::PreviousKey, text, next))
}

/// Returns a notice for each token that lacks a key to sign writes at nodes.
pub fn old_token_problems(holders: &[String]) -> Vec<Finding> {
    let problem = |holder: &String| {
        let (role, name) = holder.split_once(' ').unwrap_or(("writer", holder));
        let text = format!(
            "the token of {name} was issued by an earlier release: it has no host restrictions, \
             and its writes during an orchestrator outage are attributed to the receiving node"
        );
        let next =
            NextStep::run(SuggestedCommand::new("token").operand(name).option("--role", role));
        Finding::new(Severity::Notice, ProblemKind::OldToken, text, next).about(name)
    };
    holders.iter().map(problem).collect()
}

/// Returns a notice if nodes would still send the cluster token to peers, although all nodes accept
/// signatures.
pub fn peer_auth_problem(nodes: &Followers) -> Option<Finding> {
    if !nodes.iter().any(|node| node.hello.peer_auth == "compatible") {
        return None;
    }

    let text = "all nodes accept signatures in place of the cluster token".to_owned();
    let next = "restart the nodes with --peer-auth signed".to_owned();
    Some(Finding::new(Severity::Notice, ProblemKind::PeerAuth, text, next))
}

#[cfg(test)]
mod tests {
    use tradewind_model::protocol::follow::Hello;
    use tradewind_model::samples::hello;

    use super::*;

    #[test]
    fn recommends_signed_auth_while_any_node_sends_token() {
        let problem = |modes: &[&str]| {
            let mut nodes = Followers::default();
            for (number, mode) in modes.iter().enumerate() {
                let hello = Hello { peer_auth: mode.to_string(), ..hello(&format!("n{number}")) };
                nodes.remember(hello);
            }
            peer_auth_problem(&nodes).map(|problem| problem.next)
        };
        assert_eq!(problem(&["signed", "none", "compatible-by-choice"]), None);
        assert!(problem(&["compatible", "signed"]).unwrap().contains("--peer-auth signed"));
    }

    #[test]
    fn old_key_warning_lists_remaining_holders() {
        assert_eq!(previous_key_problem(&[]), None);
        let holders = ["node ams1", "writer anna"].map(str::to_owned);
        let problem = previous_key_problem(&holders).unwrap();
        assert!(problem.text().contains("(node ams1, writer anna)"), "{}", problem.text());
        assert_eq!(old_token_problems(&holders[1..])[0].next, "tradewind token anna --role writer");
    }
}
