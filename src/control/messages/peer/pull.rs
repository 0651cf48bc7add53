//! The body of the response with which a node pulls rules from a neighbour. It consists of
//! length-delimited messages, which are decoded as they arrive.
//!
//! The decoder reassembles deltas, so callers never see their parts. Invariant: it holds at most
//! one frame, the bytes fed since the last `next`, and one unfinished delta. It returns no more
//! frames of each kind than a valid response has, and no frames after an error.

use bytes::{Buf, BytesMut};
use prost::Message;
use tradewind_model::ledger::head::Beacon;
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::limits;
use tradewind_model::protocol::exchange::PullFrame;
use tradewind_proto::error::WireError;
use tradewind_proto::v1::pull_frame::Kind;
use tradewind_proto::{field, v1 as proto};

use crate::messages::delta_parts::{DeltaAssembly, delta_to_parts};

/// Appends a frame; a delta becomes as many messages as it needs.
pub fn encode_pull_frame(frame: &PullFrame, out: &mut BytesMut) {
    for chunk in pull_frame_chunks(frame) {
        out.unsplit(chunk);
    }
}

/// Encodes a frame message by message, for streamed bodies. Each message has at most about
/// `limits::FRAME_BYTES`.
pub fn pull_frame_chunks(frame: &PullFrame) -> impl Iterator<Item = BytesMut> + '_ {
    let single = match frame {
        PullFrame::Delta(_) => None,
        PullFrame::Link(link) => Some(Kind::Link(link.into())),
        PullFrame::Beacon(beacon) => Some(Kind::Beacon(beacon.into())),
        PullFrame::Override(offered) => Some(Kind::Override(offered.into())),
        PullFrame::Current => Some(Kind::Current(proto::Current {})),
    };
    let parts = match frame {
        PullFrame::Delta(delta) => Some(delta_to_parts(delta).map(Kind::Part)),
        _ => None,
    };

    single.into_iter().chain(parts.into_iter().flatten()).map(|kind| {
        let message = proto::PullFrame { kind: Some(kind) };
        let mut chunk = BytesMut::with_capacity(message.encoded_len() + 4);
        message
            .encode_length_delimited(&mut chunk)
            .expect("a BytesMut grows, so there is always room");
        chunk
    })
}

/// Decodes the body of a pull response from chunks of any size.
#[derive(Debug, Default)]
pub struct PullDecoder {
    buffer: BytesMut,
    assembly: DeltaAssembly,
    given: FrameCounts,
    failed: Option<WireError>,
}

/// The number of frames of each kind that the decoder has returned.
#[derive(Debug, Default)]
struct FrameCounts {
    links: usize,
    deltas: usize,
    beacons: usize,
    overrides: usize,
}

impl PullDecoder {
    pub fn new() -> PullDecoder {
        PullDecoder::default()
    }

    /// Adds the next bytes of the body. Call `next` until it returns `None` before feeding more.
    pub fn feed(&mut self, bytes: &[u8]) {
        if self.failed.is_none() {
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// The next whole frame; `None` when more bytes are needed.
    #[expect(clippy::should_implement_trait, reason = "`None` means that more bytes are needed")]
    pub fn next(&mut self) -> Result<Option<PullFrame>, WireError> {
        if let Some(error) = self.failed {
            return Err(error);
        }

        let outcome = self.read();
        if let Err(error) = outcome {
            self.failed = Some(error);
            self.buffer = BytesMut::new();
            self.assembly = DeltaAssembly::default();
        }
        outcome
    }

    /// Checks that the body has ended after a complete frame.
    pub fn finish(&self) -> Result<(), WireError> {
        match self.failed {
            Some(error) => Err(error),
            None if self.buffer.is_empty() && self.assembly.is_empty() => Ok(()),
            None => Err(WireError::Truncated),
        }
    }

    fn read(&mut self) -> Result<Option<PullFrame>, WireError> {
        while let Some((start, length)) = frame_length(&self.buffer)? {
            if self.buffer.len() < start + length {
                return Ok(None);
            }

            self.buffer.advance(start);
            let frame = self.buffer.split_to(length).freeze();
            let message =
                proto::PullFrame::decode(frame).map_err(|_| WireError::Undecodable("frame"))?;

            if let Some(frame) = self.take(message)? {
                self.given.count(&frame)?;
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    fn take(&mut self, message: proto::PullFrame) -> Result<Option<PullFrame>, WireError> {
        let between_parts = !self.assembly.is_empty();
        let frame = match message.kind {
            // A kind from a later release is skipped, like every unknown field.
            None => return Ok(None),
            Some(Kind::Part(part)) => {
                return Ok(self.assembly.push(&part)?.map(PullFrame::Delta));
            }
            Some(_) if between_parts => return Err(WireError::OutOfOrder),
            Some(Kind::Link(link)) => PullFrame::Link(KeyLink::try_from(&link)?),
            Some(Kind::Beacon(beacon)) => PullFrame::Beacon(Beacon::try_from(&beacon)?),
            Some(Kind::Override(offered)) => PullFrame::Override(Override::try_from(&offered)?),
            Some(Kind::Current(_)) => PullFrame::Current,
        };
        Ok(Some(frame))
    }
}

impl FrameCounts {
    /// Counts a frame. Fails if the response has too many frames of its kind.
    fn count(&mut self, frame: &PullFrame) -> Result<(), WireError> {
        let (given, most, name) = match frame {
            PullFrame::Link(_) => (&mut self.links, limits::KEY_LINKS, "links"),
            PullFrame::Delta(_) => (&mut self.deltas, 1, "deltas"),
            PullFrame::Beacon(_) => (&mut self.beacons, 1, "beacons"),
            PullFrame::Override(_) => (&mut self.overrides, limits::PULL_RULES, "overrides"),
            PullFrame::Current => return Ok(()),
        };
        *given += 1;
        field::at_most(*given, most, name)
    }
}

/// Parses the length prefix into the frame's offset and length. Returns `None` while the prefix is
/// incomplete.
fn frame_length(bytes: &[u8]) -> Result<Option<(usize, usize)>, WireError> {
    let mut length = 0usize;
    for (at, byte) in bytes.iter().take(LENGTH_BYTES).enumerate() {
        length |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            let fits = length <= limits::FRAME_BYTES + limits::FRAME_SLACK;
            return if fits {
                Ok(Some((at + 1, length)))
            } else {
                Err(WireError::TooLarge("frame"))
            };
        }
    }

    if bytes.len() >= LENGTH_BYTES { Err(WireError::TooLarge("frame")) } else { Ok(None) }
}

/// The maximum size of a length prefix. Four varint bytes allow 256 MiB, far more than the longest
/// frame.
const LENGTH_BYTES: usize = 4;

#[cfg(test)]
mod tests;
