//! PostgreSQL connection strings; the properties are in `src/postgres/libpq/fuzz.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| quorumlock::fuzz_postgres_url(text));
