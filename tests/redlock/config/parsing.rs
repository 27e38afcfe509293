//! Master lists, URLs, prefixes and durations, without a server.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use quorumlock::__private::check_prefix;
use quorumlock::config::MasterList;
use quorumlock::{MasterAddress, Redlock};

const CLEAN: [&str; 3] = ["redis://a:1", "redis://b:2", "redis://c:3"];

fn parse(text: &str) -> MasterList {
    text.parse()
        .unwrap_or_else(|error| panic!("{text:?}: {error}"))
}

#[test]
fn ordinary_lists_equal_the_clean_one() {
    for text in [
        "redis://a:1,redis://b:2,redis://c:3",
        "redis://a:1 , redis://b:2,\tredis://c:3\r",
        "redis://a:1 redis://b:2\u{a0}redis://c:3",
        "redis://a:1;redis://b:2; redis://c:3",
        "redis://a:1\rredis://b:2\r\n\nredis://c:3\n",
        "redis://a:1,\nredis://b:2,\nredis://c:3\n",
        "\"redis://a:1\", 'redis://b:2' “redis://c:3”",
        "\"redis://a:1,redis://b:2,redis://c:3\"",
        "a:1,b:2 'c:3'",
        "REDIS://a:1,b:2;c:3",
        "\u{feff}# ours, it's\nredis://a:1 # ops@example.com\nredis://b:2, #b\n#redis://:x@old\nc:3 #c",
    ] {
        let list = parse(text);
        assert_eq!(list.urls(), CLEAN, "{text:?}");
        assert!(list.warnings().is_empty(), "{text:?}");
    }
}

#[test]
fn separators_inside_a_url_do_not_split_it() {
    for url in [
        "redis://a:1?timeout=5",
        "redis://a:1?timeout=5;retries=3",
        "redis://:pa;ss@a:1",
        "redis://user:pa, ss@a:1",
        "redis://:P@ss;word@a:1",
        "redis://:it's\"@a:1",
        "redis://[::1]:1/2",
        "unix:///my sockets/a,b.sock?db=2&pass=a;b",
        "postgres://u:p@a:5432,b:5432/app?options=-c x=1",
    ] {
        for separator in [",", " ", "; ", "\n"] {
            assert_eq!(parse(&[url; 3].join(separator)).urls(), [url; 3]);
        }
    }
    assert_eq!(parse("redis://:pw\n@a:1").urls(), ["redis://:pw@a:1"]);
    assert_eq!(parse("unix:///a b:2").urls(), ["unix:///a", "redis://b:2"]);
}

#[test]
fn ambiguous_lists_are_refused() {
    for (text, cause) in [
        ("redis://a:1,,", "master 2: the entry is empty"),
        (",redis://a:1", "master 1: the entry is empty"),
        ("redis://a:1, ,redis://c:3", "empty"),
        ("redis://a:1;;", "empty"),
        ("unix:///a,,", "empty"),
        ("unix:///a,\"\"", "empty"),
        ("redis://a:1 \"\" ''", "empty"),
        ("\x1b[32mredis://a:1", "colour codes"),
        ("# nothing\n", "the list is empty"),
        ("redis://a:1,$B", "master 2: not a URL"),
        ("redis://a?timeout=5 b c", "master 2: not a URL"),
        ("redis://:pw@a:1,b:2", "does not inherit"),
        ("redis://a:1/2 b:2", "does not inherit"),
        ("redis://:pw@a:1,:pw@b:2", "one URL or several"),
        ("redis://a:1?x=1|redis://b:2", "several addresses"),
        ("\"redis://a:1", "quotes"),
        (&"a:1 ".repeat(65), "at most 64"),
    ] {
        let error = text.parse::<MasterList>().expect_err(text);
        assert!(error.to_string().contains(cause), "{text}: {error}");
    }
}

#[test]
fn connection_strings_of_other_clients_are_accepted_or_translated() {
    for driver in [
        "postgresql+psycopg",
        "postgresql+psycopg_async",
        "POSTGRES+pg8000",
    ] {
        let url = format!("{driver}://u:p@a,b/d");
        assert_eq!(parse(&url).urls(), ["postgresql://u:p@a,b/d"]);
        assert!(quorumlock::any::Locks::is_postgres(&url));
    }
    for (text, expected) in [
        (
            "a.example:6380,password=s3cret/x=,ssl=True,abortConnect=False",
            "write rediss://:PASSWORD@a.example:6380, with %2F",
        ),
        (
            "a.example, ssl=true, user=s3cret, password=s3cret, defaultDatabase=2",
            "write rediss://USER:PASSWORD@a.example:6380/2,",
        ),
        ("a:7000,ssl=False", "write redis://a:7000"),
        ("jdbc:postgresql://h/d?password=s3cret", "remove the jdbc:"),
        ("host=h password=s3cret", "write postgres://"),
        ("Server=h;Password=s3cret", "write postgres://"),
    ] {
        let listed = text.parse::<MasterList>().unwrap_err().to_string();
        assert!(listed.starts_with("master 1: "), "{listed}");
        let single = MasterAddress::from(text).connection_info().unwrap_err();
        for error in [listed, single.to_string()] {
            assert!(
                error.contains(expected) && !error.contains("s3cret"),
                "{text}: {error}"
            );
        }
    }
}

#[test]
fn ambiguous_urls_are_refused_by_the_builder() {
    for (url, cause) in [
        ("redis://a:1?db=2", "/2 for database 2, or /0"),
        ("redis://a:1/3?database=2", "/2 for database 2, or /3"),
        ("redis://a:1?x=1;DB=2", "/2"),
        ("unix:///a?database=2", "?db=2"),
        ("redis://a:1?ssl=true", "rediss://"),
        ("redis://a:1?TLS=1", "rediss://"),
        ("redis://a:1?ssl", "rediss://"),
        ("redis://a:1?sslmode=require", "rediss://"),
        ("redis://:P@ssw0rd#1@a:1", "%23"),
        ("redis://user:123?4@a:1", "%3F"),
        ("redis://a:1?timeout=5 redis://b:2", "several addresses"),
        ("redis://a:1?timeout=5,b:2", "several addresses"),
        ("redis://a:1,redis://b:2", "several addresses"),
        ("redis://a:0", "port"),
        ("redis://${HOST}:1", "its host"),
    ] {
        let error = MasterAddress::from(url).connection_info().expect_err(url);
        assert!(error.to_string().contains(cause), "{url}: {error}");
        let built = Redlock::builder().master(url).build();
        assert!(built.unwrap_err().is_bad_configuration());
    }
}

#[test]
fn what_has_no_effect_gets_a_warning() {
    for (text, expected) in [
        ("redis://a:1,redis://b:2,", Some("has 2 masters")),
        (
            "redis://a:1?timeout=5",
            Some("master 1: the URL parameter 'timeout'"),
        ),
        ("unix:///a?pass=sec&ret", Some("a URL parameter")),
        ("redis://a:1#main", Some("after #")),
        ("redis://secret@a:1", Some("without a password")),
        ("redis://a:", Some("6379")),
        ("redis://a:1/2?db=2&ssl=false&protocol=3", None),
        ("unix:///a?db=2&user=u&pass=p", None),
    ] {
        match (parse(text).warnings(), expected) {
            ([warning], Some(part)) => assert!(warning.contains(part), "{warning}"),
            ([], None) => {}
            (warnings, _) => panic!("{text}: {warnings:?}"),
        }
    }
}

#[test]
fn files_are_read_in_the_encodings_of_editors() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |bytes: &[u8]| {
        std::fs::write(&file, bytes).unwrap();
        MasterList::from_file(&file)
    };
    let text = "\u{feff}# Zürich\r\na:1\r\nb:2\r\nc:3";
    for bytes in [
        text.as_bytes().to_vec(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        b"# Z\xfcrich\na:1\nb:2\nc:3".to_vec(),
    ] {
        let list = read(&bytes).unwrap();
        assert_eq!(list.urls(), CLEAN);
        assert!(list.lines().eq(2..=4));
    }
    assert_eq!(read(b"\nredis://:\xfc@a:1").unwrap_err().line(), Some(2));
}

#[test]
fn a_prefix_with_leftovers_of_an_environment_file_is_refused() {
    for prefix in ["app:\r", "app:\n", "app: ", "\u{feff}app:", "\"app:\""] {
        assert!(check_prefix(prefix.as_bytes()).is_err(), "{prefix:?}");
    }
    for prefix in [&b"app:"[..], b"my app:", b"{it's}:", b"\xff"] {
        assert_eq!(check_prefix(prefix), Ok(()));
    }
}

#[cfg(feature = "durations")]
#[test]
fn durations_are_parsed_or_explained() {
    use quorumlock::config::parse_duration;
    for (millis, spellings) in [
        (0, "0|0s|0.0"),
        (500, "500ms|.5s|500MS"),
        (1_500, "1.5s|1,5s|PT1.5S"),
        (
            30_000,
            "30s|30 s|30S|PT30S|30 seconds|'30s'|30s\r|30\u{a0}s",
        ),
        (60_000, "1m00s|1min"),
        (90_000, "1m30s|1m 30s|1.5m|00:01:30"),
        (300_000, "5min|5m"),
        (86_400_000, "24h|1d|P1D"),
        (u64::MAX, "18446744073709551615ms"),
    ] {
        for text in spellings.split('|') {
            assert_eq!(
                parse_duration(text),
                Ok(crate::support::ms(millis)),
                "{text:?}"
            );
        }
    }
    for (cause, spellings) in [
        ("has no unit", "30|1.5|100"),
        ("thousands", "1,500ms"),
        ("not a duration", "|s|.|-5s|5s ago|1m30|1:30|1 month|٣s"),
        ("too long", "18446744073709551616ms|18446744073709551615h"),
    ] {
        for text in spellings.split('|') {
            let error = parse_duration(text).expect_err(text);
            assert!(error.to_string().contains(cause), "{text}: {error}");
        }
    }
}

proptest! {
    #![proptest_config(Config {
        cases: 4_000,
        rng_seed: RngSeed::Fixed(14),
        failure_persistence: None,
        ..Config::default()
    })]

    /// The password is made of `zq`, `777` and URL delimiters. `Debug` shows the same addresses
    /// that the resolver gets, so this covers name lookups too.
    #[test]
    #[ignore = "slow"]
    fn no_part_of_a_password_is_shown(
        user in "(user)?",
        password in "((zq|777)[@#/?:,; %&='\"\\[\\]\\\\]{0,2}){1,5}",
    ) {
        let url = format!("redis://{user}:{password}@host:1");
        let address = MasterAddress::from(&url);
        let list = format!("{url},{url}").parse::<MasterList>();
        let warnings = list.as_ref().map(MasterList::warnings);
        let shown = format!("{address:?} {:?} {list:?} {warnings:?}", address.warnings());
        prop_assert!(!shown.contains("zq") && !shown.contains("777"), "{}", shown);
        prop_assert!(list.is_err() || list.unwrap().urls() == [&*url; 2]);
    }
}
