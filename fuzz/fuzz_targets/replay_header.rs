//! The header with which a target asks for a replay.
//!
//! The checks are in `src/proxy/fuzzing/replay_header.rs`; `cargo test` runs them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::replay_header::check(bytes);
});
