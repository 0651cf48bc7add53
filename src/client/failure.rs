//! A command that failed: cause, evidence, next step and exit code.

use std::fmt;
use std::process::ExitCode;

use super::escape::{one_line, printable};

/// Why a command failed. Control characters are escaped when it is printed.
#[derive(Debug)]
pub struct CommandFailure {
    kind: ExitKind,
    cause: String,
    evidence: Option<String>,
    next: Option<String>,
    is_denied: bool,
}

/// The exit codes scripts rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExitKind {
    Failed = 1,
    Usage = 2,
    NotMet = 3,
    Configuration = 78,
}

impl CommandFailure {
    /// The command could not do its work: exit code 1.
    pub fn failed(cause: impl Into<String>) -> CommandFailure {
        let cause = cause.into();
        CommandFailure {
            kind: ExitKind::Failed,
            cause,
            evidence: None,
            next: None,
            is_denied: false,
        }
    }

    /// The token does not allow the request: exit code 1.
    pub fn denied(cause: impl Into<String>) -> CommandFailure {
        CommandFailure { is_denied: true, ..CommandFailure::failed(cause) }
    }

    /// The command line is not valid: exit code 2.
    pub fn usage(cause: impl Into<String>) -> CommandFailure {
        CommandFailure { kind: ExitKind::Usage, ..CommandFailure::failed(cause) }
    }

    /// The condition that the command checks does not hold: exit code 3.
    pub fn not_met(cause: impl Into<String>) -> CommandFailure {
        CommandFailure { kind: ExitKind::NotMet, ..CommandFailure::failed(cause) }
    }

    /// Settings or rules that are not valid: exit code 78.
    pub fn configuration(cause: impl Into<String>) -> CommandFailure {
        CommandFailure { kind: ExitKind::Configuration, ..CommandFailure::failed(cause) }
    }

    /// Adds output, error texts or lines of a file that show the cause.
    pub fn evidence(self, evidence: impl Into<String>) -> CommandFailure {
        CommandFailure { evidence: Some(evidence.into()), ..self }
    }

    /// Sets the advice on what the user can do next.
    pub fn next(self, next: impl Into<String>) -> CommandFailure {
        CommandFailure { next: Some(next.into()), ..self }
    }

    /// Sets the advice on what to do next, unless the failure already has some.
    pub fn or_next(self, next: &str) -> CommandFailure {
        CommandFailure { next: self.next.or_else(|| Some(next.to_owned())), ..self }
    }

    /// Whether the command line is invalid, so that trying another server would not help.
    pub fn is_usage(&self) -> bool {
        self.kind == ExitKind::Usage
    }

    /// Whether settings or rules were refused as not valid.
    pub fn is_configuration(&self) -> bool {
        self.kind == ExitKind::Configuration
    }

    /// Whether the token does not allow the request.
    pub fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// A short reason for a list of failed attempts: the evidence, or else the cause.
    pub fn reason(&self) -> &str {
        self.evidence.as_deref().unwrap_or(&self.cause)
    }

    /// The cause and its evidence on one line, for the log of a process that keeps running.
    pub fn summary(&self) -> String {
        match &self.evidence {
            Some(evidence) => one_line(&format!("{}: {evidence}", self.cause)).to_string(),
            None => one_line(&self.cause).to_string(),
        }
    }

    /// What the user can do next, if that is known.
    pub fn next_step(&self) -> Option<&str> {
        self.next.as_deref()
    }

    pub fn code(&self) -> ExitCode {
        ExitCode::from(self.kind as u8)
    }
}

impl fmt::Display for CommandFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", printable(&self.cause))?;
        if let Some(evidence) = &self.evidence {
            write!(f, "\n{}", printable(evidence))?;
        }
        if let Some(next) = &self.next {
            write!(f, "\nnext: {}", one_line(next))?;
        }
        Ok(())
    }
}

impl std::error::Error for CommandFailure {}
