//! The `tradewind` commands that advice suggests, as text for a POSIX shell.
//!
//! Invariant: the shell passes on each word unchanged, and `read` returns the same words, also from
//! within a sentence.

use std::fmt;

/// How every command begins.
pub const PROGRAM: &str = "tradewind ";
/// The characters that end a command in a sentence, if a space or the end of the text follows.
const PUNCTUATION: [char; 3] = ['.', ',', ':'];
/// The characters that always end a command, unless they are quoted.
const DELIMITERS: &str = "`;()|<>\"\n";

/// A command line that a user can copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuggestedCommand {
    /// The unquoted words after the program's name.
    words: Vec<String>,
}

impl SuggestedCommand {
    /// Begins a command with fixed words, such as `rule delete`.
    pub fn new(words: &str) -> SuggestedCommand {
        SuggestedCommand::of_words(words.split_whitespace())
    }

    /// Builds a command from separate words, as a shell has passed them.
    pub fn of_words(words: impl IntoIterator<Item: Into<String>>) -> SuggestedCommand {
        SuggestedCommand { words: words.into_iter().map(Into::into).collect() }
    }

    /// Adds a flag without a value.
    pub fn flag(mut self, flag: &str) -> SuggestedCommand {
        self.words.insert(self.end_of_flags(), flag.to_owned());
        self
    }

    /// Adds a flag with its value, which may begin with a dash.
    pub fn option(self, flag: &str, value: impl fmt::Display) -> SuggestedCommand {
        let value = value.to_string();
        if looks_like_flag(&value) {
            return self.flag(&format!("{flag}={value}"));
        }
        self.flag(flag).flag(&value)
    }

    /// Adds a positional argument, which may begin with a dash.
    pub fn operand(mut self, value: impl fmt::Display) -> SuggestedCommand {
        let value = value.to_string();
        if looks_like_flag(&value) && self.end_of_flags() == self.words.len() {
            self.words.push("--".to_owned());
        }
        self.words.push(value);
        self
    }

    /// The unquoted words after the program's name.
    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// The values of a flag, whether they follow a space or `=`.
    pub fn values(&self, flag: &str) -> Vec<&str> {
        let words = &self.words[..self.end_of_flags()];
        let values = words.iter().enumerate().filter_map(|(position, word)| {
            match word.strip_prefix(flag)? {
                "" => words.get(position + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            }
        });
        values.collect()
    }

    /// Reads the command at the start of `text`, and returns it with the text that follows. The
    /// command ends at punctuation, a backtick or an operator of the shell.
    pub fn read(text: &str) -> Option<(SuggestedCommand, &str)> {
        SuggestedCommand::read_until(text, &PUNCTUATION)
    }

    /// Reads a command like `read`, but after an opening backtick, where punctuation is part of a word.
    pub fn read_code_span(text: &str) -> Option<(SuggestedCommand, &str)> {
        SuggestedCommand::read_until(text, &[])
    }

    fn read_until<'t>(text: &'t str, punctuation: &[char]) -> Option<(SuggestedCommand, &'t str)> {
        let (first, mut rest) = read_word(text.strip_prefix(PROGRAM)?, punctuation)?;
        let mut words = vec![first];
        while let Some(next) = rest.strip_prefix(' ')
            && let Some((word, after)) = read_word(next, punctuation)
        {
            words.push(word);
            rest = after;
        }
        Some((SuggestedCommand { words }, rest))
    }

    fn end_of_flags(&self) -> usize {
        self.words.iter().position(|word| word == "--").unwrap_or(self.words.len())
    }
}

impl fmt::Display for SuggestedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<String> = self.words.iter().map(|word| quoted(word)).collect();
        write!(f, "{PROGRAM}{}", words.join(" "))
    }
}

impl From<SuggestedCommand> for String {
    fn from(command: SuggestedCommand) -> String {
        command.to_string()
    }
}

/// Quotes a word for a shell if necessary.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:=@,%+".contains(it));
    // zsh expands a leading `=`, and final punctuation would look like part of the sentence.
    if is_plain && !word.is_empty() && !word.starts_with('=') && !word.ends_with(PUNCTUATION) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// A single dash is not a flag, but stands for standard input.
fn looks_like_flag(word: &str) -> bool {
    word.starts_with('-') && word != "-"
}

/// Reads and unquotes the word at the start of `text`, and returns it with the text that follows.
fn read_word<'t>(text: &'t str, punctuation: &[char]) -> Option<(String, &'t str)> {
    let is_boundary = |it: char| it == ' ' || DELIMITERS.contains(it);
    let mut word = String::new();
    let mut rest = text;

    while let Some(next) = rest.chars().next() {
        let after = &rest[next.len_utf8()..];
        let is_punctuation =
            punctuation.contains(&next) && after.chars().next().is_none_or(is_boundary);
        if is_boundary(next) || is_punctuation {
            break;
        }

        if let Some(after) = rest.strip_prefix(r"\'") {
            word.push('\'');
            rest = after;
        } else if next == '\''
            && let Some((inner, after)) = after.split_once('\'')
        {
            word.push_str(inner);
            rest = after;
        } else {
            word.push(next);
            rest = after;
        }
    }

    (rest.len() < text.len()).then_some((word, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_with_leading_dash_stay_values() {
        let command = SuggestedCommand::new("forget").operand("-n1").option("--token-file", "-a b");

        assert_eq!(command.to_string(), "tradewind forget '--token-file=-a b' -- -n1");
        assert_eq!(command.values("--token-file"), ["-a b"]);
        assert!(command.values("--token").is_empty());
    }

    proptest! {
        #[test]
        fn command_is_read_back_from_sentence(
            words in prop::collection::vec(r#"[a.,:;'"`$*=\\ (é-]{0,5}"#, 1..4),
            after in prop::sample::select(vec!["", ".", "` again", "; or", ", or", " (later)", " > x"]),
        ) {
            let command = SuggestedCommand::of_words(words);

            let sentence = format!("{command}{after}");

            prop_assert_eq!(SuggestedCommand::read(&sentence), Some((command, after)));
        }
    }
}
