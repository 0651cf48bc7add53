//! `tradewind password`: hashes a password for the list of users of the `basicAuth` filter.

use std::io::{BufRead, IsTerminal, Read, Write, stderr, stdin};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_platform::storage::text_file;

/// Prints `NAME:HASH`. Prompts for the password, or reads it from standard input.
pub(crate) fn run(name: &str) -> Result<(), CommandFailure> {
    if name.is_empty() || name.contains(':') || name.contains(char::is_control) {
        return Err(CommandFailure::usage(
            "invalid user name: it must not be empty or contain colons or control characters",
        ));
    }

    let password = read()
        .map_err(|error| CommandFailure::failed(format!("failed to read the password: {error}")))?;
    if password.is_empty() {
        return Err(CommandFailure::usage("the password is empty"));
    }

    let hash = bcrypt::non_truncating_hash(&password, COST).map_err(|_| {
        CommandFailure::usage("the password is too long: bcrypt supports at most 71 bytes")
            .next("choose a shorter password")
    })?;
    say!("{name}:{hash}");
    Ok(())
}

/// Reads one line from standard input, with echo turned off on a terminal.
fn read() -> std::io::Result<String> {
    let mut line = Vec::new();
    let mut input = stdin().lock().take(SMALL_FILE_BYTES as u64 + 1);
    if stdin().is_terminal() {
        eprint!("Password: ");
        stderr().flush()?;

        let before = tcgetattr(stdin())?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(stdin(), OptionalActions::Now, &hidden)?;

        let read = input.read_until(b'\n', &mut line);
        tcsetattr(stdin(), OptionalActions::Now, &before)?;
        eprintln!();
        read?;
    } else {
        input.read_until(b'\n', &mut line)?;
    }

    // The first line of a file may begin with a byte-order mark.
    let line = text_file::read_from(line.as_slice(), SMALL_FILE_BYTES)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// The bcrypt cost factor. At this cost, checking a password takes about 50 ms.
const COST: u32 = 10;
