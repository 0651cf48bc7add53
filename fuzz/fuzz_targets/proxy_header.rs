//! The header of the PROXY protocol.
//!
//! The checks are in `src/proxy/fuzzing/proxy_header.rs`; `cargo test` runs them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::proxy_header::check(bytes);
});
