//! Reads and creates token files, and reads password files.

use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use data_encoding::HEXLOWER;
use rand::Rng;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_platform::storage::text_file;

use super::failure::CommandFailure;
use super::output::say;

/// Reads the token, if a file is given.
pub fn read(path: Option<&Path>) -> Result<Option<String>, CommandFailure> {
    let Some(path) = path else { return Ok(None) };
    let token = read_quietly(path)?;
    warn_if_open(path, "the token file", "control the fleet");
    Ok(Some(token))
}

/// Reads a token without a warning about the permissions of its file.
pub(super) fn read_quietly(path: &Path) -> Result<String, CommandFailure> {
    let create = SuggestedCommand::new("token").option("--out", path.display());
    let next = format!("create a token file with `{create}`");
    let text = read_file("the token file", path).map_err(|failure| failure.next(next))?;

    let token = text.trim();
    if token.len() < MIN_TOKEN_LENGTH {
        let path = path.display();
        let cause = format!("the token in {path} is shorter than {MIN_TOKEN_LENGTH} characters");
        return Err(CommandFailure::configuration(cause));
    }
    if !token.chars().all(|char| matches!(char, ' '..='~' | '\t')) {
        let cause = format!("{} must contain only a token", path.display());
        return Err(CommandFailure::configuration(cause)
            .evidence("a token must be a single line of ASCII characters")
            .next(
                "remove the extra content, or create a new token with `tradewind token --out FILE`",
            ));
    }

    Ok(token.to_string())
}

/// Reads a password: the first line of a file.
pub fn read_password(path: &Path) -> Result<String, CommandFailure> {
    let text = read_file("the password file", path)?;
    let password = text.lines().next().unwrap_or_default();
    if password.is_empty() {
        let cause = format!("the first line of {} is empty", path.display());
        return Err(CommandFailure::configuration(cause)
            .next("put the password on the first line of the file"));
    }

    warn_if_open(path, "the password file", "log in to etcd");
    Ok(password.to_owned())
}

fn read_file(what: &str, path: &Path) -> Result<String, CommandFailure> {
    text_file::read(path, SMALL_FILE_BYTES).map_err(|error| {
        let cause = format!("failed to read {what} {}", path.display());
        CommandFailure::configuration(cause).evidence(error.to_string())
    })
}

fn warn_if_open(path: &Path, what: &str, power: &str) {
    let mode = std::fs::metadata(path).map_or(0, |file| file.permissions().mode());
    if mode & READABLE_BY_ALL != 0 {
        let path = path.display();
        eprintln!(
            "warning: {what} {path} is world-readable, so any user on this machine can {power}; to \
             fix this, run: chmod o= {path}"
        );
    }
}

/// `tradewind token --out FILE`: writes a new token, unless the file has one.
pub fn create(out: &Path) -> Result<(), CommandFailure> {
    if out.exists() {
        read(Some(out))?;
        say!("{} already contains a token; leaving it unchanged", out.display());
        return Ok(());
    }

    let mut bytes = [0u8; 32];
    rand::rng().fill_bytes(&mut bytes);
    let token = HEXLOWER.encode(&bytes);

    let failed = |error: std::io::Error| {
        CommandFailure::failed(format!("failed to write {}", out.display()))
            .evidence(error.to_string())
    };
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(out).map_err(failed)?;
    let written = writeln!(file, "{token}").and_then(|()| file.sync_all());
    // Remove an incomplete file, because the next attempt would take it for an existing token.
    written.inspect_err(|_| drop(std::fs::remove_file(out))).map_err(failed)?;

    say!("wrote a new token to {}", out.display());
    Ok(())
}

/// The mode bit that lets users other than the owner and the group read a file.
const READABLE_BY_ALL: u32 = 0o004;
pub const MIN_TOKEN_LENGTH: usize = 16;

#[cfg(test)]
mod tests {
    use tradewind_test_support::saved_forms;

    use super::*;

    #[test]
    fn reads_token_file_with_bom_crlf_or_utf16() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let token = "0123456789abcdef0123456789abcdef";
        for bytes in saved_forms(&format!("{token}\n")) {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(read(Some(&path)).unwrap().as_deref(), Some(token));
        }

        std::fs::write(&path, format!("{token}\n{token}\n")).unwrap();
        let failure = read(Some(&path)).unwrap_err().to_string();
        assert!(failure.contains("only a token"), "{failure}");
    }
}
