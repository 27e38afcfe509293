//! PostgreSQL connection strings: parsing never panics, and a password stays in its own field.
#![no_main]

#[path = "../src/postgres/conninfo.rs"]
mod conninfo;

libfuzzer_sys::fuzz_target!(|text: &str| {
    for prefix in ["", "postgres://", "postgres://host?"] {
        drop(conninfo::parse(&format!("{prefix}{text}")));
    }
    // A password that spells out a parameter makes a different, valid URL.
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8_lossy();
    let keys = conninfo::KEYS.iter().map(|(key, _)| *key);
    let mut keys = keys.chain(["keepalives_count"]);
    if keys.any(|key| decoded.contains(&format!("{key}="))) {
        return;
    }
    match conninfo::parse(&format!("postgres://user:{text}zq@host:1/db")) {
        Ok(mut params) => {
            params.remove("password");
            assert_eq!(Ok(params), conninfo::parse("postgres://user@host:1/db"));
        }
        Err(error) => assert!(!error.contains("zq")),
    }
});
