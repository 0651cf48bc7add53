//! The token of `--join`: where it comes from, and what a node reads of it.
//!
//! Invariant: no message shows the token, nor a value of `--join` that may be a damaged one.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::protocol::group::GroupMembership;
use tradewind_platform::identity::grant::{Grant, PREFIX};
use tradewind_platform::identity::group_token::JoinToken;
use tradewind_platform::identity::name::Identity;
use tradewind_platform::telemetry::clock::Clock;

/// How much of a file is read: several times the longest token.
const MAX_FILE_BYTES: u64 = 64 << 10;
const NO_TOKEN: &str = "this is no join token, and no file with one: copy it as a whole";

/// Where the token is.
#[derive(Clone)]
pub enum TokenSource {
    /// In a file, which is read again each time, because an operator may replace it.
    File(PathBuf),
    /// In the flag itself, or in a pipe that was read once.
    Text(Arc<str>),
}

/// A join token whose signature matches the key that it names.
#[derive(Clone)]
pub(crate) struct SignedToken {
    pub(crate) text: String,
    pub(crate) content: JoinToken,
}

impl TokenSource {
    /// The source that a value of `--join` names: a token, a file, or `-` for standard input.
    pub fn of(given: &str) -> TokenSource {
        let once =
            |text: std::io::Result<String>| TokenSource::Text(text.unwrap_or_default().into());
        if given == "-" {
            return once(read_limited(std::io::stdin()));
        }
        match std::fs::metadata(given) {
            Ok(found) if found.is_file() || found.is_dir() => TokenSource::File(given.into()),
            Ok(_) => once(std::fs::File::open(given).and_then(read_limited)),
            Err(_) if given.contains(PREFIX) => TokenSource::Text(given.into()),
            // A secret store may write the file later.
            Err(_) => TokenSource::File(given.into()),
        }
    }

    /// What the source contains now, without a check.
    pub(crate) fn text(&self) -> Result<String, String> {
        let text = match self {
            TokenSource::Text(text) => text.to_string(),
            TokenSource::File(path) => match std::fs::File::open(path).and_then(read_limited) {
                Ok(text) => text,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    return Err(NO_TOKEN.to_owned());
                }
                Err(error) => return Err(format!("the file of --join cannot be read: {error}")),
            },
        };
        Ok(text.trim().to_owned())
    }

    /// The token that the source contains now.
    pub(crate) fn read(&self) -> Result<SignedToken, String> {
        let text = self.text()?;
        match JoinToken::parse(&text) {
            Some(content) => Ok(SignedToken { text, content }),
            None => Err(match Grant::parse(&text) {
                Some(grant) => {
                    format!("this is the token of {}, and no join token", grant.identity)
                }
                None => NO_TOKEN.to_owned(),
            }),
        }
    }
}

impl SignedToken {
    pub(crate) fn cluster(&self) -> ClusterId {
        match &self.content {
            JoinToken::Node(grant) => grant.identity.cluster,
            JoinToken::Group(token) => token.cluster,
        }
    }

    /// The cluster key that signed it.
    pub(crate) fn key(&self) -> PublicKey {
        match &self.content {
            JoinToken::Node(grant) => grant.key,
            JoinToken::Group(token) => token.group.token_key,
        }
    }

    /// The group, if it is the token of one.
    pub(crate) fn group(&self) -> Option<&GroupMembership> {
        match &self.content {
            JoinToken::Node(_) => None,
            JoinToken::Group(token) => Some(&token.group),
        }
    }

    /// Who a node is that joins with this public key. `issued` is that of the token.
    pub(crate) fn identity(&self, public_key: &[u8]) -> Identity {
        match &self.content {
            JoinToken::Node(grant) => grant.identity.clone(),
            JoinToken::Group(token) => token.identity(public_key, token.group.token_issued),
        }
    }

    /// Whether it is meant for this node: for its cluster and region, and for its group or its name.
    pub(crate) fn is_for(&self, node: &Identity) -> bool {
        let its = self.identity(&[]);
        let is_same_holder = match (self.group(), node.group()) {
            (Some(group), Some(own)) => group.name == own.name,
            (None, None) => its.name == node.name,
            _ => false,
        };
        is_same_holder && its.cluster == node.cluster && its.region == node.region
    }

    /// When it was made, by the clock of its orchestrator. Unlike `issued`, this can be compared
    /// between clusters.
    pub(crate) fn created(&self) -> WallTime {
        let valid = match &self.content {
            JoinToken::Node(grant) => grant.valid,
            JoinToken::Group(token) => token.group.token_valid,
        };
        WallTime(self.expires().0.saturating_sub(millis(valid)))
    }

    /// Whether it has expired by the clock of this machine.
    pub(crate) fn has_expired(&self) -> bool {
        self.expires() <= Clock::new().wall()
    }

    fn expires(&self) -> WallTime {
        match &self.content {
            JoinToken::Node(grant) => grant.expires,
            JoinToken::Group(token) => token.group.token_expires,
        }
    }
}

fn read_limited(source: impl Read) -> std::io::Result<String> {
    std::io::read_to_string(source.take(MAX_FILE_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_each_time_and_may_appear_later() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let source = TokenSource::of(path.to_str().unwrap());
        assert_eq!(source.text(), Err(NO_TOKEN.to_owned()));
        for text in ["first", "second"] {
            std::fs::write(&path, format!("{text}\n")).unwrap();
            assert_eq!(source.text().as_deref(), Ok(text));
        }
    }

    #[test]
    fn no_message_shows_a_damaged_token() {
        for given in ["tw1-secret", "\"tw1-secret\"", "w1-secret", &"secret".repeat(100)] {
            let why = TokenSource::of(given).read().err().unwrap();
            assert!(!why.contains("secret"), "{why}");
        }
    }
}
