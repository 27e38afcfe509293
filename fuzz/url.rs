//! URLs: parsing never panics, and whatever a password contains, it changes nothing that is shown.
#![no_main]

use quorumlock::MasterAddress;

libfuzzer_sys::fuzz_target!(|text: &str| {
    for scheme in ["", "redis://", "redis://host?", "unix:///"] {
        let address = MasterAddress::from(format!("{scheme}{text}"));
        assert!(!address.warnings().concat().contains(char::is_control));
    }
    let address = MasterAddress::from(format!("redis://user:zq{text}zq@host:1"));
    assert!(address.warnings().is_empty());
    match address.connection_info() {
        Ok(info) => assert_eq!(info.addr().to_string(), "host:1"),
        Err(error) => assert!(!error.to_string().contains("zq")),
    }
});
