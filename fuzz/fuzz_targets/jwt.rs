//! Tokens and key sets of the filter `jwt`.
//!
//! The checks are in `src/proxy/fuzzing/jwt.rs`; `cargo test` runs them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::jwt::check(bytes);
});
