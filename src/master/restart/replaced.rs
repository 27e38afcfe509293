//! The record of what a quarantine has [replaced](Replaced), which holders need to reclaim their locks.
//!
//! It is a loaded script whose text names both. A key would need a new permission, and 0.2.0 reads the
//! marker and the cause only in their present forms. A holder knows which records it accepts, so it
//! need only ask whether one of those exists.

use super::roll::TRACE_PREFIX;
use crate::master::ask;
use crate::quorum::{Marker, Offer, Replaced};
use redis::Cmd;
use sha1_smol::Sha1;

/// Records that `quarantine` has `replaced` this in `database`. Every user may run a script, but some
/// proxies only with a key.
pub(crate) fn record(
    marker_key: &[u8],
    database: i64,
    quarantine: Marker,
    replaced: Replaced,
) -> Cmd {
    let text = text_of(database, quarantine, replaced);
    ask(&[b"EVAL", text.as_bytes(), b"1", marker_key])
}

/// Asks for the records that `offer` accepts. [`has_trace`](super::roll::has_trace) reads the reply.
pub(crate) fn find(database: i64, offer: &Offer) -> Cmd {
    let mut cmd = ask(&[b"SCRIPT", b"EXISTS"]);
    for replaced in offer.harmless() {
        let text = text_of(database, offer.quarantine, replaced);
        cmd.arg(Sha1::from(text).digest().to_string());
    }
    cmd
}

fn text_of(database: i64, quarantine: Marker, replaced: Replaced) -> String {
    let (run_id, since) = (quarantine.run_id, quarantine.since.as_millis());
    let earlier = match replaced {
        Replaced::Unadmitted => "none".to_owned(),
        Replaced::Admission(run_id, since) => format!("{run_id} {}", since.as_millis()),
    };
    format!("{TRACE_PREFIX} quorumlock:quarantine:{database} {run_id} {since} after {earlier}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Other releases compute the hashes of these texts.
    #[test]
    fn the_text_is_part_of_the_stored_format() {
        let [earlier, quarantine] = ["member a 0 60000", "member b 5000 60000"]
            .map(|text| Marker::parse(text.as_bytes()).unwrap());

        for (stored, end) in [(None, "none"), (Some(earlier), "a 0")] {
            assert_eq!(
                text_of(3, quarantine, Replaced::of(stored)),
                format!("return redis.call('TIME') -- quorumlock:quarantine:3 b 5000 after {end}")
            );
        }
    }
}
