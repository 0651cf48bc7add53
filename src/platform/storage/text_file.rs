//! Reads the text files that users provide, and decodes them with `file_text`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use tradewind_model::text::file_text;

/// Reads a file as text.
pub fn read(path: &Path) -> io::Result<String> {
    read_from(File::open(path)?)
}

/// Reads a stream, such as standard input, as text. An invalid encoding is `InvalidData`.
pub fn read_from(mut source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.read_to_end(&mut bytes)?;
    file_text::decode(bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}
