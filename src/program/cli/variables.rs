//! The environment variables of flags: which one applies, and which ones have no effect.
//!
//! Invariant: no warning contains a value, because a misspelt variable may hold a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use clap::{Arg, Command};
use tradewind_rules::syntax::problems::closest;

const PREFIX: &str = "TRADEWIND_";

/// The variables that have a second name, as `(variable, alias)`.
const ALIASES: [(&str, &str); 3] = [
    ("TRADEWIND_HOT_RESTART", "TRADEWIND_HAND_OVER"),
    ("TRADEWIND_NETWORK", "TRADEWIND_DOCKER_NETWORK"),
    ("TRADEWIND_PORT", "TRADEWIND_PORTS"),
];

/// The variables that commands read without clap.
const READ_DIRECTLY: [&str; 2] = ["TRADEWIND_COMPLETE", "TRADEWIND_FILE"];

/// The variables of a process, without empty ones and those that Kubernetes has injected. An
/// expansion such as `${SEED:-}` in a container's configuration produces an empty variable.
pub(super) struct Variables(BTreeMap<String, OsString>);

impl Variables {
    pub(super) fn new(all: impl IntoIterator<Item = (OsString, OsString)>) -> Variables {
        let all = all.into_iter().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
        let mut all: BTreeMap<String, OsString> = all.collect();
        all.retain(|name, value| !value.is_empty() && !is_service_link(name, value));
        Variables(all)
    }

    pub(super) fn value(&self, name: &str) -> Option<OsString> {
        self.0.get(name).cloned()
    }

    /// Makes each flag read the alias of its variable if only that is set, and no ignored variable.
    /// The help shows both names.
    pub(super) fn bind(&self, command: Command) -> Command {
        let command = command.mut_args(with_alias_in_help).mut_args(|argument| {
            let Some(name) = argument.get_env().and_then(|name| name.to_str()) else {
                return argument;
            };
            if self.0.contains_key(name) {
                return argument;
            }

            let alias = ALIASES.iter().find(|(own, it)| *own == name && self.0.contains_key(*it));
            match alias {
                Some((_, alias)) => argument.env(*alias),
                // Keep the name for the help, unless clap has found a value that is ignored.
                None if std::env::var_os(name).is_none() => argument,
                None => argument.env(None::<&'static str>),
            }
        });
        command.mut_subcommands(|command| self.bind(command))
    }

    /// Returns a warning for each variable of Tradewind that no command reads. `root` must not have
    /// passed through `bind`.
    pub(super) fn warnings(&self, root: &Command) -> Vec<String> {
        let mut known = BTreeSet::from(READ_DIRECTLY);
        known.extend(ALIASES.map(|(_, alias)| alias));
        add_names(root, &mut known);
        let settings: Vec<&str> = known.iter().filter_map(|it| it.strip_prefix(PREFIX)).collect();

        let mut warnings = Vec::new();
        for name in self.0.keys().filter(|name| !known.contains(name.as_str())) {
            let Some(setting) = name.strip_prefix(PREFIX) else { continue };
            let hint =
                closest(setting, &settings).map(|it| format!("; did you mean {PREFIX}{it}?"));
            warnings
                .push(format!("ignoring the unknown variable {name}{}", hint.unwrap_or_default()));
        }

        for (name, alias) in ALIASES {
            if self.0.get(name).zip(self.0.get(alias)).is_some_and(|(own, other)| own != other) {
                warnings.push(format!("ignoring {alias} because {name} is set too"));
            }
        }
        warnings
    }
}

fn with_alias_in_help(argument: Arg) -> Arg {
    let names = ALIASES.iter().find(|(own, _)| argument.get_env().is_some_and(|it| it == *own));
    let Some(((_, alias), help)) = names.zip(argument.get_help()) else { return argument };
    let help = format!("{help} [env alias: {alias}]");
    argument.help(help)
}

fn add_names<'a>(command: &'a Command, names: &mut BTreeSet<&'a str>) {
    names.extend(command.get_arguments().filter_map(|argument| argument.get_env()?.to_str()));
    for below in command.get_subcommands() {
        add_names(below, names);
    }
}

/// Whether Kubernetes has set a variable for a Service in the pod's namespace, such as
/// `TRADEWIND_PORT=tcp://10.96.0.7:80` for one named `tradewind`.
fn is_service_link(name: &str, value: &OsString) -> bool {
    const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
    let words: Vec<&str> = name.split('_').collect();

    let scheme = value.to_str().and_then(|text| text.split_once("://")).map(|(scheme, _)| scheme);
    let is_url = scheme.is_some_and(|it| PROTOCOLS.contains(&&*it.to_ascii_uppercase()));
    let names_port = words.array_windows().any(|[port, number, protocol]| {
        *port == "PORT" && number.parse::<u16>().is_ok() && PROTOCOLS.contains(protocol)
    });

    name.ends_with("_SERVICE_HOST")
        || words.array_windows().any(|pair| *pair == ["SERVICE", "PORT"])
        || name.ends_with("_PORT") && is_url
        || names_port
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::arguments::Arguments;

    fn variables(all: &[(&str, &str)]) -> Variables {
        Variables::new(all.iter().map(|(name, value)| (name.into(), value.into())))
    }

    fn warnings(all: &[(&str, &str)]) -> Vec<String> {
        variables(all).warnings(&Arguments::command())
    }

    fn misnamed(command: &Command) -> Vec<String> {
        let own = command.get_arguments().filter_map(|argument| {
            let variable = argument.get_env()?.to_str()?;
            let expected = argument.get_long()?.to_uppercase().replace('-', "_");
            (variable != format!("{PREFIX}{expected}")).then(|| variable.to_owned())
        });
        own.chain(command.get_subcommands().flat_map(misnamed)).collect()
    }

    #[test]
    fn every_variable_is_named_after_its_flag() {
        let names = BTreeSet::from_iter(misnamed(&Arguments::command()));

        // Only `sync` has these. Two are those of other tools. The others would otherwise be the
        // variables for a node's own region, and for the node to which commands connect.
        let expected =
            ["DOCKER_HOST", "KUBECONFIG", "TRADEWIND_SYNC_NODE", "TRADEWIND_SYNC_REGION"];
        assert_eq!(Vec::from_iter(names), expected);
    }

    #[test]
    fn alias_applies_unless_variable_is_set() {
        let current = "TRADEWIND_HOT_RESTART";
        let alias = "TRADEWIND_HAND_OVER";
        for (all, expected) in [
            (&[(alias, "a")][..], alias),
            (&[(alias, "a"), (current, "")], alias),
            (&[(alias, "a"), (current, "b")], current),
        ] {
            let root = variables(all).bind(Arguments::command());

            let mut flags = root.find_subcommand("node").unwrap().get_arguments();
            let flag = flags.find(|it| it.get_long() == Some("hot-restart")).unwrap();
            assert_eq!(flag.get_env().unwrap(), expected, "{all:?}");
        }
    }

    #[test]
    fn help_shows_aliases_of_variables() {
        let mut root = variables(&[]).bind(Arguments::command());
        let node = root.find_subcommand_mut("node").unwrap().render_long_help();
        let sync = root.find_subcommand_mut("sync").unwrap();
        let docker = sync.find_subcommand_mut("docker").unwrap().render_long_help();

        let help = format!("{node}{docker}");
        for (_, alias) in ALIASES {
            assert!(help.contains(alias), "{alias}");
        }
    }

    #[test]
    fn overruled_alias_is_reported() {
        let said = warnings(&[("TRADEWIND_PORT", "a=:1"), ("TRADEWIND_PORTS", "b=:2")]);

        assert_eq!(said, ["ignoring TRADEWIND_PORTS because TRADEWIND_PORT is set too"]);
    }

    #[test]
    fn unknown_variable_is_reported_without_its_value() {
        let said = warnings(&[("TRADEWIND_REGOIN", "hunter2"), ("TRADEWIND_TOKEN", "hunter2")]);

        assert_eq!(said.len(), 2);
        assert!(said[0].contains("TRADEWIND_REGOIN; did you mean TRADEWIND_REGION?"), "{said:?}");
        assert!(!said.concat().contains("hunter2"), "{said:?}");
    }

    #[test]
    fn variables_of_other_commands_and_kubernetes_are_not_reported() {
        let said = warnings(&[
            ("TRADEWIND_AUTHOR", "anna"),
            ("TRADEWIND_FILE", "rules.yaml"),
            ("TRADEWIND_DOCKER_NETWORK", "web"),
            ("TRADEWIND_EMPTY", ""),
            ("TRADEWIND_SERVICE_HOST", "10.96.0.7"),
            ("TRADEWIND_NODES_SERVICE_PORT", "80"),
            ("TRADEWIND_NODES_SERVICE_PORT_HTTPS", "443"),
            ("TRADEWIND_NODES_PORT", "tcp://10.96.0.7:80"),
            ("TRADEWIND_PORT_443_UDP", "udp://10.96.0.7:443"),
            ("TRADEWIND_PORT_80_TCP_ADDR", "10.96.0.7"),
            ("OTHER", "1"),
        ]);

        assert_eq!(said, [""; 0]);
    }
}
