//! Properties of the parsers: no server reply or user input causes a panic, a false grant or a
//! leaked password.
//!
//! Compiled only for property tests and for the fuzzer in `fuzz/`.

use crate::guarded;
use crate::master::commands::parse::{self, Acquired};
use crate::master::{
    Fault, Key, Keys, MasterAddress, ServerReport, info_field, parse_push, swapped,
};
use redis::{PushInfo, Value};

/// A password that may occur in the input, but never in the output.
const SECRET: &str = "s3cret";

/// Feeds `bytes` to every reply parser.
///
/// # Panics
/// If a parser misinterprets the reply.
pub(crate) fn answer(bytes: &[u8]) {
    let Ok(value) = redis::parse_redis_value(bytes) else {
        return;
    };
    if let Value::Push { kind, data } = value {
        let _push = parse_push(PushInfo { kind, data });
        return;
    }
    let answer = value.extract_error().map_err(Fault::from_redis);
    let (a, b) = (Key::from(b"a".as_slice()), Key::from(b"b".as_slice()));
    check_acquisition_reply(&answer, &Keys::One(Key::clone(&a)), &Value::Okay);
    check_acquisition_reply(&answer, &Keys::of(vec![a, b]), &Value::Int(0));
    let is_status = matches!(answer, Ok(Value::Int(-1..=1)));
    assert_eq!(parse::raised(&answer).is_ok(), is_status);
    // These two treat WRONGTYPE as "not our lock".
    assert!(parse::extend(&answer).is_ok() == is_status || answer.is_err());
    let is_count = matches!(answer, Ok(Value::Int(0..)));
    assert!(parse::delete(&answer).is_ok() == is_count || answer.is_err());
    if let Err(fault) = &answer {
        let output = fault.clone().without(SECRET);
        let output = format!(
            "{output} {output:?} {:?}",
            std::error::Error::source(&output)
        );
        assert!(!output.contains(SECRET), "{output}");
        assert!(!fault.to_string().contains(['\n', '\r']), "{fault}");
    }
    if let Ok(value) = &answer {
        let _read = guarded::read(value.clone(), &[b"ZMPOP"]);
        let _marker = swapped(value);
        let _report = ServerReport::parse(value.as_sequence().unwrap_or_default());
    }
}

/// Only one exact reply is a grant. A fenced grant needs a counter for each key.
fn check_acquisition_reply(answer: &Result<Value, Fault>, keys: &Keys, grant: &Value) {
    let granted = matches!(parse::acquired(answer, keys), Ok(Acquired::Granted));
    assert_eq!(granted, answer.as_ref().ok() == Some(grant));
    match parse::counted(answer, keys) {
        Ok(Acquired::Counted { counters, .. }) => assert_eq!(counters.len(), keys.as_slice().len()),
        Ok(Acquired::Denied { place }) => assert!(place < keys.as_slice().len()),
        Ok(Acquired::Granted | Acquired::Joined { .. }) => {
            unreachable!("a fenced grant has numbers")
        }
        Err(_) => {}
    }
}

/// Parses `text` as a master's address and as `INFO` output.
///
/// # Panics
/// If a password leaks.
pub(crate) fn text(text: &str) {
    let address = MasterAddress::from(text);
    let output = match address.clone().resolve() {
        Ok((endpoint, shown)) => format!("{endpoint:?} {shown}"),
        Err(reason) => reason,
    };
    // In a host name or socket path, the same text is not a password and may be shown.
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let is_socket = scheme.to_ascii_lowercase().ends_with("unix");
    let may_hold_login = if is_socket {
        rest.split('/').next().unwrap_or_default()
    } else {
        rest
    };
    let parts: Vec<_> = may_hold_login.split(SECRET).skip(1).collect();
    let is_password = !parts.is_empty() && parts.iter().all(|after| after.starts_with('@'));
    let output = format!("{address:?} {output}");
    assert!(!is_password || !output.contains(SECRET), "{output}");
    for field in ["run_id", "role", "redis_version"] {
        let value = info_field(text, field);
        assert!(value.is_none_or(|value| text.contains(&value)));
    }
}

#[cfg(test)]
mod tests {
    use super::{answer, text};
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    /// A fixed seed and case count, unless the environment overrides them.
    fn config() -> Config {
        let defaults = Config::default();
        Config {
            cases: defaults.cases.saturating_mul(8),
            rng_seed: match defaults.rng_seed {
                RngSeed::Random => RngSeed::Fixed(0x5eed_0002),
                fixed @ RngSeed::Fixed(_) => fixed,
            },
            failure_persistence: None,
            ..defaults
        }
    }

    /// Random sequences of valid and malformed RESP fragments.
    fn wire() -> impl Strategy<Value = Vec<u8>> {
        let line = |text: &'static [u8]| Just(text.to_vec());
        let part = prop_oneof![
            4 => (0_u8..7, prop::sample::select(vec![b'*', b'%', b'>', b'~', b'|']))
                .prop_map(|(count, mark)| format!("{}{count}\r\n", char::from(mark)).into_bytes()),
            3 => prop_oneof![-3_i64..4, any::<i64>()].prop_map(|number| format!(":{number}\r\n").into_bytes()),
            3 => prop::collection::vec(any::<u8>(), 0..12).prop_map(|text| bulk(&text)),
            2 => "(member|fresh|seen|own) [0-9a-f]{1,41} [0-9]{1,21} -?[0-9]{1,6}".prop_map(|text| bulk(text.as_bytes())),
            2 => "[0-9a-f]{40}|[0-9]{1,21}".prop_map(|text| bulk(text.as_bytes())),
            2 => "-[A-Z]{0,10} ?[ -~]{0,20}(s3cret)?[\\PC]{0,9}\r\n".prop_map(String::into_bytes),
            1 => prop::sample::select(vec!["message", "subscribe", "quorumlock:free:a"])
                .prop_map(|text| bulk(text.as_bytes())),
            1 => prop_oneof![line(b"+OK\r\n"), line(b"_\r\n"), line(b"$-1\r\n"), line(b"#t\r\n"), line(b",nan\r\n")],
            1 => prop::collection::vec(any::<u8>(), 0..6),
        ];
        prop::collection::vec(part, 1..9).prop_map(|parts| parts.concat())
    }

    fn bulk(text: &[u8]) -> Vec<u8> {
        let head = format!("${}\r\n", text.len()).into_bytes();
        [&head, text, b"\r\n"].concat()
    }

    fn url() -> impl Strategy<Value = String> {
        let schemes = vec![
            "redis",
            "REDIS",
            "rediss",
            "unix",
            "valkey",
            "redis+unix",
            "http",
            "",
        ];
        let scheme = prop::sample::select(schemes);
        let fragment = "[a-z0-9:/?#%@\\[\\] .é-]{0,8}";
        (scheme, fragment, fragment, any::<bool>()).prop_map(|(scheme, before, after, secret)| {
            let secret = if secret { ":s3cret@" } else { "" };
            format!("{scheme}://{before}{secret}{after}")
        })
    }

    proptest! {
        #![proptest_config(config())]

        #[test]
        #[cfg_attr(debug_assertions, ignore = "slow")]
        fn no_reply_is_misinterpreted(bytes in wire()) {
            answer(&bytes);
        }

        #[test]
        fn no_url_leaks_its_password(url in url()) {
            text(&url);
        }

        #[cfg(feature = "postgres")]
        #[test]
        fn a_postgres_password_stays_in_its_field(password in "[a-z0-9:/?#%@&=, ]{0,12}") {
            crate::postgres::fuzz::connection_string(&password);
        }

        #[test]
        #[cfg_attr(debug_assertions, ignore = "slow")]
        fn no_text_causes_a_panic(words in "(run_id|role|redis_version)?:?\\PC{0,30}(\r\n)?\\PC{0,30}") {
            text(&words);
        }
    }
}
