//! The encoders for zstd, Brotli and gzip behind one interface, and the memory that each one takes.

use std::io::{self, Write};

use brotli::CompressorWriter;
use bytes::Bytes;
use flate2::{Compress, Crc, FlushCompress, Status};
use tradewind_rules::filters::Coding;
use zstd::stream::raw::{self, InBuffer, Operation, OutBuffer};

use super::spare_tables::{self, WINDOW_LOG};
use crate::transport::buffers::BufferReservation;

const BROTLI_LEVEL: u32 = 4;
/// The least free room in the output before each call of an encoder, in bytes.
const OUTPUT_ROOM: usize = 4 << 10;
/// The largest body that gzip compresses in one call, which takes up to two milliseconds.
const MAX_COLLECTED_BYTES: usize = 128 << 10;
/// How much input `GzipParts` collects before it compresses it.
const PART_BYTES: usize = 16 << 10;
/// The gzip header: deflate, no file name, no timestamp, unknown operating system (RFC 1952,
/// section 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty block with fixed codes that is marked as the last one (RFC 1951, section 3.2.3).
const LAST_DEFLATE_BLOCK: [u8; 2] = [0x03, 0x00];

/// Compresses one body.
pub(crate) struct Encoder {
    writer: CodingWriter,
    /// The memory that the encoder has reserved from the node's buffers.
    _held: Option<BufferReservation>,
}

enum CodingWriter {
    Zstd(Zstd),
    Brotli(Box<CompressorWriter<Vec<u8>>>),
    /// Collects the input for gzip, because a complete body is compressed faster than a stream.
    /// Turns into `Gzip` when it is flushed or grows too large.
    GzipCollected(Vec<u8>),
    Gzip(Compress, GzipOutput),
    GzipParts(GzipParts),
}

/// The encoder and the output of one zstd frame.
struct Zstd {
    tables: raw::Encoder<'static>,
    output: Vec<u8>,
}

/// The output of a gzip stream, and the checksum of its input.
struct GzipOutput {
    bytes: Vec<u8>,
    checksum: Crc,
}

/// One gzip stream whose parts are compressed independently, so that no tables are kept between them.
/// Repetitions are found only within a part.
struct GzipParts {
    input: Vec<u8>,
    output: GzipOutput,
}

/// The most memory that `Encoder::new` takes for a coding.
pub(crate) fn memory_bytes(coding: Coding) -> usize {
    match coding {
        Coding::Zstd | Coding::Brotli => 2 << 20,
        Coding::Gzip => 512 << 10,
    }
}

impl Encoder {
    /// Creates an encoder that keeps its tables until the body ends.
    ///
    /// `held` reserves the memory for the tables, and is not needed if the body is compressed in
    /// one call. If `length` is given, the body must have exactly that length.
    pub(crate) fn new(
        coding: Coding,
        length: Option<u64>,
        held: Option<BufferReservation>,
    ) -> io::Result<Encoder> {
        let writer = match coding {
            Coding::Zstd => CodingWriter::Zstd(Zstd {
                tables: spare_tables::take_zstd(length)?,
                output: Vec::new(),
            }),
            Coding::Brotli => {
                let writer = CompressorWriter::new(Vec::new(), 4_096, BROTLI_LEVEL, WINDOW_LOG);
                CodingWriter::Brotli(Box::new(writer))
            }
            Coding::Gzip => match length.unwrap_or(0) {
                length if length > MAX_COLLECTED_BYTES as u64 => gzip_stream(&[])?,
                length => CodingWriter::GzipCollected(Vec::with_capacity(length as usize)),
            },
        };

        Ok(Encoder { writer, _held: held })
    }

    /// A gzip encoder that holds no memory while its body pauses.
    pub(crate) fn gzip_in_parts() -> Encoder {
        let parts = GzipParts { input: Vec::new(), output: GzipOutput::new() };
        Encoder { writer: CodingWriter::GzipParts(parts), _held: None }
    }

    pub(crate) fn coding(&self) -> Coding {
        match self.writer {
            CodingWriter::Zstd(_) => Coding::Zstd,
            CodingWriter::Brotli(_) => Coding::Brotli,
            CodingWriter::GzipCollected(_)
            | CodingWriter::Gzip(..)
            | CodingWriter::GzipParts(_) => Coding::Gzip,
        }
    }

    /// How much input to compress before yielding to other requests: about half a millisecond of
    /// work.
    ///
    /// For zstd this is one block, because zstd compresses nothing until it has a whole block. gzip
    /// exceeds the time once, when it compresses the input that it has collected.
    pub(super) fn step_bytes(&self) -> usize {
        if self.coding() == Coding::Zstd { 128 << 10 } else { 16 << 10 }
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.writer {
            CodingWriter::Zstd(encoder) => encoder.write(bytes),
            CodingWriter::Brotli(encoder) => encoder.write_all(bytes),
            CodingWriter::GzipCollected(input)
                if input.len() + bytes.len() <= MAX_COLLECTED_BYTES =>
            {
                input.write_all(bytes)
            }
            CodingWriter::GzipCollected(input) => {
                self.writer = gzip_stream(input)?;
                self.write(bytes)
            }
            CodingWriter::Gzip(tables, output) => {
                output.deflate(tables, bytes, FlushCompress::None)
            }
            CodingWriter::GzipParts(parts) => parts.write(bytes),
        }
    }

    /// Makes all input so far readable from the output.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.writer {
            CodingWriter::Zstd(encoder) => encoder.flush(),
            CodingWriter::Brotli(encoder) => encoder.flush(),
            CodingWriter::GzipCollected(input) => {
                self.writer = gzip_stream(input)?;
                self.flush()
            }
            CodingWriter::Gzip(tables, output) => output.deflate(tables, &[], FlushCompress::Sync),
            CodingWriter::GzipParts(parts) => parts.flush(),
        }
    }

    /// Takes the output so far, if it has at least `least` bytes.
    pub(super) fn take(&mut self, least: usize) -> Option<Bytes> {
        let output = match &mut self.writer {
            CodingWriter::Zstd(encoder) => &mut encoder.output,
            CodingWriter::Brotli(encoder) => encoder.get_mut(),
            CodingWriter::GzipCollected(_) => return None,
            CodingWriter::Gzip(_, output) => &mut output.bytes,
            CodingWriter::GzipParts(parts) => &mut parts.output.bytes,
        };
        (output.len() >= least).then(|| Bytes::from(std::mem::take(output)))
    }

    /// Ends the stream, and returns the rest of the output.
    pub(super) fn finish(self) -> io::Result<Vec<u8>> {
        match self.writer {
            CodingWriter::Zstd(encoder) => encoder.finish(),
            CodingWriter::Brotli(encoder) => Ok(encoder.into_inner()),
            CodingWriter::GzipCollected(input) => spare_tables::gzip_complete(&input),
            CodingWriter::Gzip(mut tables, mut output) => {
                output.deflate(&mut tables, &[], FlushCompress::Finish)?;
                spare_tables::keep_deflate(tables);
                Ok(output.with_trailer())
            }
            CodingWriter::GzipParts(parts) => parts.finish(),
        }
    }

    /// Whether `whole` can compress `length` bytes without copying them, and with no more work than
    /// `finish` would do anyway.
    pub(super) fn takes_whole(&self, length: usize) -> bool {
        matches!(&self.writer, CodingWriter::GzipCollected(input) if input.is_empty())
            && length <= MAX_COLLECTED_BYTES
    }

    /// Compresses a complete body.
    pub(crate) fn whole(mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        if self.takes_whole(bytes.len()) {
            return spare_tables::gzip_complete(bytes);
        }

        self.write(bytes)?;
        self.finish()
    }
}

impl Zstd {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut input = InBuffer::around(bytes);
        while input.pos() < bytes.len() {
            self.tables.run(&mut input, &mut with_room(&mut self.output))?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.tables.flush(&mut with_room(&mut self.output))? > 0 {}
        Ok(())
    }

    fn finish(mut self) -> io::Result<Vec<u8>> {
        while self.tables.finish(&mut with_room(&mut self.output), true)? > 0 {}
        spare_tables::keep_zstd(self.tables);
        Ok(self.output)
    }
}

/// Lets zstd append to `output`.
fn with_room(output: &mut Vec<u8>) -> OutBuffer<'_, Vec<u8>> {
    output.reserve(OUTPUT_ROOM);
    let length = output.len();
    OutBuffer::around_pos(output, length)
}

/// A gzip stream that begins with this input.
fn gzip_stream(input: &[u8]) -> io::Result<CodingWriter> {
    let mut tables = spare_tables::take_deflate();
    let mut output = GzipOutput::new();
    output.deflate(&mut tables, input, FlushCompress::None)?;
    Ok(CodingWriter::Gzip(tables, output))
}

impl GzipOutput {
    fn new() -> GzipOutput {
        GzipOutput { bytes: GZIP_HEADER.to_vec(), checksum: Crc::new() }
    }

    fn deflate(
        &mut self,
        tables: &mut Compress,
        mut input: &[u8],
        flush: FlushCompress,
    ) -> io::Result<()> {
        self.checksum.update(input);

        loop {
            self.bytes.reserve(OUTPUT_ROOM);
            let before = tables.total_in();
            let status = tables.compress_vec(input, &mut self.bytes, flush)?;
            input = &input[(tables.total_in() - before) as usize..];

            // Room left in the output shows that the encoder is done, because only a full buffer
            // stops it early.
            let has_room = self.bytes.len() < self.bytes.capacity();
            if status == Status::StreamEnd || input.is_empty() && has_room {
                return Ok(());
            }
        }
    }

    fn with_trailer(mut self) -> Vec<u8> {
        self.bytes.extend(self.checksum.sum().to_le_bytes());
        self.bytes.extend(self.checksum.amount().to_le_bytes());
        self.bytes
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

        let mut tables = spare_tables::take_deflate();
        // A sync flush ends at a byte boundary and writes no final block, so any block may follow.
        self.output.deflate(&mut tables, &input, FlushCompress::Sync)?;
        spare_tables::keep_deflate(tables);
        Ok(())
    }

    fn finish(mut self) -> io::Result<Vec<u8>> {
        self.flush()?;
        self.output.bytes.extend(LAST_DEFLATE_BLOCK);
        Ok(self.output.with_trailer())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use rand::{Rng, SeedableRng};

    use super::*;

    fn encoders() -> impl Iterator<Item = Encoder> {
        let usual = Coding::ALL.map(|coding| Encoder::new(coding, None, None).unwrap());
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
    fn flushed_compressed_data_is_immediately_decodable() {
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
    fn reused_encoder_produces_identical_output() {
        let page = "one line of a page\n".repeat(1_000);
        let other = "another line\n".repeat(30_000);
        for coding in Coding::ALL {
            let compress = |text: &str, is_known: bool| {
                let length = is_known.then_some(text.len() as u64);
                let sent = Encoder::new(coding, length, None).unwrap().whole(text.as_bytes());
                let sent = sent.unwrap();
                assert!(io::read_to_string(decoder(coding, &sent)).unwrap() == text, "{coding:?}");
                sent
            };
            let first = compress(&page, true);
            compress(&other, false);
            compress("", true);
            Encoder::gzip_in_parts().whole(other.as_bytes()).unwrap();
            assert_eq!(compress(&page, true), first, "{coding:?}");
        }
    }

    #[test]
    fn gzip_buffers_body_only_up_to_limit() {
        for length in [1, MAX_COLLECTED_BYTES, MAX_COLLECTED_BYTES + 1, 10 * MAX_COLLECTED_BYTES] {
            // Noise gives the largest output.
            let mut body = vec![0; length];
            rand_chacha::ChaCha8Rng::seed_from_u64(2).fill_bytes(&mut body);
            for announced in [None, Some(length as u64)] {
                let mut encoder = Encoder::new(Coding::Gzip, announced, None).unwrap();
                body.chunks(10_000).for_each(|part| encoder.write(part).unwrap());
                let mut sent = encoder.take(1_000).unwrap_or_default().to_vec();
                assert_eq!(sent.is_empty(), length <= MAX_COLLECTED_BYTES, "{length}");
                sent.extend(encoder.finish().unwrap());
                let mut read = Vec::new();
                decoder(Coding::Gzip, &sent).read_to_end(&mut read).unwrap();
                assert!(read == body, "{length} bytes, announced as {announced:?}");
            }
        }
    }

    #[test]
    fn gzip_skips_copy_only_for_small_unsplit_body() {
        let mut encoder = Encoder::new(Coding::Gzip, None, None).unwrap();
        assert!(encoder.takes_whole(MAX_COLLECTED_BYTES));
        assert!(!encoder.takes_whole(MAX_COLLECTED_BYTES + 1));
        encoder.write(b"first").unwrap();
        assert!(!encoder.takes_whole(1));
        encoder.flush().unwrap();
        assert!(!encoder.takes_whole(1));
    }

    #[test]
    fn compression_round_trips_for_any_chunk_size() {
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
