//! The unidirectional streams of an HTTP/3 client.
//!
//! The checks are in `src/proxy/fuzzing/control_stream.rs`; `cargo test` runs them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::control_stream::check(bytes);
});
