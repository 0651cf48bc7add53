//! Keeps the tables of finished encoders on each thread, so that later bodies can reuse them.
//!
//! Allocating new zstd tables takes longer than compressing 100 KiB, because their memory comes
//! from the kernel page by page. A thread keeps about 5 MiB at most.

use std::cell::RefCell;
use std::io;

use flate2::{Compress, Compression};
use libdeflater::{CompressionLvl, Compressor};
use zstd::stream::raw::{self, CParameter, Operation};

/// The base-2 logarithm of the compression window of 256 KiB.
pub(super) const WINDOW_LOG: u32 = 18;
const ZSTD_LEVEL: i32 = 3;
/// The zlib-rs level whose output is about as large as that of zlib's level 4
/// (`benches/compression.py`).
const DEFLATE_LEVEL: Compression = Compression::new(3);
/// The libdeflate level whose output is about as large as that of `DEFLATE_LEVEL`.
const COMPLETE_GZIP_LEVEL: i32 = 2;
/// The most spare tables per coding and thread. Most bodies are compressed without a pause, so a
/// thread seldom needs more.
const SPARES_MAX: usize = 2;

thread_local! {
    static ZSTD: RefCell<Vec<raw::Encoder<'static>>> = const { RefCell::new(Vec::new()) };
    static DEFLATE: RefCell<Vec<Compress>> = const { RefCell::new(Vec::new()) };
    static COMPLETE_GZIP: RefCell<Compressor> = RefCell::new(Compressor::new(
        CompressionLvl::new(COMPLETE_GZIP_LEVEL).expect("libdeflate has the levels 0 to 12"),
    ));
}

/// Compresses a complete body with gzip. The call never yields, so a thread needs only one set of
/// tables.
pub(super) fn gzip_complete(body: &[u8]) -> io::Result<Vec<u8>> {
    COMPLETE_GZIP.with_borrow_mut(|tables| {
        let mut output = vec![0; tables.gzip_compress_bound(body.len())];
        let length = tables.gzip_compress(body, &mut output).map_err(io::Error::other)?;
        // Copy the output to free its unused capacity, because it may stay in memory until a slow
        // client reads it.
        Ok(output[..length].to_vec())
    })
}

/// Returns tables for a new zstd frame. A known `length` makes them smaller, and must be exact.
pub(super) fn take_zstd(length: Option<u64>) -> io::Result<raw::Encoder<'static>> {
    let mut tables = match ZSTD.with_borrow_mut(Vec::pop) {
        Some(spare) => spare,
        None => {
            let mut new = raw::Encoder::new(ZSTD_LEVEL)?;
            new.set_parameter(CParameter::WindowLog(WINDOW_LOG))?;
            new
        }
    };

    tables.reinit()?;
    tables.set_pledged_src_size(length)?;
    Ok(tables)
}

/// Tables for a new deflate stream without a header.
pub(super) fn take_deflate() -> Compress {
    let Some(mut tables) = DEFLATE.with_borrow_mut(Vec::pop) else {
        return Compress::new(DEFLATE_LEVEL, false);
    };
    tables.reset();
    tables
}

/// Keeps zstd tables for reuse, if there is room.
pub(super) fn keep_zstd(tables: raw::Encoder<'static>) {
    ZSTD.with_borrow_mut(|spares| keep(spares, tables));
}

/// Keeps deflate tables for reuse, if there is room.
pub(super) fn keep_deflate(tables: Compress) {
    DEFLATE.with_borrow_mut(|spares| keep(spares, tables));
}

fn keep<T>(spares: &mut Vec<T>, tables: T) {
    if spares.len() < SPARES_MAX {
        spares.push(tables);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_reuses_bounded_number_of_compressors() {
        let many: Vec<_> = (0..5).map(|_| (take_zstd(None).unwrap(), take_deflate())).collect();
        for (zstd, deflate) in many {
            keep_zstd(zstd);
            keep_deflate(deflate);
        }
        let kept = || [ZSTD.with_borrow(Vec::len), DEFLATE.with_borrow(Vec::len)];
        assert_eq!(kept(), [SPARES_MAX; 2]);
        let _taken = (take_zstd(None).unwrap(), take_deflate());
        assert_eq!(kept(), [SPARES_MAX - 1; 2]);
    }
}
