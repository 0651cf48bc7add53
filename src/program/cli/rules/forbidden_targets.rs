//! Tells `apply --wait` about `localhost` targets that nodes may not connect to.

use std::time::Duration;

use tradewind_client::api::OrchestratorClient;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_model::rule::Target;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_rules::documents::document::ParsedRule;

use crate::cli::suggestions::addressed;

/// Nodes report such targets in their next traffic summary, which is due within a second.
const REPORT_DELAY: Duration = Duration::from_millis(1_500);

/// Warns about these targets of `rules`, which are active by now.
///
/// # Errors
/// Fails if a rule has no other target.
pub(super) async fn check_after(
    client: &OrchestratorClient,
    rules: &[ParsedRule],
) -> Result<(), CommandFailure> {
    let is_local = |target: &Target| target.address.host == "localhost";
    let local = Vec::from_iter(rules.iter().filter(|it| it.rule.targets().iter().any(is_local)));
    if local.is_empty() {
        return Ok(());
    }

    // An error is ignored, because the write has succeeded and the token may not read problems.
    tokio::time::sleep(REPORT_DELAY).await;
    let problems = client.nodes().await.map(|status| status.problems).unwrap_or_default();
    let kind = Some(ProblemKind::TargetForbidden.as_str());
    let forbidden = Vec::from_iter(problems.iter().filter(|it| it.kind.as_deref() == kind));

    let is_forbidden = |rule: &ParsedRule, target: &Target| {
        let url = Some(target.address.to_string());
        forbidden.iter().any(|it| it.target == url && it.concerns_rule(rule.id.as_str()))
    };
    for problem in
        forbidden.iter().filter(|it| local.iter().any(|rule| it.concerns_rule(rule.id.as_str())))
    {
        let next = problem.next.as_deref().unwrap_or_default();
        eprintln!("warning: {}; {}", one_line(&problem.text), one_line(&addressed(next)));
    }

    let is_unusable = |rule: &&&ParsedRule| {
        rule.rule.pools.is_none() && rule.rule.targets().iter().all(|it| is_forbidden(rule, it))
    };
    match local.iter().find(is_unusable) {
        Some(rule) => Err(CommandFailure::not_met(format!(
            "the rules were saved, but {} has no target that nodes may connect to",
            rule.id
        ))
        .next("start the nodes with --allow-target 127.0.0.1")),
        None => Ok(()),
    }
}
