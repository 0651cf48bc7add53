//! The body of a response, compressed on its way.
//!
//! Each step compresses a small part, so that other requests of the thread are not delayed; and what has come
//! is sent before the next part is waited for.

use std::io::{self, Write};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use brotli::CompressorWriter;
use bytes::Bytes;
use flate2::write::GzEncoder;
use http::Response;
use http_body::{Body, Frame};
use tokio::time::Instant;

use crate::filters::Coding;
use crate::proxy::exchange::body::response::{ProxyBody, ResponseBody};
use crate::proxy::exchange::recorder::RequestRecorder;
use crate::proxy::transport::body::BodyError;
use crate::proxy::transport::buffers::Held;

/// A response body that is compressed while it is sent.
pub(crate) struct CompressedBody {
    body: Box<ResponseBody>,
    encoder: Option<Encoder>,
    /// Received, and not compressed yet.
    waiting: Bytes,
    /// Something was compressed since the last flush.
    is_unflushed: bool,
    trailers: Option<Frame<Bytes>>,
    recorder: Rc<RequestRecorder>,
    /// The memory of the encoder.
    _held: Held,
}

enum Encoder {
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
    Brotli(Box<CompressorWriter<Vec<u8>>>),
    Gzip(GzEncoder<Vec<u8>>),
}

/// Replaces the body of a response with its compressed form. `held` is the encoder's memory.
pub(crate) fn compress(
    response: &mut Response<ProxyBody>,
    coding: Coding,
    held: Held,
    recorder: &Rc<RequestRecorder>,
) {
    let encoder = Encoder::new(coding);
    let body = std::mem::replace(response.body_mut(), ProxyBody::empty());
    *response.body_mut() = match body {
        ProxyBody::Full(Some(bytes)) => match encoder.and_then(|encoder| encoder.whole(&bytes)) {
            Ok(compressed) => ProxyBody::full(compressed.into()),
            // Vectors take everything.
            Err(_) => ProxyBody::Closed,
        },
        ProxyBody::Streamed(mut body) => match encoder {
            Ok(encoder) => {
                body.is_counted_elsewhere = true;
                ProxyBody::Compressed(Box::new(CompressedBody {
                    body,
                    encoder: Some(encoder),
                    waiting: Bytes::new(),
                    is_unflushed: false,
                    trailers: None,
                    recorder: recorder.clone(),
                    _held: held,
                }))
            }
            Err(_) => ProxyBody::Closed,
        },
        other => other,
    };
}

impl CompressedBody {
    pub(crate) fn until(&self) -> Option<Instant> {
        self.body.until()
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }

    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = self.step(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            self.recorder.sent(frame.data_ref().map_or(0, Bytes::len));
        }
        polled
    }

    fn step(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut compressed = 0;
        loop {
            let Some(encoder) = &mut self.encoder else {
                return Poll::Ready(self.trailers.take().map(Ok));
            };
            if !self.waiting.is_empty() {
                if compressed >= STEP {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                let part = self.waiting.split_to(self.waiting.len().min(STEP));
                compressed += part.len();
                self.is_unflushed = true;
                if encoder.write(&part).is_err() {
                    return Poll::Ready(Some(Err(BodyError::Withheld)));
                }
                if let Some(data) = encoder.take(ENOUGH) {
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                continue;
            }
            match Pin::new(&mut *self.body).poll_frame(cx) {
                Poll::Pending => {
                    if std::mem::take(&mut self.is_unflushed)
                        && encoder.flush().is_ok()
                        && let Some(data) = encoder.take(1)
                    {
                        return Poll::Ready(Some(Ok(Frame::data(data))));
                    }
                    return Poll::Pending;
                }
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => self.waiting = data,
                    Err(trailers) => self.trailers = Some(trailers),
                },
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => {
                    let Some(encoder) = self.encoder.take() else { continue };
                    return match encoder.finish() {
                        Ok(rest) if rest.is_empty() => continue,
                        Ok(rest) => Poll::Ready(Some(Ok(Frame::data(rest.into())))),
                        Err(_) => Poll::Ready(Some(Err(BodyError::Withheld))),
                    };
                }
            }
        }
    }
}

impl Encoder {
    fn new(coding: Coding) -> io::Result<Encoder> {
        Ok(match coding {
            Coding::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(WINDOW)?;
                Encoder::Zstd(encoder)
            }
            Coding::Brotli => {
                let window = WINDOW;
                let writer = CompressorWriter::new(Vec::new(), 4_096, BROTLI_LEVEL, window);
                Encoder::Brotli(Box::new(writer))
            }
            Coding::Gzip => {
                Encoder::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::new(GZIP_LEVEL)))
            }
        })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Encoder::Zstd(encoder) => encoder.write_all(bytes),
            Encoder::Brotli(encoder) => encoder.write_all(bytes),
            Encoder::Gzip(encoder) => encoder.write_all(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Encoder::Zstd(encoder) => encoder.flush(),
            Encoder::Brotli(encoder) => encoder.flush(),
            Encoder::Gzip(encoder) => encoder.flush(),
        }
    }

    /// What was compressed, if there is so much of it.
    fn take(&mut self, least: usize) -> Option<Bytes> {
        let output = match self {
            Encoder::Zstd(encoder) => encoder.get_mut(),
            Encoder::Brotli(encoder) => encoder.get_mut(),
            Encoder::Gzip(encoder) => encoder.get_mut(),
        };
        (output.len() >= least).then(|| Bytes::from(std::mem::take(output)))
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Encoder::Zstd(encoder) => encoder.finish(),
            Encoder::Brotli(encoder) => Ok(encoder.into_inner()),
            Encoder::Gzip(encoder) => encoder.finish(),
        }
    }

    fn whole(mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.write(bytes)?;
        self.finish()
    }
}

/// Input that is compressed at a time: about a quarter of a millisecond.
const STEP: usize = 16 << 10;
/// Output that is worth a frame.
const ENOUGH: usize = 8 << 10;
/// The base-2 logarithm of how far back repetitions are found: 256 KiB.
const WINDOW: u32 = 18;
/// What an encoder takes of memory at most.
pub(crate) const ENCODER_BYTES: usize = 2 << 20;
const ZSTD_LEVEL: i32 = 3;
const BROTLI_LEVEL: u32 = 4;
const GZIP_LEVEL: u32 = 4;

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn what_is_flushed_can_be_read_at_once() {
        let text = "one line of a page\n".repeat(100);
        for coding in [Coding::Zstd, Coding::Brotli, Coding::Gzip] {
            let mut encoder = Encoder::new(coding).unwrap();
            encoder.write(text.as_bytes()).unwrap();
            encoder.flush().unwrap();
            let sent = encoder.take(1).unwrap();
            assert!(sent.len() < text.len() / 4, "{coding:?}: {}", sent.len());
            let mut reader: Box<dyn Read> = match coding {
                Coding::Zstd => Box::new(zstd::stream::read::Decoder::new(&*sent).unwrap()),
                Coding::Brotli => Box::new(brotli::Decompressor::new(&*sent, 4_096)),
                Coding::Gzip => Box::new(flate2::read::GzDecoder::new(&*sent)),
            };
            let mut read = vec![0; text.len()];
            reader.read_exact(&mut read).unwrap();
            assert_eq!(read, text.as_bytes(), "{coding:?}");
            assert!(!encoder.finish().unwrap().is_empty());
        }
    }
}
