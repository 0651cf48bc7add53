//! The token that a client sends with each request. A long-running command reloads it from its
//! file.
//!
//! Invariant: a token is only replaced by one of the same kind (personal or shared) and the same
//! cluster. The first token has decided whether the connection uses TLS, and which cluster it
//! trusts.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tradewind_identity::grant::{Grant, PREFIX};
use tradewind_model::lock::Locked;

use super::failure::CommandFailure;
use super::token;

/// An optional token, which all clones share.
#[derive(Clone)]
pub(super) struct Bearer(Arc<Mutex<State>>);

struct State {
    token: Option<String>,
    file: Option<PathBuf>,
    /// Whether a warning about the unusable file has already been logged.
    has_warned: bool,
}

impl Bearer {
    pub(super) fn new(token: Option<&str>) -> Bearer {
        let state = State { token: token.map(str::to_owned), file: None, has_warned: false };
        Bearer(Arc::new(Mutex::new(state)))
    }

    /// Reloads the token from `file` before each request. A pipe is ignored, because it can be read
    /// only once.
    pub(super) fn follow(&self, file: &Path) {
        self.0.locked().file = file.is_file().then(|| file.to_owned());
    }

    /// Returns the token for the next request. If the file is unusable, the previous token stays in
    /// use.
    pub(super) fn current(&self) -> Option<String> {
        let mut state = self.0.locked();
        if let (Some(file), Some(last)) = (&state.file, &state.token) {
            match read_successor(file, last) {
                Ok(token) => {
                    state.token = Some(token);
                    state.has_warned = false;
                }
                Err(_) if state.has_warned => {}
                Err(failure) => {
                    tracing::warn!(
                        why = failure.summary(),
                        "failed to reload the token file; keeping the previous token"
                    );
                    state.has_warned = true;
                }
            }
        }

        state.token.clone()
    }
}

fn read_successor(file: &Path, last: &str) -> Result<String, CommandFailure> {
    let token = token::read_quietly(file)?;
    if token == last {
        return Ok(token);
    }

    let cluster = |token: &str| Grant::parse(token).map(|grant| grant.identity.cluster);
    if token.starts_with(PREFIX) != last.starts_with(PREFIX) || cluster(&token) != cluster(last) {
        return Err(CommandFailure::configuration(format!(
            "the token in {} is corrupt or belongs to a different fleet; switching fleets requires \
             a restart",
            file.display()
        )));
    }

    tracing::info!("loaded a new token from the token file");
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_reload_keeps_last_valid_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bearer = Bearer::new(Some("the first shared token"));
        bearer.clone().follow(file.path());
        for content in ["the second shared token\n", "", "tw1-never-sent-in-clear-text"] {
            std::fs::write(file.path(), content).unwrap();
            assert_eq!(bearer.current().unwrap(), "the second shared token");
        }
        file.close().unwrap();
        assert_eq!(bearer.current().unwrap(), "the second shared token");
    }
}
