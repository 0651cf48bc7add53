//! Handles syntax that users know from other tools, by rewriting it or by suggesting the right
//! command or flag.

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};
use tradewind_client::failure::CommandFailure;
use tradewind_model::text::suggested_command::SuggestedCommand;

/// Synonyms for subcommands of `rule`, as `(synonym, subcommand)`.
const RULE_SYNONYMS: [(&str, &str); 4] =
    [("ls", "list"), ("rules", "list"), ("rm", "delete"), ("remove", "delete")];

/// Synonyms for flags and settings that are too dissimilar to be taken for typos, as
/// `(synonym, flag)`. They are only used for suggestions.
const FLAG_SYNONYMS: [(&str, &str); 1] = [("hand-over", "hot-restart")];

/// Commands that users often guess, each with the hint that they get.
const COMMAND_HINTS: [(&[&str], &str); 8] = [
    (
        &["dashboard", "ui", "web"],
        "open an orchestrator's HTTP port (default http://127.0.0.1:7401/) or a node's peer port \
         in a browser",
    ),
    (
        &["undo", "revert"],
        "run `tradewind rollback REVISION`; `tradewind rule history` lists the revisions",
    ),
    (
        &["logs", "log", "tail"],
        "run `tradewind tap` to see live requests; each node also writes its own access log \
         (--access-log)",
    ),
    (
        &["problems", "problem", "alerts", "alert", "incidents"],
        "run `tradewind check`; add --since 1d to include past problems",
    ),
    (&["mute", "unmute", "snooze"], "run `tradewind silence` with add, list or remove"),
    (&["nodes", "node list", "node ls", "node status"], "tradewind status"),
    (&["target", "backends", "upstreams", "endpoints"], "tradewind targets"),
    (&["cluster", "clusters"], "run `tradewind fleet` with the same arguments"),
];

/// Rewrites the command line for the parser, or fails with a hint for a commonly guessed command.
/// The first word is the program's name.
pub(super) fn rewrite(
    mut words: Vec<OsString>,
    root: &Command,
) -> Result<Vec<OsString>, CommandFailure> {
    rewrite_help(&mut words, root);
    join_share(&mut words);
    if let Some((typed, next)) = command_hint(&words) {
        return Err(CommandFailure::usage(format!("unknown command `{typed}`")).next(next));
    }

    // Recognise a subcommand of `rule` that was typed without `rule`, such as `tradewind ls`.
    let typed = words.get(1).and_then(|word| word.to_str()).unwrap_or_default();
    let synonym = RULE_SYNONYMS.iter().find(|(synonym, _)| *synonym == typed);
    let meant = synonym.map_or(typed, |(_, name)| name);
    let of_rules = root.find_subcommand("rule").and_then(|rule| rule.find_subcommand(meant));
    if root.find_subcommand(typed).is_some() || of_rules.is_none() {
        return Ok(words);
    }

    let rest = words[2..].iter().map(|word| word.to_string_lossy());
    let rest = rest.skip_while(|word| ["rule", "rules", meant].contains(&&**word));
    let next = match (meant, words.get(2).and_then(|word| word.to_str())) {
        ("delete", Some("node" | "nodes")) => "tradewind forget NODE".to_owned(),
        ("delete", Some("token" | "tokens")) => "tradewind revoke NAME".to_owned(),
        ("list", Some("nodes")) => "tradewind status".to_owned(),
        ("list", Some("targets")) => "tradewind targets".to_owned(),
        ("list", Some("tokens")) => "tradewind tokens".to_owned(),
        _ => {
            SuggestedCommand::of_words(["rule".into(), meant.into()].into_iter().chain(rest)).into()
        }
    };
    Err(CommandFailure::usage(format!("unknown command `{typed}`")).next(next))
}

/// Parses the command line. The error for a synonym of a flag suggests that flag.
pub(super) fn matches(mut root: Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    root.try_get_matches_from_mut(words).map_err(|mut error| {
        let command = words.get(1).and_then(|name| root.find_subcommand(name));
        if error.kind() == ErrorKind::UnknownArgument
            && let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidArg)
            && let Some(flag) = typed.strip_prefix("--").and_then(|it| flag_meant(it, command?))
        {
            error.insert(ContextKind::SuggestedArg, ContextValue::String(format!("--{flag}")));
        }
        error
    })
}

/// Returns the flag of `command` for which `name` is a synonym. Neither has leading dashes.
pub(super) fn flag_meant(name: &str, command: &Command) -> Option<&'static str> {
    let (_, flag) = FLAG_SYNONYMS.into_iter().find(|(synonym, _)| *synonym == name)?;
    command.get_arguments().any(|it| it.get_long() == Some(flag)).then_some(flag)
}

/// Recognises a commonly guessed command. Returns the typed words and a hint about what to run
/// instead.
fn command_hint(words: &[OsString]) -> Option<(String, String)> {
    let words: Vec<&str> = words.iter().skip(1).map(|it| it.to_str().unwrap_or_default()).collect();

    // Recognise `token create NAME` and the like. A plain `token create` gets no hint, because it
    // is valid: it makes a token for a holder named `create`.
    if let ["token", verb, name, ..] = words[..]
        && !name.starts_with('-')
    {
        let command = match verb {
            "create" | "add" | "new" | "issue" => "token",
            "revoke" | "delete" | "rm" => "revoke",
            _ => return None,
        };
        let next = SuggestedCommand::of_words([&[command], &words[2..]].concat()).into();
        return Some((format!("token {verb}"), next));
    }

    let is_typed = |guess: &&&str| words.starts_with(&Vec::from_iter(guess.split(' ')));
    COMMAND_HINTS.iter().find_map(|(guesses, next)| {
        Some(((*guesses.iter().find(is_typed)?).to_owned(), (*next).to_owned()))
    })
}

/// Rewrites `help apply` and `rule help list` to use `--help`. In other positions, `help` may be
/// the name of a rule.
fn rewrite_help(words: &mut Vec<OsString>, root: &Command) {
    let mut command = root;
    let mut position = 1;
    while let Some(below) = words.get(position).and_then(|word| command.find_subcommand(word)) {
        command = below;
        position += 1;
    }

    if command.has_subcommands() && words.get(position).is_some_and(|word| word == "help") {
        words.remove(position);
        words.push("--help".into());
    }
}

/// Rewrites `--wait all` to `--wait=all`. The parser requires the `=`, because a bare `--wait` may
/// be followed by a path.
fn join_share(words: &mut Vec<OsString>) {
    let Some(flag) = words.iter().position(|word| word == "--wait") else { return };
    let Some(share) = words.get(flag + 1).and_then(|word| word.to_str()) else { return };

    let is_path = words[1] == "apply" && Path::new(share).exists();
    if share == "all" && words[1] == "purge" {
        // Drop the `all`, because a purge always waits for all nodes.
        words.remove(flag + 1);
    } else if (share == "all" || share.ends_with('%')) && !is_path {
        words[flag] = format!("--wait={share}").into();
        words.remove(flag + 1);
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::arguments::Arguments;

    #[test]
    fn normalises_help_and_wait_arguments() {
        let words = |line: &str| -> Vec<OsString> {
            format!("tradewind {line}").split_whitespace().map(OsString::from).collect()
        };
        for (typed, expected) in [
            ("", ""),
            ("help rule list", "rule list --help"),
            ("rule help list", "rule list --help"),
            ("rule get help", "rule get help"),
            ("apply --wait 90% f", "apply --wait=90% f"),
            ("purge a/b --wait all", "purge a/b --wait"),
            ("apply --wait f", "apply --wait f"),
        ] {
            assert_eq!(rewrite(words(typed), &Arguments::command()).unwrap(), words(expected));
        }
    }

    #[test]
    fn suggests_equivalents_for_commands_from_other_tools() {
        let failure = |line: &str| {
            let words = format!("tradewind {line}").split(' ').map(OsString::from).collect();
            rewrite(words, &Arguments::command()).err()
        };
        for (typed, next) in [
            ("dashboard", "http://127.0.0.1:7401/"),
            ("undo", "tradewind rollback"),
            ("logs -f", "tradewind tap"),
            ("nodes", "tradewind status"),
            ("node list", "tradewind status"),
            ("backends", "tradewind targets"),
            ("cluster use staging", "tradewind fleet"),
            ("problems", "tradewind check"),
            ("alerts", "tradewind check"),
            ("mute shop", "run `tradewind silence` with add"),
            ("token create bob --role writer", "tradewind token bob --role writer"),
            ("token revoke bob", "tradewind revoke bob"),
        ] {
            assert!(failure(typed).unwrap().next_step().unwrap().contains(next), "{typed}");
        }
        for valid in ["node --id list", "token create", "token new --role writer", "token --out f"]
        {
            assert!(failure(valid).is_none(), "{valid}");
        }
    }

    fn parse_error(line: &str) -> String {
        let words = Vec::from_iter(format!("tradewind {line}").split(' ').map(OsString::from));
        matches(Arguments::command(), &words).unwrap_err().to_string()
    }

    #[test]
    fn synonym_of_flag_is_refused_with_suggestion() {
        for line in ["node --hand-over a.sock", "node --id a --hand-over=a.sock"] {
            let error = parse_error(line);

            assert!(error.contains("unexpected argument '--hand-over'"), "{error}");
            assert!(error.contains("similar argument exists: '--hot-restart'"), "{error}");
        }
    }

    #[test]
    fn flag_of_another_command_is_not_suggested() {
        let error = parse_error("orchestrator --hand-over a.sock");

        assert!(!error.contains("--hot-restart"), "{error}");
    }

    #[test]
    fn commands_that_need_orchestrator_refuse_node_flag() {
        for command in ["propagation", "rule history", "rule conflicts", "rule watch"] {
            let error = parse_error(&format!("{command} --node fra1"));

            assert!(error.contains("unexpected argument '--node'"), "{error}");
        }
    }
}
