//! Shell completion: the registration script, and completers for the names of rules and nodes.
//!
//! The script calls this program for each completion. Names come from the orchestrator that the
//! environment selects. If it does not respond in time, no names are offered and no error is
//! printed.

use std::ffi::OsStr;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use clap_complete::Shell;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use clap_complete::env::{CompleteEnv, Shells};
use tradewind_client::api::OrchestratorClient;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;

use super::connection::FleetArguments;

/// If the completion script started this process, prints the completions and exits.
pub(super) fn answer_shell(command: fn() -> Command) {
    CompleteEnv::with_factory(command).var(VARIABLE).complete();
}

pub(super) fn print_script(shell: Shell) -> Result<(), CommandFailure> {
    let shells = Shells::builtins();
    let name = shell.to_string();
    let completer = shells.completer(&name);
    let completer = completer.ok_or_else(|| {
        CommandFailure::usage(format!("completions are not supported for {name}"))
    })?;

    let mut script = Vec::new();
    completer.write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script).map_err(
        |error| {
            CommandFailure::failed(format!("failed to generate the completion script: {error}"))
        },
    )?;

    say!("{}", String::from_utf8_lossy(&script).trim_end());
    Ok(())
}

/// Completes the ids of rules.
pub(crate) fn rules() -> ArgValueCompleter {
    ArgValueCompleter::new(|current: &OsStr| {
        let prefix = current.to_str().unwrap_or_default().to_string();
        fetch_candidates(async |client| client.rule_ids(&prefix).await)
    })
}

/// Completes the names of nodes.
pub(crate) fn nodes() -> ArgValueCompleter {
    ArgValueCompleter::new(|current: &OsStr| {
        let prefix = current.to_str().unwrap_or_default().to_string();
        fetch_candidates(async |client| {
            let names = client.nodes().await?.nodes.into_iter().map(|node| node.node);
            Ok(names.filter(|name| name.starts_with(&prefix)).collect())
        })
    })
}

/// Fetches completion candidates from an orchestrator. Returns none after an error or a timeout.
fn fetch_candidates(
    names: impl AsyncFnOnce(OrchestratorClient) -> Result<Vec<String>, CommandFailure>,
) -> Vec<CompletionCandidate> {
    let asked = async {
        let command = FleetArguments::augment_args(Command::new(PROGRAM));
        let matches = command.try_get_matches_from([PROGRAM]).ok()?;
        let client = FleetArguments::from_arg_matches(&matches).ok()?.connect().await.ok()?;
        names(client).await.ok()
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let found = runtime.ok().and_then(|runtime| {
        runtime.block_on(async { tokio::time::timeout(FETCH_TIMEOUT, asked).await.ok().flatten() })
    });
    found.unwrap_or_default().into_iter().map(CompletionCandidate::new).collect()
}

const PROGRAM: &str = "tradewind";
/// The environment variable that the completion script sets when it calls this program.
const VARIABLE: &str = "TRADEWIND_COMPLETE";
/// The timeout for fetching names. The shell is blocked meanwhile.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
