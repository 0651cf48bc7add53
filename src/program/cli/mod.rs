//! The `tradewind` command line: parses the arguments and runs the command.
//!
//! Every failure names its cause, the evidence and the next step; exit codes are 0, 1, 2, 3 and 78.

mod arguments;
mod author;
mod completion;
mod connection;
mod help;
mod json;
mod places;
#[cfg(test)]
mod reference;
mod settings_file;
mod suggestions;
mod syntax_hints;
mod values;
mod variables;

mod access;
mod fleet;
mod rules;
mod servers;
mod sources;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_client::runtime::wait_for;
use tradewind_telemetry::logs;

use self::access::{certificate, clusters, identity, keys, password, revoke, tokens};
use self::arguments::{Arguments, Command};
use self::fleet::{check, drain, inspect, nodes, paging, purge, status, tap, targets, top};
use self::rules::{apply, differences, explain, maintenance, rollback, rollout, rule, schema};
use self::servers::{node, orchestrator, serve};
use self::sources::{import, sync};
use self::variables::Variables;
use crate::build_info::RELEASE;
use crate::lab::{bench, demo};

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    completion::answer_shell(Arguments::command);
    suggestions::enable(Arguments::command);
    let variables = Variables::new(std::env::vars_os());
    let parsed = parse(std::env::args_os().collect(), &variables);
    match parsed.inspect(|it| warn_of_variables(&it.command, &variables)).and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{}", suggestions::addressed(&failure.to_string()));
            failure.code()
        }
    }
}

/// Parses the command line together with the settings file. Exits if the arguments are invalid or
/// ask for help.
fn parse(words: Vec<OsString>, variables: &Variables) -> Result<Arguments, CommandFailure> {
    let command = variables.bind(help::grouped(Arguments::command()));
    let words = syntax_hints::rewrite(words, &command)?;
    let words = settings_file::expand(words, &command, &|name| variables.value(name))?;
    let mut matches = syntax_hints::matches(command, &words).unwrap_or_else(|error| error.exit());
    Ok(Arguments::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.exit()))
}

/// Logs the variables that have no effect, if the command is a server.
fn warn_of_variables(command: &Command, variables: &Variables) {
    let is_server = match command {
        Command::Node(_) | Command::Serve(_) | Command::Sync(_) => true,
        Command::Orchestrator(arguments) => arguments.command.is_none(),
        _ => false,
    };

    if is_server {
        logs::begin("info");
        for warning in variables.warnings(&Arguments::command()) {
            tracing::warn!("{warning}");
        }
    }
}

fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    // Raise the soft limit on open files. Its default (1,024 on Linux, 256 on macOS) is too low for
    // servers and for commands that query every node. An error is ignored, because the code that
    // opens sockets handles reaching the limit.
    let _ = rlimit::increase_nofile_limit(u64::MAX);

    match arguments.command {
        Command::Demo(arguments) => demo::command::run(arguments),
        Command::Serve(arguments) => serve::run(*arguments),
        Command::Orchestrator(arguments) => orchestrator::run(*arguments),
        Command::Node(arguments) => node::run(*arguments),
        Command::Apply(arguments) => wait_for(apply::apply(&arguments)),
        Command::Diff(arguments) => wait_for(differences::diff(&arguments)),
        Command::Validate(paths) => rules::validate::validate(&paths),
        Command::Schema => schema::print(),
        Command::Explain(arguments) => wait_for(explain::run(&arguments)),
        Command::Rule(command) => wait_for(rule::run(&command)),
        Command::Rollback(arguments) => wait_for(rollback::run(&arguments)),
        Command::Rollout(command) => wait_for(rollout::run(&command)),
        Command::Maintenance(command) => wait_for(maintenance::run(&command)),
        Command::Purge(arguments) => wait_for(purge::run(&arguments)),
        Command::Certificate(command) => wait_for(certificate::run(command)),
        Command::Import(arguments) => import::run(&arguments),
        Command::Sync(command) => wait_for(sync::run(&command)),
        Command::Get(arguments) => wait_for(rule::get(&arguments)),
        Command::Status(arguments) => wait_for(status::status(&arguments)),
        Command::Propagation { rule, client } => {
            wait_for(status::propagation(rule.as_deref(), &client))
        }
        Command::Latency { name, client } => wait_for(inspect::latency(name.as_deref(), &client)),
        Command::Neighbours { name, client } => {
            wait_for(inspect::neighbours(name.as_deref(), &client))
        }
        Command::Check(arguments) => wait_for(check::run(&arguments)),
        Command::Silence(command) => wait_for(paging::silence(&command)),
        Command::Notify(command) => wait_for(paging::notify(&command)),
        Command::Tap(arguments) => wait_for(tap::run(&arguments)),
        Command::Top(arguments) => wait_for(top::run(&arguments)),
        Command::Targets(arguments) => wait_for(targets::run(arguments)),
        Command::Drain(arguments) => wait_for(drain::drain(&arguments)),
        Command::Undrain(arguments) => wait_for(drain::undrain(&arguments)),
        Command::Forget(arguments) => wait_for(nodes::forget(&arguments)),
        Command::Bench(command) => bench::command::run(command),
        Command::Token(arguments) => wait_for(identity::token(arguments)),
        Command::Tokens(client) => wait_for(tokens::list(&client)),
        Command::JoinToken(arguments) => wait_for(identity::join_token(arguments)),
        Command::Login(arguments) => wait_for(clusters::log_in(arguments)),
        Command::Logout { name } => clusters::log_out(name),
        Command::Cluster(command) => clusters::run(command),
        Command::Keys(arguments) => wait_for(keys::run(arguments)),
        Command::Password { name } => password::run(&name),
        Command::Revoke(arguments) => wait_for(revoke::run(&arguments)),
        Command::Healthcheck { node, orchestrator } => {
            wait_for(inspect::healthcheck(node.as_deref(), orchestrator.as_deref()))
        }
        Command::Completion { shell } => completion::print_script(shell),
        Command::Version => {
            say!("tradewind {RELEASE}");
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn cli_definition_is_valid() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn wait_flag_takes_optional_percentage() {
        for (text, expected) in [("--wait", "all"), ("--wait=90%", "90%")] {
            let parsed = Arguments::parse_from(["tradewind", "apply", "-f", "x", text]);
            let Command::Apply(arguments) = parsed.command else { panic!("not apply") };
            assert_eq!(arguments.wait.wait.as_deref(), Some(expected));
        }
    }
}
