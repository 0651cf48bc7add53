//! The encoders for zstd, Brotli and gzip behind one interface, and the memory that each one takes.

use std::io::{self, Write};

use brotli::CompressorWriter;
use bytes::Bytes;
use flate2::write::{DeflateEncoder, GzEncoder};
use flate2::{Compression, Crc};

use crate::filters::Coding;
use crate::proxy::transport::buffers::Held;

/// The base-2 logarithm of how far back repetitions are found: 256 KiB.
const WINDOW: u32 = 18;
const ZSTD_LEVEL: i32 = 3;
const BROTLI_LEVEL: u32 = 4;
const GZIP_LEVEL: Compression = Compression::new(4);
/// How much input `GzipParts` collects before it compresses it.
const PART_BYTES: usize = 16 << 10;
/// Deflate, without a name or a time, from an unknown system (RFC 1952, section 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty block with fixed codes that is marked as the last one (RFC 1951, section 3.2.3).
const LAST_DEFLATE_BLOCK: [u8; 2] = [0x03, 0x00];

/// Compresses one body.
pub(crate) struct Encoder {
    writer: Writer,
    /// Its share of the node's buffers.
    _held: Option<Held>,
}

enum Writer {
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
    Brotli(Box<CompressorWriter<Vec<u8>>>),
    Gzip(GzEncoder<Vec<u8>>),
    GzipParts(GzipParts),
}

/// One gzip stream whose parts are compressed independently, so that no tables are kept between them.
/// Repetitions are found only within a part.
struct GzipParts {
    input: Vec<u8>,
    output: Vec<u8>,
    checksum: Crc,
}

/// The most memory that `Encoder::new` takes for a coding.
pub(crate) fn memory_bytes(coding: Coding) -> usize {
    match coding {
        Coding::Zstd | Coding::Brotli => 2 << 20,
        Coding::Gzip => 512 << 10,
    }
}

impl Encoder {
    /// An encoder that keeps its tables until the body ends. `held` is the memory for them; a body that
    /// is compressed at once needs none.
    pub(crate) fn new(coding: Coding, held: Option<Held>) -> io::Result<Encoder> {
        let writer = match coding {
            Coding::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(WINDOW)?;
                Writer::Zstd(encoder)
            }
            Coding::Brotli => {
                let writer = CompressorWriter::new(Vec::new(), 4_096, BROTLI_LEVEL, WINDOW);
                Writer::Brotli(Box::new(writer))
            }
            Coding::Gzip => Writer::Gzip(GzEncoder::new(Vec::new(), GZIP_LEVEL)),
        };
        Ok(Encoder { writer, _held: held })
    }

    /// A gzip encoder that holds no memory while its body pauses.
    pub(crate) fn gzip_in_parts() -> Encoder {
        let output = GZIP_HEADER.to_vec();
        let parts = GzipParts { input: Vec::new(), output, checksum: Crc::new() };
        Encoder { writer: Writer::GzipParts(parts), _held: None }
    }

    pub(crate) fn coding(&self) -> Coding {
        match self.writer {
            Writer::Zstd(_) => Coding::Zstd,
            Writer::Brotli(_) => Coding::Brotli,
            Writer::Gzip(_) | Writer::GzipParts(_) => Coding::Gzip,
        }
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.writer {
            Writer::Zstd(encoder) => encoder.write_all(bytes),
            Writer::Brotli(encoder) => encoder.write_all(bytes),
            Writer::Gzip(encoder) => encoder.write_all(bytes),
            Writer::GzipParts(parts) => parts.write(bytes),
        }
    }

    /// Makes all input so far readable from the output.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.writer {
            Writer::Zstd(encoder) => encoder.flush(),
            Writer::Brotli(encoder) => encoder.flush(),
            Writer::Gzip(encoder) => encoder.flush(),
            Writer::GzipParts(parts) => parts.flush(),
        }
    }

    /// The output so far, if it has at least this many bytes.
    pub(super) fn take(&mut self, least: usize) -> Option<Bytes> {
        let output = match &mut self.writer {
            Writer::Zstd(encoder) => encoder.get_mut(),
            Writer::Brotli(encoder) => encoder.get_mut(),
            Writer::Gzip(encoder) => encoder.get_mut(),
            Writer::GzipParts(parts) => &mut parts.output,
        };
        (output.len() >= least).then(|| Bytes::from(std::mem::take(output)))
    }

    /// Ends the stream, and returns the rest of the output.
    pub(super) fn finish(self) -> io::Result<Vec<u8>> {
        match self.writer {
            Writer::Zstd(encoder) => encoder.finish(),
            Writer::Brotli(encoder) => Ok(encoder.into_inner()),
            Writer::Gzip(encoder) => encoder.finish(),
            Writer::GzipParts(parts) => parts.finish(),
        }
    }

    /// Compresses a complete body.
    pub(crate) fn whole(mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.write(bytes)?;
        self.finish()
    }
}

impl GzipParts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.input.extend_from_slice(bytes);
        if self.input.len() >= PART_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        let input = std::mem::take(&mut self.input);
        if input.is_empty() {
            return Ok(());
        }
        self.checksum.update(&input);
        let mut encoder = DeflateEncoder::new(Vec::new(), GZIP_LEVEL);
        encoder.write_all(&input)?;
        // A flush ends at a byte boundary and not with a last block, so any block may follow.
        encoder.flush()?;
        self.output.append(encoder.get_mut());
        Ok(())
    }

    fn finish(mut self) -> io::Result<Vec<u8>> {
        self.flush()?;
        self.output.extend(LAST_DEFLATE_BLOCK);
        self.output.extend(self.checksum.sum().to_le_bytes());
        self.output.extend(self.checksum.amount().to_le_bytes());
        Ok(self.output)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use rand::{Rng, SeedableRng};

    use super::*;

    fn encoders() -> impl Iterator<Item = Encoder> {
        let usual = Coding::ALL.map(|coding| Encoder::new(coding, None).unwrap());
        usual.into_iter().chain([Encoder::gzip_in_parts()])
    }

    fn decoder(coding: Coding, sent: &[u8]) -> Box<dyn Read + '_> {
        match coding {
            Coding::Zstd => Box::new(zstd::stream::read::Decoder::new(sent).unwrap()),
            Coding::Brotli => Box::new(brotli::Decompressor::new(sent, 4_096)),
            Coding::Gzip => Box::new(flate2::read::GzDecoder::new(sent)),
        }
    }

    #[test]
    fn what_is_flushed_can_be_read_at_once() {
        let text = "one line of a page\n".repeat(100);
        for mut encoder in encoders() {
            let coding = encoder.coding();
            encoder.write(text.as_bytes()).unwrap();
            encoder.flush().unwrap();
            let sent = encoder.take(1).unwrap();
            assert!(sent.len() < text.len() / 4, "{coding:?}: {}", sent.len());
            let mut read = vec![0; text.len()];
            decoder(coding, &sent).read_exact(&mut read).unwrap();
            assert_eq!(read, text.as_bytes(), "{coding:?}");
            assert!(!encoder.finish().unwrap().is_empty());
        }
    }

    #[test]
    fn a_body_is_one_stream_however_it_arrives() {
        let mut noise = vec![0; 100_000];
        rand_chacha::ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut noise);
        let mixed = ["a line\n".repeat(10_000).as_bytes(), &noise].concat();
        for (body, part_bytes) in [(&mixed[..], 1_000), (&mixed[..], 50_000), (&[][..], 1)] {
            for mut encoder in encoders() {
                let coding = encoder.coding();
                let mut sent = Vec::new();
                for (number, part) in body.chunks(part_bytes).enumerate() {
                    encoder.write(part).unwrap();
                    if number % 20 == 0 {
                        encoder.flush().unwrap();
                    }
                    sent.extend(encoder.take(1).unwrap_or_default());
                }
                sent.extend(encoder.finish().unwrap());
                let mut read = Vec::new();
                decoder(coding, &sent).read_to_end(&mut read).unwrap();
                assert!(read == body, "{coding:?} in parts of {part_bytes} bytes");
            }
        }
    }
}
