//! Asks for confirmation on the terminal before something is deleted.

use std::io::{IsTerminal, Write, stderr, stdin};

use super::failure::CommandFailure;

/// Asks for confirmation. Without a terminal, fails with the advice to confirm with `flag`.
pub fn confirm(question: &str, flag: &str) -> Result<(), CommandFailure> {
    if !can_ask() {
        let cause = format!(
            "{question} Cannot ask for confirmation without a terminal; nothing was changed"
        );
        return Err(CommandFailure::usage(cause).next(format!("run the command again with {flag}")));
    }
    ask(question)
}

/// Whether there is a terminal on which a person can answer.
pub fn can_ask() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// Asks on the terminal, and fails unless the user confirms.
pub fn ask(question: &str) -> Result<(), CommandFailure> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    let read = stderr().flush().and_then(|()| stdin().read_line(&mut answer));
    match (read, answer.trim().to_ascii_lowercase().as_str()) {
        (Ok(_), "y" | "yes") => Ok(()),
        _ => Err(CommandFailure::failed("aborted; nothing was changed")),
    }
}
