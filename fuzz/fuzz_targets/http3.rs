//! The stream of a request over HTTP/3.
//!
//! The claims stand in `src/proxy/fuzzing/http3.rs`, where the ordinary tests run them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_proxy::fuzzing::http3(bytes);
});
