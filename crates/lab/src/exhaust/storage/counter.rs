//! One name's counter and floor on one master, and a test that the Lua scripts behave the same.

use super::Flaw;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Counter {
    pub(super) value: Option<u8>,
    pub(super) expires: bool,
    pub(super) floor: Option<u8>,
}

impl Counter {
    pub(super) fn grant(&mut self, flaw: Flaw) -> u8 {
        let last = match flaw {
            Flaw::GrantIgnoresCounter => self.floor.or(self.value),
            _ => self.value.max(self.floor),
        };
        let token = last.unwrap_or(0) + 1;
        *self = Self {
            value: Some(token),
            expires: self.floor.is_some(),
            floor: self.floor.and(Some(token)),
        };
        token
    }

    /// The second round; `false` if it is refused.
    pub(super) fn raise(&mut self, token: u8, flaw: Flaw) -> bool {
        let floor = self.floor;
        let is_below = self.value.or(floor.filter(|_| flaw != Flaw::ExpiredIsZero)) < Some(token);
        if is_below {
            self.spread(token);
        }
        if flaw == Flaw::RaiseSkipsFloor {
            self.floor = floor;
        }
        is_below
    }

    pub(super) fn spread(&mut self, token: u8) {
        if self.value.is_some() || self.floor.is_none() {
            self.value = self.value.max(Some(token));
        }
        self.floor = self.floor.map(|floor| floor.max(token));
    }

    pub(super) fn bound(&mut self, flaw: Flaw) {
        let kept = self.value.filter(|_| flaw != Flaw::MigrationSkipsFloor);
        self.floor = self.floor.max(kept).or(Some(0));
        self.expires = self.value.is_some();
    }
}

type Operation = fn(&mut Counter) -> Option<i64>;

/// Each script with its arguments and its model.
const OPERATIONS: [(&str, &str, Operation); 4] = [
    (
        "acquire_floored",
        "3 free counter floor token 60000",
        |it| Some(it.grant(Flaw::None).into()),
    ),
    ("raise", "3 held counter floor token 2", |it| {
        Some(if it.raise(2, Flaw::None) { 1 } else { -1 })
    }),
    ("spread", "2 counter floor 2", |it| {
        let moved = it.value.max(it.floor) < Some(2);
        it.spread(2);
        Some(if moved { 1 } else { -1 })
    }),
    ("bound", "2 counter floor 60000", |it| {
        it.bound(Flaw::None);
        Some(1)
    }),
];

#[test]
fn the_scripts_match_the_model() {
    use quorumlock_masters::{Flavour, Server};
    let values = [None, Some(1), Some(2), Some(3)];
    let states = (0..32).map(|n| Counter {
        value: values[n % 4],
        floor: values[n / 4 % 4],
        expires: n >= 16,
    });
    let states = states.filter(|it| !it.expires || it.value.is_some() && it.value <= it.floor);
    let flavours = Flavour::all_available();
    assert!(!flavours.is_empty());
    for flavour in flavours {
        let server = Server::builder().flavour(flavour).start().unwrap();
        let run = |line: String| {
            drop(
                server
                    .command(&line.split(' ').collect::<Vec<_>>())
                    .unwrap(),
            )
        };
        let read = |key| server.get(key).map(|text| text[0] - b'0');
        for (name, arguments, operation) in OPERATIONS {
            let script = std::fs::read_to_string(format!(
                "{}/../../src/master/lua/{name}.lua",
                env!("CARGO_MANIFEST_DIR")
            ))
            .unwrap();
            let call: Vec<_> = ["EVAL", &script]
                .into_iter()
                .chain(arguments.split(' '))
                .collect();
            for before in states.clone() {
                run("DEL free counter floor".into());
                run("SET held token".into());
                let expiry = if before.expires { " PX 60000" } else { "" };
                before
                    .value
                    .inspect(|value| run(format!("SET counter {value}{expiry}")));
                before
                    .floor
                    .inspect(|floor| run(format!("SET floor {floor}")));
                let mut expected = before;
                assert_eq!(
                    server.command(&call).unwrap().as_int(),
                    operation(&mut expected),
                    "{name} on {before:?}"
                );
                let stored = Counter {
                    value: read("counter"),
                    floor: read("floor"),
                    expires: server.pttl("counter").is_some(),
                };
                assert_eq!(stored, expected, "{name} on {before:?}");
            }
        }
    }
}
