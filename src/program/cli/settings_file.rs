//! Settings of `serve`, a node or an orchestrator from a TOML file, whose keys are names of flags.
//!
//! A flag takes precedence over its variable, the variable over the file, and the file over the
//! default. The file is converted to arguments before the command line is parsed, so that a setting
//! has one meaning in all places. All problems of the file are reported at once, unknown keys
//! included.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Command};
use toml::{Table, Value};
use tradewind_client::failure::CommandFailure;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::text::file_text;
use tradewind_platform::storage::text_file;
use tradewind_rules::syntax::problems::did_you_mean;

use super::syntax_hints::flag_meant;

/// Inserts the settings of the file as flags after the name of the command. `is_set` reads an
/// environment variable.
pub(crate) fn expand(
    arguments: Vec<OsString>,
    command: &Command,
    is_set: &dyn Fn(&str) -> Option<OsString>,
) -> Result<Vec<OsString>, CommandFailure> {
    let role = arguments.get(1).and_then(|word| word.to_str()).unwrap_or_default();
    let role = command.find_subcommand(role).filter(|role| argument(role, CONFIG_FLAG).is_some());
    let Some(role) = role else { return Ok(arguments) };
    let Some((program_and_role, rest)) = arguments.split_at_checked(2) else {
        return Ok(arguments);
    };
    let Some(path) = file(role, rest, is_set) else { return Ok(arguments) };

    let failure = |why: String| {
        CommandFailure::configuration(format!(
            "failed to load the settings file {}",
            path.display()
        ))
        .evidence(why)
    };
    let text =
        text_file::read(&path, SMALL_FILE_BYTES).map_err(|error| failure(error.to_string()))?;
    let table: Table = text.parse().map_err(|error: toml::de::Error| {
        let hint = file_text::copied(&text).unwrap_or_default();
        failure(format!("{error}{hint}"))
    })?;

    let mut reader = SettingsReader { role, rest, is_set, added: Vec::new(), wrong: Vec::new() };
    reader.table("", &table);
    if !reader.wrong.is_empty() {
        return Err(failure(reader.wrong.join("\n")));
    }
    Ok([program_and_role, &reader.added, rest].concat())
}

struct SettingsReader<'a> {
    role: &'a Command,
    rest: &'a [OsString],
    is_set: &'a dyn Fn(&str) -> Option<OsString>,
    added: Vec<OsString>,
    wrong: Vec<String>,
}

impl SettingsReader<'_> {
    /// Converts the entries of a TOML table to flags. Nested keys are joined, so `delay` in
    /// `[drain]` is `--drain-delay`. A table with the name of a flag, such as `[label]`, gives that
    /// flag `KEY=VALUE` values.
    fn table(&mut self, before: &str, table: &Table) {
        for (key, value) in table {
            let name = if before.is_empty() { key.clone() } else { format!("{before}-{key}") };
            let known = if [CONFIG_FLAG, CHECK_FLAG].contains(&&*name) {
                None
            } else {
                argument(self.role, &name).cloned()
            };
            match (known, value) {
                (Some(known), value) => self.setting(&name, &known, value),
                (None, Value::Table(inner)) => self.table(&name, inner),
                (None, _) => self.unknown(&name),
            }
        }
    }

    /// Validates one setting of the file, and adds it as a flag unless the command line or the
    /// environment already sets it.
    fn setting(&mut self, name: &str, argument: &Arg, value: &Value) {
        let variable = argument.get_env().and_then(|name| name.to_str());
        let has_flag = self.rest.iter().any(|word| is_flag(word, name));

        // Check the type and the number of the values.
        let Some(values) = flag_values(value) else {
            self.wrong.push(format!(
                "{name}: expected a string, a number, or a list of strings or numbers"
            ));
            return;
        };
        let many = matches!(argument.get_action(), ArgAction::Append);
        if values.len() > 1 && !many {
            self.wrong.push(format!("{name}: expected one value, got {}", values.len()));
            return;
        }

        // Spell the setting as flags, and let clap validate each.
        let before = self.wrong.len();
        let words: Vec<String> = match &values[..] {
            _ if argument.get_action().takes_values() => {
                values.iter().map(|value| format!("--{name}={value}")).collect()
            }
            [switch] if switch == "true" => vec![format!("--{name}")],
            [switch] if switch == "false" => Vec::new(),
            _ => {
                self.wrong.push(format!("{name}: expected true or false"));
                return;
            }
        };
        for word in &words {
            if let Some(why) = validation_error(argument, word) {
                self.wrong.push(format!("{name}: {why}"));
            }
        }

        // Add the flags unless a real flag or a variable takes precedence. This comes last, so that
        // an overruled setting is still validated.
        let overruled = has_flag || variable.is_some_and(|name| (self.is_set)(name).is_some());
        if before == self.wrong.len() && !overruled {
            self.added.extend(words.into_iter().map(OsString::from));
        }
    }

    fn unknown(&mut self, name: &str) {
        let known: Vec<&str> = self.role.get_arguments().filter_map(Arg::get_long).collect();
        let meant = flag_meant(name, self.role).unwrap_or(name);
        let hint = did_you_mean(meant, &known).map_or_else(String::new, |hint| format!(": {hint}"));
        self.wrong.push(format!("{name}: unknown setting{hint}"));
    }
}

/// Returns the path of the settings file, from `--config` or else from its environment variable.
fn file(
    role: &Command,
    rest: &[OsString],
    is_set: &dyn Fn(&str) -> Option<OsString>,
) -> Option<PathBuf> {
    let flag = format!("--{CONFIG_FLAG}");
    let with_value = format!("--{CONFIG_FLAG}=");
    for (at, word) in rest.iter().enumerate() {
        let word = word.to_str().unwrap_or_default();
        if word == flag {
            return rest.get(at + 1).map(PathBuf::from);
        }
        if let Some(path) = word.strip_prefix(&with_value) {
            return Some(Path::new(path).to_owned());
        }
    }

    is_set(argument(role, CONFIG_FLAG)?.get_env()?.to_str()?).map(PathBuf::from)
}

fn argument<'a>(role: &'a Command, name: &str) -> Option<&'a Arg> {
    role.get_arguments().find(|argument| argument.get_long() == Some(name))
}

fn is_flag(word: &OsString, name: &str) -> bool {
    let rest = word.to_str().and_then(|word| word.strip_prefix("--")?.strip_prefix(name));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
}

/// Converts a TOML value to command-line values. Returns `None` for types that a flag cannot have.
fn flag_values(value: &Value) -> Option<Vec<String>> {
    let one = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Boolean(yes) => Some(yes.to_string()),
        _ => None,
    };

    match value {
        Value::Array(list) => list.iter().map(one).collect(),
        Value::Table(table) => {
            table.iter().map(|(key, value)| Some(format!("{key}={}", one(value)?))).collect()
        }
        other => Some(vec![one(other)?]),
    }
}

/// Parses one flag on its own, and returns clap's error message if the value is invalid.
fn validation_error(argument: &Arg, word: &str) -> Option<String> {
    let alone = Command::new("settings").arg(argument.clone().required(false));
    let error = alone.try_get_matches_from(["settings", word]).err()?.to_string();
    let line = error.lines().next().unwrap_or_default();
    Some(line.trim_start_matches("error: ").to_string())
}

/// The flag that names the settings file.
const CONFIG_FLAG: &str = "config";
/// The flag that only validates the settings. In the file, it would keep the server from starting.
const CHECK_FLAG: &str = "check";

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::parser::ValueSource;
    use clap::{CommandFactory, Parser};
    use tradewind_test_support::saved_forms;

    use super::*;
    use crate::cli::arguments::{self, Arguments};
    use crate::cli::servers::node_arguments::NodeArguments;

    fn expanded(
        text: impl AsRef<[u8]>,
        words: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<Vec<OsString>, String> {
        expanded_for("node", text, words, variables)
    }

    fn expanded_for(
        role: &str,
        text: impl AsRef<[u8]>,
        words: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<Vec<OsString>, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.toml");
        std::fs::write(&path, text).unwrap();
        let mut all: Vec<OsString> = ["tradewind", role].map(OsString::from).to_vec();
        all.extend(words.iter().map(OsString::from));
        all.extend([OsString::from("--config"), path.into()]);
        let variables: BTreeMap<&str, &str> = variables.iter().copied().collect();
        let is_set = |name: &str| variables.get(name).map(OsString::from);
        expand(all, &Arguments::command(), &is_set).map_err(|failure| failure.to_string())
    }

    fn node(words: Vec<OsString>) -> Box<NodeArguments> {
        match Arguments::parse_from(words).command {
            arguments::Command::Node(node) => node,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_and_environment_override_config_file() {
        let text = "id = \"from-file\"\nregion = \"file\"\nnear = 3\nfar = 1\n\
                    listen = [\"127.0.0.1:1\", \"127.0.0.1:2\"]\n\
                    [drain]\ndelay = \"2s\"\n[label]\ndisk = \"fast\"\nrack = 7\n";
        let words = expanded(text, &["--near=4"], &[("TRADEWIND_REGION", "environment")]).unwrap();
        assert!(!words.contains(&OsString::from("--region=file")), "the variable is read later");
        let node = node(words);
        assert_eq!((node.id.as_str(), node.near, node.far), ("from-file", 4, 1));
        assert_eq!(node.listen.len(), 2);
        assert_eq!(node.common.drain_delay, "2s");
        assert_eq!(node.common.labels, ["disk=fast", "rack=7"]);
        let said = expanded(text, &["--id", "said"], &[]).unwrap();
        assert_eq!(self::node(said).id, "said");
    }

    #[test]
    fn hot_restart_flag_overrides_setting() {
        let text = "id = \"a\"\nhot-restart = \"file.sock\"\n";
        let socket = |flags| node(expanded(text, flags, &[]).unwrap()).hot_restart.unwrap();

        assert_eq!(socket(&[]), Path::new("file.sock"));
        assert_eq!(socket(&["--hot-restart=flag.sock"]), Path::new("flag.sock"));
    }

    #[test]
    fn synonym_of_setting_is_refused_with_suggestion() {
        let error = expanded("hand-over = \"file.sock\"\n", &[], &[]).unwrap_err();

        let expected = "hand-over: unknown setting: did you mean \"hot-restart\"?";
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn reports_all_config_file_errors_together() {
        let text = "id = [\"a\", \"b\"]\nlisten = \"here\"\nnear = \"many\"\nregoin = \"fra\"\n\
                    config = \"other.toml\"\nfar = 1979-05-27\n[drain]\nwait = \"2s\"\n";
        let said = expanded(text, &["--near=1"], &[]).unwrap_err();
        for part in [
            "id: expected one value",
            "listen: invalid value 'here'",
            "near: invalid value 'many'",
            "regoin: unknown setting",
            "region",
            "config: unknown setting",
            "far: expected a string, a number",
            "drain-wait: unknown setting",
        ] {
            assert!(said.contains(part), "{part} is not named in:\n{said}");
        }
    }

    #[test]
    fn config_syntax_error_reports_file_and_line() {
        let broken = expanded("id = ", &[], &[]).unwrap_err();
        assert!(broken.contains("node.toml") && broken.contains("line 1"), "{broken}");
    }

    #[test]
    #[ignore = "slow"]
    fn every_flag_can_be_set_in_config_file() {
        let mut command = Arguments::command();
        command.build();
        let roles = command.get_subcommands().filter(|role| argument(role, CONFIG_FLAG).is_some());
        let roles: Vec<&Command> = roles.collect();
        assert_eq!(roles.len(), 3, "serve, orchestrator and node");

        for role in roles {
            let flags = role.get_arguments().map(|flag| (flag, flag.get_long().unwrap()));
            for (flag, name) in flags
                .filter(|(_, name)| ![CONFIG_FLAG, CHECK_FLAG, "help", "version"].contains(name))
            {
                let source = |value: &str| {
                    let text = format!("{name} = {value}");
                    let words = expanded_for(role.get_name(), &text, &[], &[]).ok()?;
                    let matches = command.clone().try_get_matches_from(words).unwrap();
                    matches.subcommand().unwrap().1.value_source(flag.get_id().as_str())
                };

                let values = [
                    "true",
                    "7",
                    "'127.0.0.1:7000'",
                    "'signed'",
                    "'off'",
                    "'classic'",
                    "'cubic'",
                    "'target'",
                    "'json'",
                    "'rule'",
                    "500",
                    "'1s'",
                    "'secret=a/b,group=c'",
                    "'ssh=:2222'",
                ];

                let is_set = |value: &&str| source(value) == Some(ValueSource::CommandLine);
                assert!(values.iter().any(is_set), "{name} of {}", role.get_name());
                if !flag.get_action().takes_values() {
                    assert_eq!(source("false"), Some(ValueSource::DefaultValue), "{name}");
                }
                assert!(flag.get_env().is_some(), "{name} has no variable");
            }
        }

        let wrong = expanded("http3 = 'yes'", &[], &[]).unwrap_err();
        assert!(wrong.contains("http3: expected true or false"), "{wrong}");
    }

    #[test]
    fn example_config_from_docs_is_valid() {
        let node =
            node(expanded(include_str!("../../../docs/examples/node.toml"), &[], &[]).unwrap());
        assert_eq!((node.id.as_str(), node.common.drain_timeout.as_deref()), ("fra1", Some("30s")));
    }

    #[test]
    fn config_file_is_independent_of_encoding_and_line_endings() {
        for bytes in saved_forms("id = \"fra1\" # caf\u{e9}\n[drain]\ntimeout = \"9s\"\n") {
            let node = node(expanded(bytes, &[], &[]).unwrap());

            assert_eq!(node.id, "fra1");
            assert_eq!(node.common.drain_timeout.as_deref(), Some("9s"));
        }

        let refusal = expanded(b"id = \"fra1\"\n# caf\xe9\n", &[], &[]).unwrap_err();
        assert!(refusal.contains("line 2 is not valid UTF-8"), "{refusal}");
    }

    #[test]
    fn arguments_are_unchanged_without_config_file() {
        for words in [&["tradewind"][..], &["tradewind", "status"], &["tradewind", "node"]] {
            let words: Vec<OsString> = words.iter().map(OsString::from).collect();
            let same = expand(words.clone(), &Arguments::command(), &|_| None);
            assert_eq!(same.ok(), Some(words));
        }
    }

    #[test]
    fn missing_config_file_error_includes_path() {
        let named = ["tradewind", "node", "--config=/nowhere.toml"].map(OsString::from).to_vec();
        let failure = expand(named, &Arguments::command(), &|_| None).unwrap_err().to_string();
        assert!(failure.contains("/nowhere.toml"), "{failure}");
    }
}
