//! The suggested next step for a problem.

/// Advice for an operator. Any command in the text is also kept separately, for scripts and for
/// copying.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextStep {
    pub(crate) text: String,
    pub(crate) command: Option<String>,
}

impl NextStep {
    /// A command that needs no explanation.
    pub fn run(command: impl AsRef<str>) -> NextStep {
        let words: Vec<String> = command.as_ref().split_whitespace().map(quoted).collect();
        NextStep { text: command.as_ref().to_owned(), command: Some(words.join(" ")) }
    }

    /// Advice that ends with a command.
    pub fn advise(advice: &str, command: impl AsRef<str>) -> NextStep {
        NextStep::run(command).within(&format!("{advice}: "), "")
    }

    /// Adds text before and after the step's text.
    pub fn within(self, before: &str, after: &str) -> NextStep {
        NextStep { text: format!("{before}{}{after}", self.text), ..self }
    }
}

impl<T: Into<String>> From<T> for NextStep {
    fn from(text: T) -> NextStep {
        NextStep { text: text.into(), command: None }
    }
}

/// Quotes a word for a shell if necessary.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:=@,%+".contains(it));
    let inner = word.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    if is_plain || inner.is_some_and(|inner| !inner.contains('\'')) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
