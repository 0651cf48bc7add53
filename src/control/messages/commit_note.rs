//! Encodes the author and message of a commit, as request headers and as stored fields after a
//! record.
//!
//! The note travels in headers over both HTTP and gRPC. Values may be percent-encoded, as in
//! `grpc-message`.

use http::HeaderMap;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};
use prost::Message;
use tonic::metadata::{MetadataMap, MetadataValue};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Record;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;

use super::ledger_proto::{decode_record, encode_record};

pub fn note_from_headers(headers: &HeaderMap) -> CommitNote {
    let text = |name: &str| {
        let value = headers.get(name).map_or(&b""[..], |value| value.as_bytes());
        percent_decode(value).decode_utf8_lossy().into_owned()
    };
    CommitNote::new(&text(AUTHOR), &text(MESSAGE)).forced(text(FORCE) == "true")
}

/// Encodes a note as headers, leaving out empty values.
pub fn note_headers(note: &CommitNote) -> Vec<(&'static str, String)> {
    let force = if note.is_forced() { "true" } else { "" };
    let texts = [(AUTHOR, note.author()), (MESSAGE, note.message()), (FORCE, force)];
    let said = texts.into_iter().filter(|(_, text)| !text.is_empty());
    said.map(|(name, text)| (name, utf8_percent_encode(text, ENCODED).to_string())).collect()
}

/// Adds a note to a write over gRPC.
pub fn add_note(metadata: &mut MetadataMap, note: &CommitNote) {
    for (name, value) in note_headers(note) {
        // This cannot fail, because percent-encoding leaves only printable ASCII.
        if let Ok(value) = MetadataValue::try_from(value) {
            metadata.insert(name, value);
        }
    }
}

/// Marks a write that only restores or renames rules, so that it is accepted like rules that are
/// already stored.
pub fn mark_restoring(metadata: &mut MetadataMap) {
    metadata.insert(RESTORE, MetadataValue::from_static("true"));
}

/// Whether a write has the mark of `mark_restoring`.
pub fn is_restoring(metadata: &MetadataMap) -> bool {
    metadata.get(RESTORE).is_some_and(|value| value == "true")
}

/// Encodes a version of a rule together with its note, for the rule's history.
pub fn encode_noted(record: &Record, note: &CommitNote) -> Vec<u8> {
    let mut bytes = encode_record(record);
    let author = note.author().to_owned();
    let message = note.message().to_owned();
    bytes.extend(NoteFields { author, message, origin: note.origin().to_wire() }.encode_to_vec());
    bytes
}

/// Decodes a version of a rule and its note. The note is empty if the version was stored without one.
pub fn decode_noted(bytes: &[u8]) -> Result<(Record, CommitNote), WireError> {
    let record = decode_record(bytes)?;
    let fields = NoteFields::decode(bytes).map_err(|_| WireError::Undecodable("commit note"))?;
    let origin = Field::from_wire(&fields.origin, "origin")?;
    Ok((record, CommitNote::new(&fields.author, &fields.message).with_origin(origin)))
}

/// The fields of a note, which the store appends to an encoded record.
#[derive(Clone, PartialEq, Message)]
struct NoteFields {
    #[prost(string, tag = "101")]
    author: String,
    #[prost(string, tag = "102")]
    message: String,
    #[prost(message, tag = "103")]
    origin: Option<proto::LogOrigin>,
}

const AUTHOR: &str = "x-tradewind-author";
const MESSAGE: &str = "x-tradewind-message";
const FORCE: &str = "x-tradewind-force";
const RESTORE: &str = "x-tradewind-restore";
/// The ASCII characters to percent-encode: control characters, and `%` itself.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use tradewind_model::ledger::commit_note::EditOrigin;
    use tradewind_model::moment::WallTime;
    use tradewind_model::samples;

    use super::*;

    #[test]
    fn commit_note_round_trips_through_headers_and_protobuf() {
        let note = CommitNote::new("zoë@büro", "100 % new\n\n%41 stays; new pool in fra");
        let mut headers = HeaderMap::new();
        for (name, value) in note_headers(&note) {
            assert!(value.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{value}");
            headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        assert_eq!(note_from_headers(&headers), note);

        let note = note.with_origin(Some(EditOrigin { base: 47, written: WallTime(9) }));
        let record = samples::record("shop", 48, Some(b"x".to_vec()));
        assert_eq!(decode_noted(&encode_noted(&record, &note)), Ok((record.clone(), note)));

        // A record without a note is valid, and a reader of records skips the note.
        let bare = encode_record(&record);
        assert_eq!(decode_noted(&bare), Ok((record.clone(), CommitNote::default())));
        assert_eq!(bare, encode_noted(&record, &CommitNote::default()));
        assert_eq!(decode_record(&encode_noted(&record, &CommitNote::new("a", "b"))), Ok(record));
    }

    #[test]
    fn commit_note_headers_accept_unescaped_text() {
        let mut headers = HeaderMap::new();
        headers.insert(AUTHOR, HeaderValue::from_bytes("zoë".as_bytes()).unwrap());
        headers.insert(MESSAGE, HeaderValue::from_static("50 % of the traffic"));
        assert_eq!(note_from_headers(&headers), CommitNote::new("zoë", "50 % of the traffic"));
    }
}
