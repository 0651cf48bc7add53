//! Cuts a list of a traffic summary to the room that it has.

use prost::Message;

/// The tag and the length of an entry.
pub(super) const ENTRY_BYTES: usize = 3;

/// The leading entries that fit into `room` bytes, and at least the first one.
pub(super) fn fitting<M: Message>(entries: impl Iterator<Item = M>, room: usize) -> Vec<M> {
    let (mut fitting, mut used) = (Vec::new(), 0);
    for entry in entries {
        used += entry.encoded_len() + ENTRY_BYTES;
        if used > room && !fitting.is_empty() {
            break;
        }
        fitting.push(entry);
    }
    fitting
}
