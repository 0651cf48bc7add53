//! The unidirectional streams of an HTTP/3 connection (RFC 9114, section 6.2).
//!
//! The node sends SETTINGS and GOAWAY on its control stream. The client's streams are validated,
//! and their content is discarded. Server push is not offered.

use std::cell::Cell;
use std::rc::Rc;

use bytes::BytesMut;
use quinn::{Connection, ReadExactError, RecvStream, SendStream, VarInt};

use crate::transport::fields::headers::REQUEST_HEAD_BYTES;
use crate::transport::http3::frames::{DATA, GOAWAY, HEADERS, RESERVED, SETTINGS};
use crate::transport::http3::{codes, varint};

/// The control stream to the client.
pub(super) struct ControlStream(SendStream);

/// Records which of its control, QPACK encoder and QPACK decoder streams a client has opened. Each
/// may be opened only once.
#[derive(Default)]
pub(crate) struct ClientStreams([Cell<bool>; 3]);

impl ControlStream {
    /// Opens the control stream and sends the settings. Returns `None` if the connection has
    /// already ended.
    pub(super) async fn open(connection: &Connection) -> Option<ControlStream> {
        let mut control = ControlStream(connection.open_uni().await.ok()?);

        let mut settings = BytesMut::new();
        for (name, value) in
            [(MAX_FIELD_SECTION_SIZE, REQUEST_HEAD_BYTES.into()), (ENABLE_CONNECT_PROTOCOL, 1)]
        {
            varint::write(name, &mut settings);
            varint::write(value, &mut settings);
        }

        let mut written = BytesMut::new();
        for number in [CONTROL, SETTINGS, settings.len() as u64] {
            varint::write(number, &mut written);
        }
        written.extend_from_slice(&settings);

        control.write(&written).await;
        Some(control)
    }

    /// Sends a GOAWAY, which announces that requests from stream id `from` onwards are not served
    /// (RFC 9114, section 5.2).
    pub(super) async fn go_away(&mut self, from: u64) {
        let mut id = BytesMut::new();
        varint::write(from, &mut id);

        let mut frame = BytesMut::new();
        varint::write(GOAWAY, &mut frame);
        varint::write(id.len() as u64, &mut frame);
        frame.extend_from_slice(&id);
        self.write(&frame).await;
    }

    /// Sends an empty frame of a reserved type, so that neither side considers the connection dead
    /// during a slow request.
    pub(super) async fn keep_alive(&mut self) {
        self.write(&[RESERVED as u8, 0]).await;
    }

    /// Writes to the control stream. Errors are ignored, because the connection's task notices a
    /// failed connection.
    async fn write(&mut self, bytes: &[u8]) {
        let _ = self.0.write_all(bytes).await;
    }
}

/// Reads a unidirectional stream to its end. Closes the connection if the client violates the
/// protocol.
pub(crate) async fn read(mut stream: RecvStream, connection: Connection, known: Rc<ClientStreams>) {
    let violation = match read_varint(&mut stream).await {
        Ok(CONTROL) => match known.mark_opened(0) {
            Ok(()) => read_control(&mut stream).await.unwrap_or_else(critical_stream_error),
            Err(violation) => violation,
        },
        // Discard the QPACK streams. They only maintain the dynamic table, which the node does not
        // use.
        Ok(kind @ (ENCODER | DECODER)) => match known.mark_opened(kind as usize - 1) {
            Ok(()) => {
                skip(&mut stream, u64::MAX).await.map_or_else(critical_stream_error, |()| None)
            }
            Err(violation) => violation,
        },
        Ok(PUSH) => Some(codes::STREAM_CREATION_ERROR),
        // Streams of unknown types are ignored (RFC 9114, section 6.2.3).
        _ => {
            let _ = stream.stop(codes::STREAM_CREATION_ERROR);
            None
        }
    };

    if let Some(code) = violation {
        connection.close(code, b"");
    }
}

impl ClientStreams {
    fn mark_opened(&self, which: usize) -> Result<(), Option<VarInt>> {
        let is_second = self.0[which].replace(true);
        if is_second { Err(Some(codes::STREAM_CREATION_ERROR)) } else { Ok(()) }
    }
}

/// Returns the error code for a control or QPACK stream that has ended before its connection, or
/// `None` if the connection was lost.
fn critical_stream_error(error: ReadExactError) -> Option<VarInt> {
    let is_lost = matches!(error, ReadExactError::ReadError(quinn::ReadError::ConnectionLost(_)));
    (!is_lost).then_some(codes::CLOSED_CRITICAL_STREAM)
}

/// Only a server sends this frame (RFC 9114, section 7.2.5).
const PUSH_PROMISE: u64 = 0x5;
/// PRIORITY, PING, WINDOW_UPDATE and CONTINUATION, which HTTP/3 forbids (RFC 9114, section 7.2.8).
const HTTP2_FRAMES: [u64; 4] = [0x2, 0x6, 0x8, 0x9];

async fn read_control(stream: &mut RecvStream) -> Result<Option<VarInt>, ReadExactError> {
    let mut is_first = true;
    loop {
        let kind = read_varint(stream).await?;
        let length = read_varint(stream).await?;

        if is_first && kind != SETTINGS {
            return Ok(Some(codes::MISSING_SETTINGS));
        }
        let is_misplaced = matches!(kind, DATA | HEADERS | PUSH_PROMISE);
        if is_misplaced || HTTP2_FRAMES.contains(&kind) || (kind == SETTINGS && !is_first) {
            return Ok(Some(codes::FRAME_UNEXPECTED));
        }

        is_first = false;
        // Skip the payload. No control frame of the client, not even SETTINGS, affects what the
        // node sends.
        skip(stream, length).await?;
    }
}

async fn read_varint(stream: &mut RecvStream) -> Result<u64, ReadExactError> {
    let mut bytes = [0; 8];
    stream.read_exact(&mut bytes[..1]).await?;
    let length = 1 << (bytes[0] >> 6);
    stream.read_exact(&mut bytes[1..length]).await?;
    // Decoding cannot fail, because all bytes of the integer were read.
    Ok(varint::read(&mut &bytes[..length]).unwrap_or_default())
}

async fn skip(stream: &mut RecvStream, mut length: u64) -> Result<(), ReadExactError> {
    while length > 0 {
        let most = usize::try_from(length).unwrap_or(usize::MAX);
        match stream.read_chunk(most, true).await.map_err(ReadExactError::ReadError)? {
            Some(chunk) => length -= chunk.bytes.len() as u64,
            None => return Err(ReadExactError::FinishedEarly(0)),
        }
    }
    Ok(())
}

/// The types of unidirectional streams (RFC 9114, section 6.2; RFC 9204, section 4.2).
const CONTROL: u64 = 0x0;
const PUSH: u64 = 0x1;
const ENCODER: u64 = 0x2;
const DECODER: u64 = 0x3;
/// The setting that limits the size of a head (RFC 9114, section 7.2.4.1).
const MAX_FIELD_SECTION_SIZE: u64 = 0x6;
/// The setting that allows extended CONNECT, which opens WebSockets (RFC 9220, section 3).
const ENABLE_CONNECT_PROTOCOL: u64 = 0x8;
