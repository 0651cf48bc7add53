//! The JSON that `--notify` posts: fields for programs, or the body that a chat service shows.

use serde_json::{Value, json};
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::messages::paging::Resolution;
use tradewind_model::text::invisible::is_invisible;
use tradewind_model::words;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_platform::http_client::service_url::ServiceUrl;

/// The maximum length of a message in UTF-16 units. Discord refuses more than 2,000, and Slack
/// splits a text at 4,000.
const MAX_TEXT_UNITS: usize = 1_900;
const MAX_SHOWN: usize = 6;
const MAX_CHARACTERS: usize = 300;
/// Breaks up links, which Slack would otherwise detect even inside backticks.
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// The Discord flag that turns off link previews.
const SUPPRESS_EMBEDS: u32 = 1 << 2;

words! {
    /// The body that a receiver expects.
    pub enum MessageFormat {
        /// The fields of the problems, and a `text` for Slack and Mattermost.
        Json = "json",
        Discord = "discord",
        /// An Adaptive Card, for a workflow of Microsoft Teams.
        Teams = "teams",
        /// Only the text, because Google Chat refuses a body with unknown fields.
        GoogleChat = "google-chat",
    }
}

impl MessageFormat {
    pub(super) fn of_url(url: &ServiceUrl) -> MessageFormat {
        let host = url.origin.trim_end_matches(":443").rsplit('/').next().unwrap_or_default();
        let is_at = |domains: &[&str]| {
            domains.iter().any(|it| host == *it || host.ends_with(&format!(".{it}")))
        };

        // Leave out Discord URLs with `/slack`, which expect Slack's format.
        if is_at(&["discord.com", "discordapp.com"]) && !url.path.path().contains("/slack") {
            MessageFormat::Discord
        } else if is_at(&["logic.azure.com", "api.powerplatform.com", "webhook.office.com"]) {
            MessageFormat::Teams
        } else if is_at(&["chat.googleapis.com"]) {
            MessageFormat::GoogleChat
        } else {
            MessageFormat::Json
        }
    }

    /// Builds the request body for `text`. The JSON and Teams formats also include `fields`, for
    /// programs and workflows.
    fn body(self, text: &str, mut fields: Value) -> Value {
        fields["text"] = text.into();
        match self {
            MessageFormat::Json => fields,
            MessageFormat::Discord => {
                json!({ "content": text, "allowed_mentions": { "parse": [] }, "flags": SUPPRESS_EMBEDS })
            }
            MessageFormat::GoogleChat => json!({ "text": text }),
            MessageFormat::Teams => {
                // Remove the backticks, because Teams does not interpret Markdown in a `TextRun`.
                let block = |line: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line.replace('`', "") }] });
                let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": Value::from_iter(text.lines().map(block)) });
                fields["type"] = "message".into();
                fields["attachments"] = json!([{ "contentType": "application/vnd.microsoft.card.adaptive", "content": card }]);
                fields
            }
        }
    }
}

/// The message about errors that have begun or ended.
pub(super) fn of_problems(
    format: MessageFormat,
    cluster: &str,
    mut problems: Vec<&ProblemEntry>,
) -> Value {
    problems.sort_by(|one, other| {
        (one.ended, !one.is_urgent())
            .cmp(&(other.ended, !other.is_urgent()))
            .then(other.affected.total_cmp(&one.affected))
    });

    let mut lines: Vec<String> =
        problems.iter().take(MAX_SHOWN).map(|it| line(cluster, it)).collect();
    while lines.len() > 1 && lines.concat().encode_utf16().count() > MAX_TEXT_UNITS {
        lines.pop();
    }
    if problems.len() > lines.len() {
        lines.push(format!("{} more: `tradewind check --since 1h`", problems.len() - lines.len()));
    }

    let fields = problems.iter().map(|problem| {
        let mut fields = problem.with_nulls();
        fields["status"] = if problem.ended.is_some() { "resolved" } else { "firing" }.into();
        fields
    });
    format.body(
        &lines.join("\n"),
        json!({ "cluster": cluster, "problems": Value::from_iter(fields) }),
    )
}

/// The message of `tradewind notify test`.
pub(super) fn test(format: MessageFormat, cluster: &str) -> Value {
    let text = format!("Test: errors in `{}` will be posted here.", escaped(cluster));
    format.body(&text, json!({ "cluster": cluster, "problems": [], "test": true }))
}

fn line(cluster: &str, problem: &ProblemEntry) -> String {
    let cluster = escaped(cluster);
    let text = escaped(&problem.text);
    if problem.ended.is_some() {
        let how = match problem.resolution.as_deref().and_then(Resolution::parse) {
            Some(Resolution::NoTraffic) => ", but only because traffic has stopped",
            Some(Resolution::NoFailures) => {
                " (the affected requests are succeeding again or have stopped)"
            }
            Some(Resolution::NoError) => " (no longer classified as an error)",
            Some(Resolution::Recovered) | None => "",
        };
        return format!("Resolved in `{cluster}`{how}: `{text}`");
    }

    let again = if problem.recurrences > 0 { " again" } else { "" };
    let urgency = if problem.is_urgent() { "" } else { " (not urgent)" };
    let next = problem.next.as_deref().filter(|next| !next.is_empty()).unwrap_or("tradewind check");

    // Add a hint if escaping has altered the command. With the inserted invisible characters, it
    // would fail when pasted.
    let is_spoilt = problem.command.as_ref().is_some_and(|it| !escaped(next).contains(it));
    let hint = if is_spoilt { " (copy the command from `tradewind check`)" } else { "" };
    let kind = if problem.severity == Severity::Warning { "Warning" } else { "Error" };
    format!("{kind} in `{cluster}`{again}{urgency}: `{text}`\nNext: `{}`{hint}", escaped(next))
}

/// Shortens a text, and neutralises markup, mentions and links for display between backticks. Angle
/// brackets become look-alikes, because Mattermost would show Slack's `&lt;` literally.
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
        if "@#&.:".contains(character) && (next.is_alphanumeric() || "/_#".contains(next)) {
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
    fn notification_text_escapes_mentions_and_links() {
        let text = "` <!channel> @here\n[a](http://evil.example) &lt;".to_owned();
        let problem = ProblemEntry { next: Some(text.clone()), text, ..ProblemEntry::default() };
        let message = of_problems(MessageFormat::Json, "@all", vec![&problem]);
        let shown = message["text"].as_str().unwrap();
        for active in ["<", "@here", "@all", "://", "evil.example", "&lt;", "\n["] {
            assert!(!shown.contains(active), "{active} in {shown}");
        }
        assert_eq!(shown.matches('`').count(), 6, "{shown}");
        assert_eq!(message["problems"][0]["text"], problem.text);
    }

    #[test]
    fn webhook_payload_format_matches_chat_service() {
        let next = Some("check the service at http://10.0.0.7".to_owned());
        let problem = ProblemEntry { next, ..ProblemEntry::default() };
        for (url, pointer, keys) in [
            ("https://notdiscord.com/hooks/a", "/text", 3),
            ("https://discord.com/api/webhooks/1/a/slack", "/text", 3),
            ("https://discord.com/api/webhooks/1/a", "/content", 3),
            ("https://chat.googleapis.com/v1/spaces/a/messages?key=b", "/text", 1),
            (
                "https://prod-1.uksouth.logic.azure.com:443/workflows/a",
                "/attachments/0/content/body/1/inlines/0/text",
                5,
            ),
        ] {
            let format = MessageFormat::of_url(&ServiceUrl::parse(url, "").unwrap());
            let body = of_problems(format, "shop", vec![&problem]);
            let shown = body.pointer(pointer).and_then(Value::as_str).expect(url);
            assert!(shown.contains("check the service at") && !shown.contains("10.0"), "{shown}");
            assert_eq!(body.as_object().unwrap().len(), keys, "{body}");
        }
    }

    #[test]
    fn burst_of_problems_becomes_one_short_message() {
        let problem = ProblemEntry { text: "ä".repeat(5_000), ..ProblemEntry::default() };
        let message = of_problems(MessageFormat::Json, "shop", vec![&problem; 100]);
        let shown = message["text"].as_str().unwrap();
        assert!(shown.chars().count() < 2_000 && shown.contains("95 more"), "{shown}");
        assert_eq!(message["problems"].as_array().unwrap().len(), 100);
    }
}
