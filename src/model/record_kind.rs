//! The kinds of records in a ledger.
//!
//! A kind is neither stored nor signed. It follows from the id, and no other file tests for
//! prefixes.

/// What the ids of revocations begin with.
pub const REVOKED: &str = "tradewind.revoked.";
/// What the ids of the records of joined nodes begin with.
pub const JOINED: &str = "tradewind.joined.";
/// What the ids of records about certificates begin with; 32 hexadecimal digits follow.
pub const CERTIFICATE: &str = "tradewind.certificate.";
/// What the ids of the records of tokens begin with; 16 hexadecimal digits follow. They are among those
/// of certificates, because earlier releases take every other record with contents for a rule.
pub const TOKEN: &str = "tradewind.certificate.0000000000000000";
/// What the ids of the records of retired cluster keys begin with.
pub(super) const RETIRED_KEY: &str = "tradewind.revoked.key.";

/// What a record of the ledger stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    /// A rule. Only orchestrators write the other kinds.
    Rule,
    /// Revokes the credentials that a person, a program or a node got before it was written.
    Revocation,
    /// Revokes the credentials that a former cluster key signed.
    RetiredKey,
    /// Records when a node joined.
    Join,
    /// A certificate of the fleet, the state of its name, the ACME account, or the record of a token.
    Certificate,
}

impl RecordKind {
    /// The kind of the record with this id.
    pub fn of(id: &str) -> RecordKind {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_hash = |hash: &str| hash.len() == 32 && hash.bytes().all(is_digit);
        if id.starts_with(RETIRED_KEY) {
            RecordKind::RetiredKey
        } else if id.starts_with(REVOKED) {
            RecordKind::Revocation
        } else if id.starts_with(JOINED) {
            RecordKind::Join
        } else if id.strip_prefix(CERTIFICATE).is_some_and(is_hash) {
            RecordKind::Certificate
        } else {
            RecordKind::Rule
        }
    }
}
