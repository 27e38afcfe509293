//! Parses command replies. An unexpected reply is a protocol fault.

use crate::master::{Fault, FaultKind, Keys};
use crate::quorum::{Deletion, Extension, Fence, Raised};
use redis::Value;

/// A master's reply to an acquisition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Acquired {
    /// All keys were set.
    Granted,
    /// All keys were set, with these fencing counters.
    Counted {
        counters: Vec<Fence>,
        /// One of them is permanent in bounded storage, and so must not be raised in a floor.
        bypasses_floors: bool,
    },
    /// The reader is listed, as one of this many.
    Joined { readers: usize },
    /// The key at this index is held, so none was set.
    Denied { place: usize },
}

/// Parses the reply to an acquisition.
pub(crate) fn acquired(answer: &Result<Value, Fault>, keys: &Keys) -> Result<Acquired, Fault> {
    match (answer, keys) {
        (Ok(Value::Okay), Keys::One(_)) | (Ok(Value::Int(0)), Keys::Set(_)) => {
            Ok(Acquired::Granted)
        }
        (Ok(Value::Nil), Keys::One(_)) => Ok(Acquired::Denied { place: 0 }),
        (Ok(Value::Int(number)), Keys::Set(keys)) => match usize::try_from(*number) {
            Ok(place) if place <= keys.len() => Ok(Acquired::Denied { place: place - 1 }),
            _ => Err(unexpected("an acquisition", &Value::Int(*number))),
        },
        (Ok(other), _) => Err(unexpected("SET", other)),
        (Err(fault), _) => Err(fault.clone()),
    }
}

/// Parses the reply to a reader's acquisition.
pub(crate) fn joined(answer: &Result<Value, Fault>, keys: &Keys) -> Result<Acquired, Fault> {
    match answer {
        Ok(Value::Int(number @ ..0)) => Ok(Acquired::Joined {
            readers: usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX),
        }),
        _ => acquired(answer, keys),
    }
}

/// Parses the reply to a fenced acquisition without floors, whose `INCR` accepts a negative counter.
pub(crate) fn counted(answer: &Result<Value, Fault>, keys: &Keys) -> Result<Acquired, Fault> {
    match floored(answer, keys)? {
        Acquired::Counted {
            bypasses_floors: true,
            ..
        } => Err(counter_overflow()),
        acquired => Ok(acquired),
    }
}

/// Parses the reply to [`acquire_floored`](super::counters::acquire_floored).
pub(crate) fn floored(answer: &Result<Value, Fault>, keys: &Keys) -> Result<Acquired, Fault> {
    let fence = |counter: &Value| match counter {
        Value::Int(number) => Fence::new(number.unsigned_abs()),
        _ => None,
    };
    let counted = |replies: &[Value]| {
        Some(Acquired::Counted {
            counters: replies.iter().map(fence).collect::<Option<_>>()?,
            bypasses_floors: replies.iter().any(|it| matches!(it, Value::Int(..0))),
        })
    };
    let refused = |fault: &Fault| fault.clone().of_counters();
    let answer = answer.as_ref().map_err(refused)?;

    // The script for one key returns its counter or nil. That for a set returns all counters, or
    // the index of a key that is held.
    let acquired = match (answer, keys) {
        (Value::Nil, Keys::One(_)) => Some(Acquired::Denied { place: 0 }),
        (counter @ Value::Int(_), Keys::One(_)) => {
            Some(counted(std::slice::from_ref(counter)).ok_or_else(counter_overflow)?)
        }
        (Value::Array(counters), Keys::Set(keys)) if counters.len() == keys.len() => {
            counted(counters)
        }
        (Value::Int(place), Keys::Set(keys)) => {
            let place = usize::try_from(*place)
                .ok()
                .and_then(|one_based| one_based.checked_sub(1));
            let known = place.filter(|place| *place < keys.len());
            known.map(|place| Acquired::Denied { place })
        }
        _ => None,
    };
    acquired.ok_or_else(|| unexpected("a fenced acquisition", answer))
}

/// Parses the reply to [`raise`](crate::master::raise) or [`spread`](crate::master::spread).
pub(crate) fn raised(answer: &Result<Value, Fault>) -> Result<Raised, Fault> {
    match answer {
        Ok(Value::Int(1)) => Ok(Raised::Raised),
        Ok(Value::Int(0)) => Ok(Raised::NotOurs),
        Ok(Value::Int(-1)) => Ok(Raised::Passed),
        Ok(other) => Err(unexpected("a raise", other)),
        Err(fault) => Err(fault.clone()),
    }
}

/// Parses the reply to a delete. The release script returns 1 plus the number of notified subscribers.
pub(crate) fn delete(answer: &Result<Value, Fault>) -> Result<Deletion, Fault> {
    match answer {
        Ok(Value::Int(1..)) => Ok(Deletion::Deleted),
        Ok(Value::Int(0)) => Ok(Deletion::NotOurs),
        Ok(other) => Err(unexpected("a delete", other)),
        // A key of another type is certainly not our lock.
        Err(fault) if fault.kind() == FaultKind::WrongType => Ok(Deletion::NotOurs),
        Err(fault) => Err(fault.clone()),
    }
}

/// Parses the reply to an extension.
pub(crate) fn extend(answer: &Result<Value, Fault>) -> Result<Extension, Fault> {
    match answer {
        Ok(Value::Int(1)) => Ok(Extension::Extended),
        Ok(Value::Int(0)) => Ok(Extension::Foreign),
        Ok(Value::Int(-1)) => Ok(Extension::Missing),
        Ok(other) => Err(unexpected("an extension", other)),
        Err(fault) if fault.kind() == FaultKind::WrongType => Ok(Extension::Foreign),
        Err(fault) => Err(fault.clone()),
    }
}

/// Turns an error reply, or a missing one, into a fault.
pub(crate) fn into_result(value: Option<Value>) -> Result<Value, Fault> {
    match value {
        Some(value @ (Value::Okay | Value::Nil | Value::Int(_))) => Ok(value),
        Some(value) => value.extract_error().map_err(Fault::from_redis),
        None => Err(Fault::with_detail(
            FaultKind::Protocol,
            "a reply is missing",
        )),
    }
}

/// The elements of a list reply.
pub(crate) fn values(list: Value) -> std::vec::IntoIter<Value> {
    list.into_sequence().unwrap_or_default().into_iter()
}

/// The contents of a string reply.
pub(crate) fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text.as_bytes()),
        _ => None,
    }
}

pub(crate) fn text(value: &Value) -> Option<&str> {
    str::from_utf8(bytes(value)?).ok()
}

fn counter_overflow() -> Fault {
    Fault::with_detail(FaultKind::BadCounter, "it has run out")
}

pub(crate) fn unexpected(what: &str, answer: &Value) -> Fault {
    let kind = match answer {
        Value::Int(number) => format!("the number {number}"),
        Value::SimpleString(_) | Value::BulkString(_) => "a string".to_owned(),
        Value::Array(_) => "a list".to_owned(),
        _ => "something else".to_owned(),
    };
    Fault::with_detail(
        FaultKind::Protocol,
        format!("unexpected reply to {what}: {kind}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::Key;

    fn one() -> Keys {
        Keys::One(Key::from(b"a".as_slice()))
    }

    fn two() -> Keys {
        Keys::of(vec![Key::from(b"a".as_slice()), Key::from(b"b".as_slice())])
    }

    #[test]
    fn a_denied_set_reports_the_conflicting_key() {
        let check = |number, expected| {
            let answer = acquired(&Ok(Value::Int(number)), &two()).ok();
            assert_eq!(answer, expected, "{number}");
        };
        check(0, Some(Acquired::Granted));
        check(1, Some(Acquired::Denied { place: 0 }));
        check(2, Some(Acquired::Denied { place: 1 }));
        check(3, None);
        check(-1, None);
    }

    #[test]
    fn a_fenced_grant_brings_a_number_for_each_key() {
        let numbers = |numbers: &[i64]| {
            Ok(Value::Array(
                numbers.iter().copied().map(Value::Int).collect(),
            ))
        };
        let fences = [1, 9].map(|number| Fence::new(number).unwrap());
        let check = |answer, keys: &Keys, expected: Option<Acquired>| {
            assert_eq!(counted(&answer, keys).ok(), expected, "{answer:?}");
        };
        let granted = |counters: &[Fence], bypasses_floors| Acquired::Counted {
            counters: counters.to_vec(),
            bypasses_floors,
        };
        check(numbers(&[1, 9]), &two(), Some(granted(&fences, false)));
        check(numbers(&[1, -9]), &two(), None);
        assert_eq!(
            floored(&numbers(&[1, -9]), &two()).ok(),
            Some(granted(&fences, true))
        );
        check(numbers(&[1]), &two(), None);
        check(numbers(&[1, 0]), &two(), None);
        check(numbers(&[1, 1 << 53]), &two(), None);
        check(Ok(Value::Nil), &two(), None);
        check(Ok(Value::Int(0)), &two(), None);
        check(Ok(Value::Int(3)), &two(), None);
        let second = Acquired::Denied { place: 1 };
        check(Ok(Value::Int(2)), &two(), Some(second));

        let nine = granted(&fences[1..], false);
        check(Ok(Value::Int(9)), &one(), Some(nine));
        let denied = Acquired::Denied { place: 0 };
        check(Ok(Value::Nil), &one(), Some(denied));
        check(Ok(Value::Int(0)), &one(), None);
        check(Ok(Value::Int(1 << 53)), &one(), None);
        check(numbers(&[1]), &one(), None);
        check(Ok(Value::Okay), &one(), None);
        assert!(raised(&Ok(Value::Okay)).is_err());
    }

    #[test]
    fn answers_of_another_shape_are_faults() {
        assert!(acquired(&Ok(Value::Int(0)), &one()).is_err());
        assert!(acquired(&Ok(Value::Okay), &two()).is_err());
        assert!(acquired(&Ok(Value::Nil), &two()).is_err());
        assert!(delete(&Ok(Value::Nil)).is_err());
        assert!(extend(&Ok(Value::Int(7))).is_err());
    }
}
