//! The hello of a TLS client.
//!
//! The checks are in `src/proxy/fuzzing/hello.rs`; `cargo test` runs them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::hello::check(bytes);
});
