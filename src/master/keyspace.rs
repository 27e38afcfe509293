//! Reads the section `keyspace` of `INFO`, which has a line for each database that is not empty.

use super::net::connect::{field_text, version_number};
use crate::quorum::KeyTable;
use redis::InfoDict;
use std::collections::BTreeMap;

/// One database's line. A count is `None` if the server reports no such number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyCounts {
    /// All keys.
    pub keys: Option<u64>,
    /// The keys that have an expiry.
    pub expires: Option<u64>,
}

/// The databases that a reply to `INFO` lists, by their numbers.
pub fn databases(info: &str) -> BTreeMap<i64, KeyCounts> {
    let info = InfoDict::new(info);
    let database = |name: &String| {
        let number = name.strip_prefix("db")?.parse().ok()?;
        let line: String = info.get(name)?;
        let count = |label| {
            let digits = line.split(',').find_map(|part| part.strip_prefix(label));
            digits?.trim().parse().ok()
        };

        let counts = KeyCounts {
            keys: count("keys="),
            expires: count("expires="),
        };
        Some((number, counts))
    };
    info.keys().filter_map(database).collect()
}

/// The kind of table in which a server with this `server` section keeps each database's keys.
pub(crate) fn key_table(server: &str) -> KeyTable {
    let version = |name| field_text(server, name).map(version_number);
    match (version("valkey_version"), version("redis_version")) {
        (Some(valkey), _) if valkey >= (8, 1) => KeyTable::Valkey,
        (None, Some((6, 0))) => KeyTable::Redis6_0,
        _ => KeyTable::Redis,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_has_its_own_counts() {
        let info = "# Persistence\r\ndbfilename:dump.rdb\r\n\r\n# Keyspace\r\n\
                    db1:keys=7,expires=2,avg_ttl=9,subexpiry=1\r\n\
                    db10:keys=3,expires=0,keys_with_volatile_items=1\r\n\
                    db2:keys=many\r\n";
        let counts = |keys, expires| KeyCounts { keys, expires };

        let expected = [
            (1, counts(Some(7), Some(2))),
            (2, counts(None, None)),
            (10, counts(Some(3), Some(0))),
        ];
        assert_eq!(databases(info), BTreeMap::from(expected));
        assert_eq!(databases("# Keyspace\r\n"), BTreeMap::new());
    }
}
