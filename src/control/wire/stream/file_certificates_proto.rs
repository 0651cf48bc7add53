//! The names in the certificate files of a node, as a part of its traffic summary.

use prost::Message;
use tradewind_model::moment::WallTime;
use tradewind_model::reports::expiry::{FileCertificate, FileCertificates};
use tradewind_proto::v1 as proto;

/// What the names may take of a summary: about eight of them.
const MAX_BYTES: usize = 256;
/// The tag and the length of the message in a summary, and its field `partial`.
const OVERHEAD_BYTES: usize = 6;

/// As many names as fit. Subtracts their size from the bytes that are `left` in the summary.
pub(super) fn message(
    files: &FileCertificates,
    left: &mut usize,
) -> Option<proto::FileCertificates> {
    let room = left.checked_sub(OVERHEAD_BYTES)?.min(MAX_BYTES);
    let mut message = proto::FileCertificates::default();
    for file in &files.names {
        let (name, expires_ms) = (file.name.clone(), file.ends.0);
        message.names.push(proto::FileCertificate { name, expires_ms, ending: file.is_ending });
        if message.encoded_len() > room {
            message.names.pop();
            break;
        }
    }
    *left -= message.encoded_len() + OVERHEAD_BYTES;
    message.partial = files.is_partial || message.names.len() < files.names.len();
    Some(message)
}

/// The names from their message, whose size the summary limits.
pub(super) fn read(message: &proto::FileCertificates) -> FileCertificates {
    let names = message.names.iter().map(|file| FileCertificate {
        name: file.name.clone(),
        ends: WallTime(file.expires_ms),
        is_ending: file.ending,
    });
    FileCertificates { names: names.collect(), is_partial: message.partial }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_do_not_fit_are_left_out_and_the_receiver_knows_it() {
        let files = |count: usize| {
            let file = |number| FileCertificate {
                name: format!("host{number}.example.com"),
                ends: WallTime(1_800_000_000_000),
                is_ending: number == 0,
            };
            FileCertificates { names: (0..count).map(file).collect(), is_partial: false }
        };
        assert_eq!(read(&message(&files(9), &mut 2_000).unwrap()), files(9));
        let received = read(&message(&files(10), &mut 2_000).unwrap());
        assert_eq!(received, FileCertificates { is_partial: true, ..files(9) });
        for room in 0..300 {
            let mut left = room;
            let file_certificates = message(&files(50), &mut left);
            let summary = proto::TrafficSummary { file_certificates, ..Default::default() };
            assert!(summary.encoded_len() <= room - left, "with {room} bytes");
        }
    }
}
