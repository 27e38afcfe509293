//! Master lists and durations: parsing never panics, and no master disappears.
#![no_main]

use quorumlock::config::{MasterList, parse_duration};
use quorumlock::{MasterAddress, any::Locks};

libfuzzer_sys::fuzz_target!(|text: &str| {
    drop(parse_duration(text));
    let urls = match text.parse::<MasterList>() {
        Ok(list) => list.urls(),
        Err(error) => return assert!(!error.to_string().contains(char::is_control)),
    };
    assert!(!urls.is_empty());
    for url in &urls {
        assert!(Locks::is_postgres(url) || MasterAddress::from(url).connection_info().is_ok());
    }
    // A master that is appended is either counted or refused, unless a comment hides it.
    let separators = if text.contains('#') { "\n" } else { "\n,; " };
    for separator in separators.chars() {
        if let Ok(longer) = format!("{text}{separator}redis://last").parse::<MasterList>() {
            assert_eq!(
                longer.urls().split_last(),
                Some((&"redis://last".to_owned(), &*urls))
            );
        }
    }
});
