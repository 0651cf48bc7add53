//! Frames of HTTP/2 as frames of HTTP/3, one by one and without any check, so that what is malformed stays
//! malformed. Both versions number the types of frames alike; HTTP/3 reserves those that it has no use for.

use std::collections::HashMap;
use std::io;

use bytes::{Buf, BytesMut};
use quinn::{Connection, ConnectionError, ReadError, RecvStream, SendStream, VarInt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::AbortHandle;

use super::NO_ERROR;
use crate::wire::frames::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, Frame, GOAWAY, HEADERS, PREFACE, RESET, SETTINGS,
    frame, literals, read, text,
};

/// Serves a client until either side closes its connection.
pub async fn translate(stream: TcpStream, connection: &Connection) {
    let (from, mut to) = stream.into_split();
    let (back, mut frames): (Back, UnboundedReceiver<Vec<u8>>) = unbounded_channel();
    back.send(frame(SETTINGS, 0, 0, &[])).unwrap();
    let sending = async {
        while let Some(frame) = frames.recv().await {
            to.write_all(&frame).await?;
        }
        io::Result::Ok(())
    };
    let mut upload = Upload::new(connection.clone(), back.clone());
    tokio::select! {
        _ = upload.run(from) => {}
        _ = sending => {}
        error = connection.closed() => {
            // What came before it arrives first.
            while let Ok(frame) = frames.try_recv() {
                let _ = to.write_all(&frame).await;
            }
            let _ = to.write_all(&frame(GOAWAY, 0, 0, &[[0; 4], reason(&error)].concat())).await;
        }
    }
    // This precedes the drop of `upload`, because quinn finishes a dropped stream as if it were complete.
    connection.close(NO_ERROR.into(), b"");
}

/// Frames for the client.
type Back = UnboundedSender<Vec<u8>>;

/// The direction to the proxy.
struct Upload {
    connection: Connection,
    back: Back,
    control: Option<SendStream>,
    streams: HashMap<u32, (SendStream, AbortHandle)>,
    /// An incomplete header block: its stream id, its `END_STREAM` flag, and its fields.
    head: Option<(u32, bool, Vec<u8>)>,
}

impl Upload {
    fn new(connection: Connection, back: Back) -> Upload {
        Upload { connection, back, control: None, streams: HashMap::new(), head: None }
    }

    async fn run(&mut self, mut from: OwnedReadHalf) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        while bytes.len() < PREFACE.len() {
            if from.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
        }
        bytes.advance(PREFACE.len());
        loop {
            let mut length = 0;
            for frame in read(&bytes) {
                length += 9 + frame.payload.len();
                self.pass(&frame).await?;
                // quinn does not yield while it can buffer, so a flood would starve the other cases.
                tokio::task::coop::consume_budget().await;
            }
            bytes.advance(length);
            if from.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
        }
    }

    async fn pass(&mut self, frame: &Frame<'_>) -> io::Result<()> {
        let ends = frame.flags & END_STREAM != 0;
        match frame.kind {
            HEADERS => self.head = Some((frame.stream, ends, unpadded(frame).to_vec())),
            CONTINUATION => self.head.as_mut().unwrap().2.extend_from_slice(frame.payload),
            DATA => return self.write(frame.stream, DATA, unpadded(frame), ends).await,
            RESET => {
                let (stream, download) = self.streams.get_mut(&frame.stream).unwrap();
                let code = if frame.error() == Some(0) { NO_ERROR } else { REQUEST_CANCELLED };
                // Fails where the proxy has stopped it.
                let _ = stream.reset(code.into());
                download.abort();
                return Ok(());
            }
            // No setting of HTTP/2 has a meaning here.
            SETTINGS => return self.write(frame.stream, SETTINGS, b"", false).await,
            kind => return self.write(frame.stream, kind, frame.payload, false).await,
        }
        if frame.flags & END_HEADERS != 0 {
            let (stream, ends, block) = self.head.take().unwrap();
            self.write(stream, HEADERS, &section(&block), ends).await?;
        }
        Ok(())
    }

    /// Writes a frame to the stream, or to the control stream.
    async fn write(&mut self, id: u32, kind: u8, payload: &[u8], ends: bool) -> io::Result<()> {
        // Both numbers as integers of two and four bytes (RFC 9000, section 16).
        let mut frame = vec![0x40, kind];
        frame.extend_from_slice(&(payload.len() as u32 | 0x8000_0000).to_be_bytes());
        frame.extend_from_slice(payload);
        if id == 0 {
            if self.control.is_none() {
                frame.insert(0, 0);
                self.control = Some(self.connection.open_uni().await?);
            }
            return Ok(self.control.as_mut().unwrap().write_all(&frame).await?);
        }
        if !self.streams.contains_key(&id) {
            let (to, from) = self.connection.open_bi().await?;
            let download = tokio::spawn(download(id, from, self.back.clone()));
            self.streams.insert(id, (to, download.abort_handle()));
        }
        let (stream, _) = self.streams.get_mut(&id).unwrap();
        // The proxy may have stopped it.
        let _ = stream.write_all(&frame).await;
        if ends {
            let _ = stream.finish();
        }
        Ok(())
    }
}

/// The direction to the client, of one stream.
async fn download(id: u32, mut from: RecvStream, back: Back) {
    let mut bytes = Vec::new();
    let last = loop {
        match from.read_chunk(usize::MAX, true).await {
            Ok(Some(chunk)) => bytes.extend_from_slice(&chunk.bytes),
            Ok(None) => break frame(DATA, END_STREAM, id, b""),
            Err(ReadError::Reset(code)) => break frame(RESET, 0, id, &http2_code(code)),
            Err(_) => return,
        }
        while let Some((kind, payload, length)) = first_frame(&bytes) {
            let translated = match kind {
                HEADERS => frame(HEADERS, END_HEADERS, id, &status(payload)),
                kind => frame(kind, 0, id, payload),
            };
            bytes.drain(..length);
            let _ = back.send(translated);
        }
    };
    let _ = back.send(last);
}

/// Type and payload of a whole frame of HTTP/3, and the length of all.
fn first_frame(bytes: &[u8]) -> Option<(u8, &[u8], usize)> {
    let (kind, rest) = bytes.split_first()?;
    let width = 1 << (rest.first()? >> 6);
    let number = rest.get(..width)?.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let length = (number & ((1 << (8 * width - 2)) - 1)) as usize;
    Some((*kind, rest.get(width..width + length)?, 1 + width + length))
}

/// Encodes a header block as QPACK literals, without indexes (RFC 9204, section 4.5.6). Input that
/// is not a valid block is returned unchanged.
fn section(block: &[u8]) -> Vec<u8> {
    let mut section = vec![0, 0];
    match literals(block) {
        Some(fields) => {
            for [name, value] in fields {
                text(0x20, 3, name, &mut section);
                text(0, 7, value, &mut section);
            }
        }
        None => section.extend_from_slice(block),
    }
    section
}

/// The status in a response's head, as HPACK writes it; nothing for trailers.
fn status(section: &[u8]) -> Vec<u8> {
    let known = match section[2..] {
        [0x5f, 9, 3, ref digits @ ..] => return [&[0x08, 3], &digits[..3]].concat(),
        // Numbers in the static table (RFC 9204, appendix A).
        [0xff, more, ..] => {
            ["100", "204", "206", "302", "400", "403", "421", "425", "500"].get(usize::from(more))
        }
        [number @ 0xd8..=0xdc, ..] => {
            ["103", "200", "304", "404", "503"].get(usize::from(number - 0xd8))
        }
        _ => None,
    };
    known.map(|digits| [&[0x08, 3], digits.as_bytes()].concat()).unwrap_or_default()
}

/// The payload of a frame without its padding.
fn unpadded<'b>(frame: &Frame<'b>) -> &'b [u8] {
    if frame.flags & PADDED == 0 {
        return frame.payload;
    }
    &frame.payload[1..frame.payload.len() - usize::from(frame.payload[0])]
}

fn reason(error: &ConnectionError) -> [u8; 4] {
    match error {
        ConnectionError::ApplicationClosed(close) => http2_code(close.error_code),
        _ => http2_code(VarInt::MAX),
    }
}

/// The code that HTTP/2 has for it (RFC 9113, section 7), else PROTOCOL_ERROR.
fn http2_code(code: VarInt) -> [u8; 4] {
    let code = match u32::try_from(code.into_inner()) {
        Ok(NO_ERROR) => 0,
        Ok(REQUEST_REJECTED) => 7,
        Ok(REQUEST_CANCELLED) => 8,
        Ok(CONNECT_ERROR) => 10,
        _ => 1u32,
    };
    code.to_be_bytes()
}

/// See RFC 9113, section 6.1.
const PADDED: u8 = 0x8;
/// See RFC 9114, section 8.1.
const REQUEST_REJECTED: u32 = 0x10b;
const REQUEST_CANCELLED: u32 = 0x10c;
const CONNECT_ERROR: u32 = 0x10f;
