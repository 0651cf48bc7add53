//! Finds the command in the text of a next step, for `Problem::command`.
//!
//! A command is recognised at the start of the text, after a colon, or between backticks.

use tradewind_model::text::suggested_command::quoted;

/// Extracts the command from the text of a next step, quoted for a shell. Returns `None` if the
/// text has several commands, or if the command has a placeholder such as `NAME`.
pub(super) fn next_command(next: &str) -> Option<String> {
    let mut starts = next.match_indices("tradewind ").map(|(start, _)| start);
    let start = starts.next()?;
    let (before, rest) = next.split_at(start);
    if starts.next().is_some() {
        return None;
    }

    // A text such as "a token from `tradewind join-token`" names a command without its arguments.
    // Older releases say "a token of".
    if before.ends_with("token from `") || before.ends_with(" of `") {
        return None;
    }

    let command = if before.ends_with('`') {
        rest.split('`').next()?
    } else if before.is_empty() || before.ends_with(": ") {
        let end = ["; ", ", ", " ("].into_iter().filter_map(|mark| rest.find(mark)).min();
        &rest[..end.unwrap_or(rest.len())]
    } else {
        return None;
    };

    let words: Option<Vec<String>> = command.split_whitespace().map(shell_word).collect();
    Some(words?.join(" "))
}

/// Quotes a word for a shell. Returns `None` for a placeholder.
fn shell_word(word: &str) -> Option<String> {
    let has_capitals = word.contains(|c: char| c.is_ascii_uppercase());
    if has_capitals && word.chars().all(|c| c.is_ascii_uppercase() || "_:/".contains(c)) {
        return None;
    }

    let inner = word.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    let is_quoted = inner.is_some_and(|inner| !inner.contains('\''));
    Some(if is_quoted { word.to_owned() } else { quoted(word) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_command_from_advice_text() {
        for (next, command) in [
            ("tradewind keys", "tradewind keys"),
            ("correct the rule, or: tradewind rule delete a", "tradewind rule delete a"),
            ("compare its `nodes` with `tradewind status`", "tradewind status"),
            (
                "correct it, then: tradewind certificate renew *.a.example (the next try is at 9)",
                "tradewind certificate renew '*.a.example'",
            ),
            ("tradewind maintenance off '*'", "tradewind maintenance off '*'"),
            (
                "tradewind check --orchestrator http://[::1]:7400",
                "tradewind check --orchestrator 'http://[::1]:7400'",
            ),
            ("tradewind token o'neil --role reader", r"tradewind token 'o'\''neil' --role reader"),
        ] {
            assert_eq!(next_command(next).as_deref(), Some(command));
        }
    }

    #[test]
    fn ambiguous_advice_yields_no_command() {
        for next in [
            "",
            "check the service at http://10.0.0.1",
            "let it join: tradewind join-token --id NAME",
            "tradewind certificate list; after a correction, tradewind certificate renew a",
            "start tradewind again",
            "join with a token of `tradewind join-token`",
            "restart with --join TOKEN, using a token from `tradewind join-token`",
        ] {
            assert_eq!(next_command(next), None, "{next}");
        }
    }
}
