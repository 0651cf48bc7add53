//! Reads and inspects the token of `--join`.
//!
//! Invariant: no message shows the token, or a value of `--join` that may be a corrupt token.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tradewind_identity::grant::{Grant, PREFIX};
use tradewind_identity::group_token::JoinToken;
use tradewind_identity::name::Identity;
use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::protocol::group::GroupMembership;
use tradewind_platform::storage::text_file;
use tradewind_telemetry::clock::Clock;

const NO_TOKEN: &str =
    "not a valid join token or token file; check that the token was copied in full";

/// Where the join token is read from.
#[derive(Clone)]
pub enum JoinTokenSource {
    /// A file. It is read again on each use, because an operator may replace it.
    File(PathBuf),
    /// The value of the flag itself, or the content of a pipe that was read once.
    Text(Arc<str>),
    /// A pipe that could not be read, with the reason.
    Unreadable(Arc<str>),
}

/// A join token whose signature matches the key that it names.
#[derive(Clone)]
pub(crate) struct SignedToken {
    pub(crate) text: String,
    pub(crate) content: JoinToken,
}

impl JoinTokenSource {
    /// Interprets a value of `--join`: a token, a file, or `-` for standard input.
    pub fn of(given: &str) -> JoinTokenSource {
        let once = |read: std::io::Result<String>| match read {
            Ok(text) => JoinTokenSource::Text(text.into()),
            Err(error) => JoinTokenSource::Unreadable(error.to_string().into()),
        };
        if given == "-" {
            return once(text_file::read_from(std::io::stdin(), SMALL_FILE_BYTES));
        }

        match std::fs::metadata(given) {
            Ok(found) if found.is_file() || found.is_dir() => JoinTokenSource::File(given.into()),
            Ok(_) => once(text_file::read(Path::new(given), SMALL_FILE_BYTES)),
            Err(_) if given.contains(PREFIX) => JoinTokenSource::Text(given.into()),
            // Treat a missing path as a file, because a secret store may write it later.
            Err(_) => JoinTokenSource::File(given.into()),
        }
    }

    /// Returns the current content of the source, without validating it.
    pub(crate) fn text(&self) -> Result<String, String> {
        let text = match self {
            JoinTokenSource::Text(text) => text.to_string(),
            JoinTokenSource::Unreadable(why) => {
                return Err(format!("failed to read the --join token: {why}"));
            }
            JoinTokenSource::File(path) => match text_file::read(path, SMALL_FILE_BYTES) {
                Ok(text) => text,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    return Err(NO_TOKEN.to_owned());
                }
                Err(error) => return Err(format!("failed to read the --join token file: {error}")),
            },
        };
        Ok(text.trim().to_owned())
    }

    pub(crate) fn read(&self) -> Result<SignedToken, String> {
        let text = self.text()?;
        match JoinToken::parse(&text) {
            Some(content) => Ok(SignedToken { text, content }),
            None => Err(match Grant::parse(&text) {
                Some(grant) => {
                    format!("expected a join token, but found the token of {}", grant.identity)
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

    /// The cluster key that signed the token.
    pub(crate) fn key(&self) -> PublicKey {
        match &self.content {
            JoinToken::Node(grant) => grant.key,
            JoinToken::Group(token) => token.group.token_key,
        }
    }

    /// The node group, if this is a group's token.
    pub(crate) fn group(&self) -> Option<&GroupMembership> {
        match &self.content {
            JoinToken::Node(_) => None,
            JoinToken::Group(token) => Some(&token.group),
        }
    }

    /// Returns the identity of a node that joins with this token and `public_key`. The identity
    /// takes its `issued` time from the token.
    pub(crate) fn identity(&self, public_key: &[u8]) -> Identity {
        match &self.content {
            JoinToken::Node(grant) => grant.identity.clone(),
            JoinToken::Group(token) => token.identity(public_key, token.group.token_issued),
        }
    }

    /// Whether the token is meant for `node`. The cluster, the region, and the group or name must
    /// match.
    pub(crate) fn is_for(&self, node: &Identity) -> bool {
        let its = self.identity(&[]);
        let is_same_holder = match (self.group(), node.group()) {
            (Some(group), Some(own)) => group.name == own.name,
            (None, None) => its.name == node.name,
            _ => false,
        };
        is_same_holder && its.cluster == node.cluster && its.region == node.region
    }

    /// When the token was created, by the orchestrator's clock. Unlike `issued`, this time can be
    /// compared between clusters.
    pub(crate) fn created(&self) -> WallTime {
        let valid = match &self.content {
            JoinToken::Node(grant) => grant.valid,
            JoinToken::Group(token) => token.group.token_valid,
        };
        WallTime(self.expires().0.saturating_sub(millis(valid)))
    }

    /// Whether the token has expired by the clock of this machine.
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

#[cfg(test)]
mod tests {
    use tradewind_test_support::saved_forms;

    use super::*;

    #[test]
    fn join_token_file_is_reread_on_each_use() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let source = JoinTokenSource::of(path.to_str().unwrap());
        assert_eq!(source.text(), Err(NO_TOKEN.to_owned()));
        for text in ["first", "second"] {
            std::fs::write(&path, format!("{text}\n")).unwrap();
            assert_eq!(source.text().as_deref(), Ok(text));
        }
    }

    #[test]
    fn join_token_file_is_independent_of_encoding_and_line_endings() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = JoinTokenSource::File(file.path().to_owned());
        for bytes in saved_forms("token\n") {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(source.text().as_deref(), Ok("token"));
        }
    }

    #[test]
    fn endless_join_token_is_refused_with_limit() {
        let why = JoinTokenSource::of("/dev/zero").text().unwrap_err();

        assert!(why.contains("must not exceed 16 MiB"), "{why}");
    }

    #[test]
    fn error_messages_do_not_leak_invalid_token() {
        for given in ["tw1-secret", "\"tw1-secret\"", "w1-secret", &"secret".repeat(100)] {
            let why = JoinTokenSource::of(given).read().err().unwrap();
            assert!(!why.contains("secret"), "{why}");
        }
    }
}
