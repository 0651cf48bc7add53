//! The flags `--author`, `--message` and `--force` of commands that change rules.

use clap::Args;
use http::HeaderName;
use tradewind_control::messages::commit_note::note_headers;
use tradewind_model::ledger::commit_note::CommitNote;

/// For commands that write rules.
#[derive(Clone, Debug, Args)]
pub(crate) struct NoteArguments {
    /// The reason for the change, shown in `rule history`; only the first 1,024 bytes are kept
    #[arg(short, long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    message: String,
    /// The author of the change [default: your user name and host name, such as anna@laptop]
    #[arg(long, env = "TRADEWIND_AUTHOR", value_name = "NAME")]
    author: Option<String>,
}

/// For commands that may write protecting rules.
#[derive(Clone, Debug, Args)]
pub(crate) struct WriteArguments {
    /// Write rules and sites with authentication or other access restrictions even if a node is
    /// too old to enforce them
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    note: NoteArguments,
}

impl NoteArguments {
    pub(crate) fn note(&self) -> CommitNote {
        self.note_or("")
    }

    /// Builds the commit note, with `message` as the default for `--message`.
    pub(crate) fn note_or(&self, message: &str) -> CommitNote {
        let author = self.author.clone().filter(|author| !author.trim().is_empty());
        let message = if self.message.is_empty() { message } else { &self.message };
        CommitNote::new(&author.unwrap_or_else(default_author), message)
    }

    /// Encodes the commit note as HTTP headers, for a write at a node.
    pub(crate) fn headers(&self) -> Vec<(HeaderName, String)> {
        headers(&self.note())
    }
}

impl WriteArguments {
    pub(crate) fn note(&self) -> CommitNote {
        self.note_or("")
    }

    /// Builds the commit note, with `message` as the default for `--message`.
    pub(crate) fn note_or(&self, message: &str) -> CommitNote {
        self.note.note_or(message).forced(self.force)
    }

    /// Encodes the commit note as HTTP headers, for a write at a node.
    pub(crate) fn headers(&self) -> Vec<(HeaderName, String)> {
        headers(&self.note())
    }
}

pub(super) fn headers(note: &CommitNote) -> Vec<(HeaderName, String)> {
    let headers = note_headers(note).into_iter();
    headers.map(|(name, value)| (HeaderName::from_static(name), value)).collect()
}

/// Returns `user@host`. Under `sudo`, the user is the one who ran `sudo`.
pub(super) fn default_author() -> String {
    let names = ["SUDO_USER", "LOGNAME", "USER"].into_iter();
    let user = names.filter_map(|name| std::env::var(name).ok()).find(|name| !name.is_empty());
    let user = user.unwrap_or_else(|| {
        let id = rustix::process::getuid().as_raw().to_string();
        let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
        let mut accounts = accounts.lines().map(|line| line.split(':').collect::<Vec<_>>());
        let account = accounts.find(|fields| fields.get(2) == Some(&id.as_str()));
        account.map_or_else(|| format!("uid-{id}"), |fields| fields[0].to_string())
    });

    let machine = rustix::system::uname();
    let machine = machine.nodename().to_string_lossy();
    format!("{user}@{}", machine.split('.').next().unwrap_or_default())
}
