//! Decides whether the program that asks for a hot restart understands the rules that protect this
//! node's hosts.
//!
//! A program that does not understand a protecting rule either serves its hosts unprotected or answers
//! 503, depending on its release.

use std::time::Duration;

use tokio::process::Command;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_platform::os;
use tradewind_rules::wire::rollout_proto::versions;
use tradewind_rules::wire::version::RuleVersion;

use crate::activation::RuleState;
use crate::blocking::run_blocking;
use crate::peer_server::PeerState;

/// The rule format of 0.2.0, the last release that does not announce its format in a hot restart.
const FORMAT_OF_0_2: u32 = 6;
/// How long a program may take to print its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the reason if the process `pid` must not take over. `stated` is the rule format that the
/// process has announced, if any.
pub(super) async fn refusal(
    server: &PeerState,
    stated: Option<u32>,
    pid: Option<i32>,
) -> Option<String> {
    if stated >= Some(RULE_FORMAT) {
        return None;
    }

    let (needed, rule) = run_blocking(|| newest_protection(server))?;
    let format = match stated {
        Some(format) => format,
        None => format_of_release(&version_of(pid).await.unwrap_or_default()),
    };

    (format < needed).then(|| {
        format!(
            "the new binary is an older release that cannot enforce the access restrictions in \
             rule {rule}; use a newer release, or change the rule first"
        )
    })
}

/// Returns the newest rule format that any protecting rule for this node needs, with that rule's
/// id.
fn newest_protection(server: &PeerState) -> Option<(u32, RuleId)> {
    let view = server.view.load_full();
    let set = &view.status.rule_set;
    let needed = |id: RuleId| {
        let mut protecting = versions(&set.serving(&id)?.data);
        protecting.retain(|data| RuleVersion::oldest(data).protects);
        let outlines = protecting.iter().filter_map(|data| RuleVersion::oldest(data).outline());
        Some((outlines.map(|outline| outline.format).max()?, id))
    };

    let rules = set.ids().into_iter().filter_map(needed);
    rules.filter(|(_, id)| !matches!(server.activator.rule_state(id), RuleState::NotHere)).max()
}

/// Runs the executable of process `pid` with `--version`, and returns its output. The process is
/// already known to belong to this user or to root.
async fn version_of(pid: Option<i32>) -> Option<String> {
    let mut command = Command::new(os::proc_path(&format!("{}/exe", pid?))?);
    let output = command.arg("--version").kill_on_drop(true).output();
    String::from_utf8(tokio::time::timeout(VERSION_TIMEOUT, output).await.ok()?.ok()?.stdout).ok()
}

/// Infers the rule format from the output of `--version`. Returns 0 for an unknown program and for
/// releases before 0.2.0, which cannot be relied on to enforce protection.
fn format_of_release(version: &str) -> u32 {
    if version.starts_with("tradewind 0.2.") { FORMAT_OF_0_2 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_format_is_inferred_from_old_release_version() {
        let versions = ["tradewind 0.2.0+71deb7d0\n", "tradewind 0.1.0\n", ""];
        assert_eq!(versions.map(format_of_release), [6, 0, 0]);
    }
}
