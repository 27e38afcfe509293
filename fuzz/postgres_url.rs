//! PostgreSQL connection strings; the properties are in `src/postgres/fuzz.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| quorumlock::fuzz_postgres_url(text));
