//! The JSON that `--notify` posts: fields for programs, and a `text` for Slack and Mattermost.

use serde_json::{Value, json};
use tradewind_control::wire::fleet::document::problems::ProblemEntry;
use tradewind_model::text::invisible::is_invisible;

/// With these limits, a text stays below the 4,000 characters from which Slack divides it.
const MAX_SHOWN: usize = 6;
const MAX_CHARACTERS: usize = 300;
/// Slack finds links even in code, unless this divides them.
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// The message about errors that have begun or ended.
pub(super) fn of_problems(cluster: &str, mut problems: Vec<&ProblemEntry>) -> Value {
    problems.sort_by(|one, other| {
        one.ended.cmp(&other.ended).then(other.affected.total_cmp(&one.affected))
    });
    let mut lines: Vec<String> =
        problems.iter().take(MAX_SHOWN).map(|it| line(cluster, it)).collect();
    if problems.len() > MAX_SHOWN {
        lines.push(format!("{} more: `tradewind check --since 1h`", problems.len() - MAX_SHOWN));
    }
    let fields = problems.iter().map(|problem| {
        let mut fields = problem.with_nulls();
        fields["status"] = if problem.ended.is_some() { "resolved" } else { "firing" }.into();
        fields
    });
    json!({ "text": lines.join("\n"), "cluster": cluster, "problems": Value::from_iter(fields) })
}

/// The message of `tradewind notify test`.
pub(super) fn test(cluster: &str) -> Value {
    let text = format!("Test: the errors of `{}` will be posted here.", escaped(cluster));
    json!({ "text": text, "cluster": cluster, "problems": [], "test": true })
}

fn line(cluster: &str, problem: &ProblemEntry) -> String {
    let (cluster, text) = (escaped(cluster), escaped(&problem.text));
    if problem.ended.is_some() {
        return format!("Resolved in `{cluster}`: `{text}`");
    }
    let again = if problem.recurrences > 0 { " again" } else { "" };
    // A command with invisible characters would fail when it is pasted.
    let next = problem.next.as_deref().filter(|next| !next.is_empty() && escaped(next) == *next);
    format!("Error in `{cluster}`{again}: `{text}`\nNext: `{}`", next.unwrap_or("tradewind check"))
}

/// A text that stays plain between backticks. Mattermost would show Slack's `&lt;` there as it is.
fn escaped(text: &str) -> String {
    let mut plain = String::new();
    let mut characters = text.chars().take(MAX_CHARACTERS).peekable();
    while let Some(character) = characters.next() {
        plain.push(match character {
            '`' => '\'',
            '<' => '‹',
            '>' => '›',
            _ if character.is_control() || is_invisible(character) => ' ',
            _ => character,
        });
        let next = characters.peek().copied().unwrap_or(' ');
        if "@#&.:".contains(character) && (next.is_alphabetic() || next == '/') {
            plain.push(ZERO_WIDTH_SPACE);
        }
    }
    plain.extend(text.chars().nth(MAX_CHARACTERS).map(|_| '…'));
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_neither_mentions_nor_links_and_the_fields_keep_them() {
        let text = "` <!channel> @here\n[a](http://evil.example) &lt;".to_owned();
        let problem = ProblemEntry { next: Some(text.clone()), text, ..ProblemEntry::default() };
        let message = of_problems("@all", vec![&problem]);
        let shown = message["text"].as_str().unwrap();
        for active in ["<", "@here", "@all", "://", "evil.example", "&lt;", "\n["] {
            assert!(!shown.contains(active), "{active} in {shown}");
        }
        assert_eq!(shown.matches('`').count(), 6, "{shown}");
        assert_eq!(message["problems"][0]["text"], problem.text);
    }

    #[test]
    fn a_burst_is_one_short_text() {
        let problem = ProblemEntry { text: "ä".repeat(5_000), ..ProblemEntry::default() };
        let message = of_problems("shop", vec![&problem; 100]);
        let shown = message["text"].as_str().unwrap();
        assert!(shown.chars().count() < 4_000 && shown.contains("94 more"), "{shown}");
        assert_eq!(message["problems"].as_array().unwrap().len(), 100);
    }
}
