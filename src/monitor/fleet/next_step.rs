//! The suggested next step for a problem.

use tradewind_model::text::suggested_command::{PROGRAM, SuggestedCommand};

/// Advice for an operator. Any command in the text is also kept separately, for scripts and for
/// copying.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextStep {
    pub(crate) text: String,
    pub(crate) command: Option<String>,
}

impl NextStep {
    /// A command that needs no explanation. If one of its values may contain a space or a quote, or
    /// begin with a dash, pass a `SuggestedCommand`.
    pub fn run(command: impl Into<String>) -> NextStep {
        let written = command.into();
        let command = match SuggestedCommand::read(&written) {
            Some((command, "")) => command,
            _ => SuggestedCommand::new(written.trim_start_matches(PROGRAM)),
        };
        NextStep { text: command.to_string(), command: Some(command.to_string()) }
    }

    /// Advice that ends with a command.
    pub fn advise(advice: &str, command: impl Into<String>) -> NextStep {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_command_are_both_quoted() {
        let region = SuggestedCommand::new("undrain").option("--region", "east coast");
        for (step, expected) in [
            (NextStep::run("tradewind certificate renew *.a"), "tradewind certificate renew '*.a'"),
            (NextStep::run(region), "tradewind undrain --region 'east coast'"),
        ] {
            assert_eq!(step.text, expected);
            assert_eq!(step.command.as_deref(), Some(expected));
        }
    }
}
