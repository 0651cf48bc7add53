//! Leads the commands that advice suggests to the fleet or node that this command addresses.
//!
//! Advice also comes as text from servers, so the destination is added when the text is printed.
//!
//! Invariant: a suggested command never falls back to the current fleet of the shell that runs it,
//! unless this command did so and the user has no other fleet.

use std::sync::OnceLock;

use clap::Command;
use tradewind_client::clusters::Clusters;
use tradewind_model::ids::NodeId;
use tradewind_model::text::suggested_command::{PROGRAM, SuggestedCommand};

use super::connection::LOCAL_CLUSTER;

/// Stands for the unknown orchestrator of a node. A command fails until the user replaces it.
const UNKNOWN_ORCHESTRATOR: &str = "URL";

/// Builds the definitions of all commands. It is passed in, because those commands use this module.
static DEFINITIONS: OnceLock<fn() -> Command> = OnceLock::new();
static DESTINATION: OnceLock<Destination> = OnceLock::new();

/// Enables `addressed` in this process.
pub(super) fn enable(definitions: fn() -> Command) {
    DEFINITIONS.get_or_init(|| definitions);
}

/// Adds this command's destination to each command in a text of advice.
pub(crate) fn addressed(advice: &str) -> String {
    match DEFINITIONS.get() {
        Some(definitions) if advice.contains(PROGRAM) => {
            DESTINATION.get_or_init(|| Destination::of_process(definitions())).add_to_text(advice)
        }
        _ => advice.to_owned(),
    }
}

/// The flags that select a fleet or a node, and the token for it.
#[derive(Debug, Default)]
struct Destination {
    /// The definitions of all commands, which say what flags a suggested command accepts.
    commands: Command,
    orchestrators: Vec<String>,
    node: Option<String>,
    token_file: Option<String>,
}

/// Which servers a command can be sent to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Servers {
    /// The command is local, or gives `--orchestrator` another meaning.
    None,
    Orchestrator,
    OrchestratorOrNode,
}

impl Destination {
    fn of_process(commands: Command) -> Destination {
        let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let saved = Clusters::read().unwrap_or_default();
        Destination::of(commands, &SuggestedCommand::of_words(words), &variable, &saved)
    }

    fn of(
        commands: Command,
        typed: &SuggestedCommand,
        variable: &dyn Fn(&str) -> Option<String>,
        saved: &Clusters,
    ) -> Destination {
        // An unknown command has a destination too, for the hint about the right command.
        let servers = servers_of(&commands, typed).unwrap_or(Servers::OrchestratorOrNode);
        if servers == Servers::None {
            return Destination { commands, ..Destination::default() };
        }

        let flag = |name: &str| typed.values(name).last().map(|value| (*value).to_owned());
        let token_file = flag("--token-file").or_else(|| variable("TRADEWIND_TOKEN_FILE"));
        let mut orchestrators =
            Vec::from_iter(typed.values("--orchestrator").into_iter().map(str::to_owned));

        // `--orchestrator` on the command line takes precedence over `TRADEWIND_NODE`.
        let node = match flag("--node") {
            _ if servers == Servers::Orchestrator => None,
            None if orchestrators.is_empty() => variable("TRADEWIND_NODE"),
            given => given,
        };

        // The URL of a node may belong to any fleet, so it does not follow the shell's defaults.
        let is_node_url = node.as_deref().is_some_and(is_url);
        if orchestrators.is_empty() && !(is_node_url && flag("--node").is_some()) {
            orchestrators.extend(variable("TRADEWIND_ORCHESTRATOR"));
        }
        if orchestrators.is_empty() && is_node_url {
            orchestrators.push(UNKNOWN_ORCHESTRATOR.to_owned());
        }
        if orchestrators.is_empty() && token_file.is_none() {
            orchestrators.extend(chosen_fleet(saved));
        }

        Destination { commands, orchestrators, node, token_file }
    }

    fn add_to_text(&self, advice: &str) -> String {
        let mut text = String::new();
        let mut rest = advice;
        while let Some(start) = rest.find(PROGRAM) {
            let (before, found) = rest.split_at(start);
            text.push_str(before);

            let read = if before.ends_with('`') {
                SuggestedCommand::read_code_span(found)
            } else {
                SuggestedCommand::read(found)
            };
            match read.and_then(|(command, after)| Some((self.add_to(command)?, after))) {
                Some((command, after)) => {
                    text.push_str(&command.to_string());
                    rest = after;
                }
                None => {
                    text.push_str(PROGRAM);
                    rest = &found[PROGRAM.len()..];
                }
            }
        }
        text + rest
    }

    /// Adds the flags that a command lacks. Returns `None` if it is not sent to a server.
    fn add_to(&self, mut command: SuggestedCommand) -> Option<SuggestedCommand> {
        let servers =
            servers_of(&self.commands, &command).filter(|servers| *servers != Servers::None)?;
        if is_about_local_token(&command) {
            return None;
        }

        if command.values("--orchestrator").is_empty() {
            let takes_node = servers == Servers::OrchestratorOrNode;
            if takes_node
                && command.values("--node").is_empty()
                && let Some(node) = &self.node
            {
                command = command.option("--node", node);
            }

            // A node's name, unlike its URL, is resolved by the orchestrator.
            if !(takes_node && command.values("--node").into_iter().any(is_url)) {
                for orchestrator in &self.orchestrators {
                    command = command.option("--orchestrator", orchestrator);
                }
            }
        }

        if command.values("--token-file").is_empty()
            && let Some(file) = &self.token_file
        {
            command = command.option("--token-file", file);
        }
        Some(command)
    }
}

/// Looks a command up in the definitions. Returns `None` if it is unknown.
fn servers_of(commands: &Command, command: &SuggestedCommand) -> Option<Servers> {
    let (first, rest) = command.words().split_first()?;
    let top = commands.find_subcommand(first)?;
    let leaf = rest.first().and_then(|word| top.find_subcommand(word)).unwrap_or(top);

    // `fleet add` saves the orchestrator instead of connecting to it.
    let connects = leaf.get_groups().any(|group| group.get_id() == "FleetArguments");
    if !connects || top.get_name() == "fleet" {
        return Some(Servers::None);
    }

    let takes_node = leaf.get_arguments().any(|it| it.get_env() == Some("TRADEWIND_NODE".as_ref()));
    Some(if takes_node { Servers::OrchestratorOrNode } else { Servers::Orchestrator })
}

/// Whether this is `token` without a holder, which advice suggests when the token is unusable.
fn is_about_local_token(command: &SuggestedCommand) -> bool {
    match command.words() {
        [name] => name == "token",
        [name, flag, ..] => name == "token" && matches!(flag.as_str(), "--show" | "--out"),
        [] => false,
    }
}

fn is_url(node: &str) -> bool {
    NodeId::parse(node).is_none()
}

/// The name of the current fleet, if the user has another one to switch to.
fn chosen_fleet(saved: &Clusters) -> Option<String> {
    let current = saved.current.as_deref().unwrap_or(LOCAL_CLUSTER);
    saved.clusters.keys().any(|name| name != current).then(|| current.to_owned())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::arguments::Arguments;

    const PRODUCTION: (&str, &str) = ("TRADEWIND_ORCHESTRATOR", "production");

    fn advice(typed: &str, variables: &[(&str, &str)], text: &str) -> String {
        let variable = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        let typed = SuggestedCommand::new(typed);
        Destination::of(Arguments::command(), &typed, &variable, &Clusters::default())
            .add_to_text(text)
    }

    #[test]
    fn every_command_in_sentence_gets_destination() {
        let text = "run `tradewind rule get a`, then: tradewind certificate renew *.a (at 9).";

        let shown = advice("check --orchestrator=s --token-file t", &[PRODUCTION], text);

        let expected = "run `tradewind rule get a --orchestrator s --token-file t`, then: \
                        tradewind certificate renew '*.a' --orchestrator s --token-file t (at 9).";
        assert_eq!(shown, expected);
    }

    #[test]
    fn final_dot_in_backticks_belongs_to_value() {
        let shown = advice("check --orchestrator s", &[], "see `tradewind rule list shop.`");

        assert_eq!(shown, "see `tradewind rule list 'shop.' --orchestrator s`");
    }

    #[test]
    fn flags_depend_on_what_suggested_command_accepts() {
        for (typed, suggested, added) in [
            ("check", "status", "--orchestrator production"),
            ("nodes --orchestrator s", "status", "--orchestrator s"),
            ("check --node n1", "rule list", "--node n1 --orchestrator production"),
            ("check --node n1", "rule history", "--orchestrator production"),
            ("check --node http://n", "rule list", "--node http://n"),
            ("check --node http://n", "rollback 3", "--orchestrator URL"),
            ("check --node http://n", "status --node n2", "--orchestrator URL"),
            ("check --node http://n --orchestrator s", "rollback 3", "--orchestrator s"),
            ("silence add --node n1", "check", "--orchestrator production"),
            ("check --token-file t", "check --orchestrator peer", "--token-file t"),
        ] {
            let shown = advice(typed, &[PRODUCTION], &format!("tradewind {suggested}"));

            assert_eq!(shown, format!("tradewind {suggested} {added}"), "{typed}");
        }
    }

    #[test]
    fn local_commands_and_prose_stay_unchanged() {
        for text in [
            "tradewind import a.yaml > rules.yaml",
            "start `tradewind node` or `tradewind orchestrator`",
            "tradewind fleet add NAME",
            "tradewind token --out FILE",
            "start tradewind again, as the user's manual says",
        ] {
            assert_eq!(advice("check --orchestrator s", &[], text), text);
        }
    }

    #[test]
    fn names_current_fleet_only_if_another_is_saved() {
        let mut saved = Clusters::default();
        assert_eq!(chosen_fleet(&saved), None);

        saved.log_in_shared(Some("staging".into()), vec!["http://s".into()], "token");
        assert_eq!(chosen_fleet(&saved), None);

        saved.log_in_shared(Some("production".into()), vec!["http://p".into()], "token");
        assert_eq!(chosen_fleet(&saved).as_deref(), Some("production"));
    }
}
