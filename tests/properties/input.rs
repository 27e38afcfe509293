//! Key validation (R28), and master sets compared with a reference set.

use crate::strategies::config;
use proptest::prelude::*;
use quorumlock::quorum::{BadInput, MAX_MASTERS, Members, RESERVED_PREFIX, check_key};
use std::collections::BTreeSet;

proptest! {
    #![proptest_config(config())]

    #[test]
    fn case_31_only_empty_and_reserved_keys_are_rejected(
        bytes in prop::collection::vec(any::<u8>(), 0..40), part in 0..=RESERVED_PREFIX.len(),
    ) {
        let key = [&RESERVED_PREFIX[..part], &bytes].concat();
        let expected = if key.is_empty() {
            Err(BadInput::EmptyResource)
        } else if key.starts_with(b"quorumlock:") {
            Err(BadInput::ReservedResource)
        } else {
            Ok(())
        };
        prop_assert_eq!(check_key(&key), expected);
        prop_assert_eq!(check_key(b""), Err(BadInput::EmptyResource));
    }

    #[test]
    fn a_set_of_masters_is_a_set(changes in prop::collection::vec((0..MAX_MASTERS + 70, any::<bool>()), 0..80)) {
        let (mut members, mut reference) = (Members::NONE, BTreeSet::new());
        for (master, inside) in changes {
            if inside {
                members.insert(master);
                reference.extend((master < MAX_MASTERS).then_some(master));
            } else {
                members.remove(master);
                reference.remove(&master);
            }
            prop_assert_eq!(members.contains(master), reference.contains(&master));
        }
        prop_assert_eq!(members.iter().collect::<Vec<_>>(), reference.iter().copied().collect::<Vec<_>>());
        prop_assert_eq!((members.len(), members.is_empty()), (reference.len(), reference.is_empty()));
        let even: Members = (0..MAX_MASTERS).step_by(2).collect();
        let odd: Vec<usize> = reference.into_iter().filter(|master| master % 2 == 1).collect();
        prop_assert_eq!(members.without(even).iter().collect::<Vec<_>>(), odd);
    }
}
