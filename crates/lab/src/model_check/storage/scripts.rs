//! Compares the model of a counter with the Lua scripts on real servers.

use super::{Counter, Flaw};

type Operation = fn(&mut Counter) -> Option<i64>;

/// Each script's name, its arguments to EVAL and its model. The lock key `free` is absent, and
/// `held` contains `token`.
const OPERATIONS: [(&str, &str, Operation); 4] = [
    (
        "acquire_floored",
        "3 free counter floor token 60000",
        |it| {
            let bypasses_floor = it.floor.is_some() && it.is_permanent();
            let token = i64::from(it.grant(Flaw::None));
            Some(if bypasses_floor { -token } else { token })
        },
    ),
    ("raise", "3 held counter floor token 2", |it| {
        Some(if it.raise(2, Flaw::None) { 1 } else { -1 })
    }),
    ("spread", "2 counter floor 2", |it| {
        let moved = it.value.max(it.floor) < Some(2);
        it.spread(2);
        Some(if moved { 1 } else { -1 })
    }),
    ("bound", "3 counter floor free", |it| {
        let was_permanent = !it.expires;
        it.bound(Flaw::None);

        // The script takes the model's step `Expire` at once. Earlier releases leave it for later.
        if was_permanent {
            (it.value, it.expires) = (None, false);
        }
        Some(1)
    }),
];

#[test]
fn the_scripts_match_the_model() {
    use quorumlock_masters::{Flavour, Server};
    let values = [None, Some(1), Some(2), Some(3)];
    // Every combination of counter, floor and expiry.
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
                "{}/../../src/master/commands/lua/{name}.lua",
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
