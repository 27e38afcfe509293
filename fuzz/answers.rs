//! What a server answers, and the URL it is found by: `src/fuzz.rs` says what must hold.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorumlock::fuzz(bytes));
