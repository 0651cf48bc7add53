//! Buffers the bytes that h2 writes, and rewrites the frames that announce stream windows.
//!
//! The initial window in h2's SETTINGS becomes `BASE_WINDOW`. h2's WINDOW_UPDATE frames for streams
//! are replaced by those of `FlowControl`. All other frames keep their content and order.

use bytes::{Buf, BufMut, BytesMut};

use super::streams::FlowControl;
use super::window::BASE_WINDOW;
use crate::transport::http2_frames::{
    CONTINUATION, DATA, END_HEADERS, FRAME_HEAD_BYTES, HEADERS, RESET, SETTINGS, WINDOW_UPDATE,
};

/// The identifier of SETTINGS_INITIAL_WINDOW_SIZE (RFC 9113, section 6.5).
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
const SETTING_BYTES: usize = 6;

/// The bytes that were not written to the connection yet.
pub(super) struct Output {
    bytes: BytesMut,
    /// The offset of the next frame to examine. It lies beyond the end of `bytes` while the preface
    /// or a DATA frame is incomplete, because their content is not examined.
    complete: usize,
    /// Whether a field block is incomplete, so that no other frame may follow (RFC 9113, section
    /// 4.3).
    in_field_block: bool,
}

impl Output {
    /// Creates the output of a connection whose first `preface` bytes are not frames.
    pub(super) fn new(preface: usize) -> Output {
        Output { bytes: BytesMut::new(), complete: preface, in_field_block: false }
    }

    /// Appends bytes that h2 has written, and rewrites the frames that they complete. The bytes may
    /// end anywhere in a frame.
    pub(super) fn push(&mut self, bytes: &[u8], flow_control: &FlowControl) {
        self.bytes.extend_from_slice(bytes);

        while let Some(rest) = self.bytes.get_mut(self.complete..)
            && let Some(&[a, b, c, kind, flags, stream @ ..]) =
                rest.first_chunk::<FRAME_HEAD_BYTES>()
        {
            let length = FRAME_HEAD_BYTES
                + usize::from(a) * 0x1_0000
                + usize::from(u16::from_be_bytes([b, c]));

            // Let DATA frames pass without waiting for their payload.
            if kind == DATA {
                self.complete += length;
                continue;
            }

            // Rewrite SETTINGS, count resets, and drop h2's window updates for streams.
            let Some(payload) = rest.get_mut(FRAME_HEAD_BYTES..length) else { return };
            let stream = u32::from_be_bytes(stream);
            if kind == SETTINGS {
                set_initial_window(payload);
            } else if kind == RESET
                && let Some(code) = payload.first_chunk()
            {
                flow_control.usage.sent_reset(u32::from_be_bytes(*code).into());
            } else if kind == WINDOW_UPDATE && stream != 0 {
                rest.copy_within(length.., 0);
                self.bytes.truncate(self.bytes.len() - length);
                continue;
            }

            self.in_field_block =
                matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS == 0;
            self.complete += length;
            flow_control.sent(kind, stream);
        }
    }

    /// Appends the pending WINDOW_UPDATE frames, unless a frame or a field block is incomplete.
    pub(super) fn push_updates(&mut self, flow_control: &FlowControl) {
        if self.complete != self.bytes.len() || self.in_field_block {
            return;
        }

        flow_control.take_updates(|stream, increment| {
            self.bytes.put_slice(&[0, 0, 4, WINDOW_UPDATE, 0]);
            self.bytes.put_u32(stream);
            self.bytes.put_u32(increment);
        });
        self.complete = self.bytes.len();
    }

    /// Allocates a buffer of `bytes`, unless the output already has one.
    pub(super) fn allocate(&mut self, bytes: usize) {
        if self.bytes.capacity() == 0 {
            self.bytes = BytesMut::with_capacity(bytes);
        }
    }

    /// Frees the memory of an empty output.
    pub(super) fn release(&mut self) {
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
        }
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn writable(&self) -> &[u8] {
        &self.bytes[..self.complete.min(self.bytes.len())]
    }

    /// The number of upcoming bytes from h2 that may bypass `push` and be written directly after
    /// the writable bytes.
    pub(super) fn unexamined(&self) -> usize {
        self.complete.saturating_sub(self.bytes.len())
    }

    /// Consumes `written` bytes: first the writable bytes, then the unexamined bytes that follow.
    pub(super) fn advance(&mut self, written: usize) {
        if written < self.bytes.len() {
            self.bytes.advance(written);
        } else {
            self.bytes.clear();
        }
        self.complete -= written;
    }
}

fn set_initial_window(settings: &mut [u8]) {
    for setting in settings.as_chunks_mut::<SETTING_BYTES>().0 {
        let (identifier, value) = setting.split_at_mut(INITIAL_WINDOW_SIZE.len());
        if *identifier == INITIAL_WINDOW_SIZE {
            value.copy_from_slice(&BASE_WINDOW.to_be_bytes());
        }
    }
}
