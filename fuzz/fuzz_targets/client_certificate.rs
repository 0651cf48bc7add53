//! The verification of client certificates, above all those of X.509 version 1.
//!
//! The checks are in `src/proxy/fuzzing/client_certificate.rs`; `cargo test` runs them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::client_certificate::check(bytes);
});
