//! What a target sends over HTTP/1.1.
//!
//! The checks are in `src/proxy/fuzzing/response.rs`; `cargo test` runs them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::response::check(bytes);
});
