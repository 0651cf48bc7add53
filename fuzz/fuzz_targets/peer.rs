//! What peers send: digests, heads, lists, deltas.
//!
//! The claims stand in `src/control/messages/fuzzing.rs`, where the ordinary tests run them over the seeds.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tradewind_control::messages::fuzzing::peer(bytes);
});
