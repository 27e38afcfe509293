//! A server whose wall clock is stepped while it runs: what follows the step, and what does not.

use std::fmt::Debug;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use quorumlock_masters::{
    CommandError, Flavour, Fleet, Reply, Server, Shift, StartError, Wire, eventually, pause,
};

const SOON: Duration = Duration::from_secs(10);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// The host's wall clock in microseconds, the resolution of `TIME`.
fn machine() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()
}

/// What TIME says, in microseconds.
fn time(server: &Server) -> u128 {
    let Reply::Array(parts) = server.command(&["TIME"]).unwrap() else {
        panic!("TIME is answered by a pair");
    };
    let part = |index: usize| parts[index].text().parse::<u128>().unwrap();
    part(0) * 1_000_000 + part(1)
}

/// What a server may be wrong by that reckons for a millisecond by itself; others are exact.
const RECKONED: u128 = 100;

/// Asserts the server's clock offset, by reading it between two readings of the host's clock.
#[track_caller]
fn assert_shifted(server: &Server, shift: Shift) {
    let before = machine();
    let told = time(server);
    let after = machine();
    let (from, to) = match shift {
        Shift::None => (before, after),
        Shift::Ahead(by) => (before + by.as_micros(), after + by.as_micros()),
        Shift::Behind(by) => (before - by.as_micros(), after - by.as_micros()),
    };
    assert!(
        (from - RECKONED..=to + RECKONED).contains(&told),
        "{told} for {shift:?}, which is {from} to {to}"
    );
}

/// One field of INFO.
fn info<T: FromStr<Err: Debug>>(server: &Server, section: &str, field: &str) -> T {
    let all = server.command(&["INFO", section]).unwrap().text();
    let value = |line: &str| Some(line.strip_prefix(field)?.strip_prefix(':')?.trim().parse());
    all.lines().find_map(value).unwrap().unwrap()
}

fn cpu_time(server: &Server, field: &str) -> Duration {
    Duration::from_secs_f64(info(server, "cpu", field))
}

fn shifted(flavour: &Flavour) -> Server {
    let builder = Server::builder().flavour(flavour.clone()).shifted_clock();
    builder.start().unwrap()
}

#[test]
fn time_follows_the_shift_on_every_flavour() {
    for flavour in Flavour::all_available() {
        let server = shifted(&flavour);
        for shift in [
            Shift::None,
            Shift::Ahead(HOUR),
            Shift::Behind(HOUR),
            Shift::Behind(Duration::from_micros(1_500_000)),
            Shift::Ahead(Duration::from_micros(999_999)),
            Shift::Ahead(HOUR * 24 * 365 * 10),
            Shift::None,
        ] {
            server.shift_clock(shift);
            assert_shifted(&server, shift);
        }
    }
}

#[test]
fn keys_expire_by_the_shifted_clock_on_every_flavour() {
    for flavour in Flavour::all_available() {
        let server = shifted(&flavour);
        for (key, minutes) in [("short", 1), ("long", 90)] {
            let span = (MINUTE * minutes).as_millis().to_string();
            server.command(&["SET", key, "v", "PX", &span]).unwrap();
        }
        server.shift_clock(Shift::Ahead(HOUR));
        assert_eq!(server.pttl("short"), None, "{flavour:?}");
        assert!(!server.exists("short"));
        let left = server.pttl("long").unwrap();
        assert!(left <= MINUTE * 30 && left > MINUTE * 29, "{left:?}");
        server.shift_clock(Shift::None);
        assert!(!server.exists("short"), "what has expired is gone");
        server.shift_clock(Shift::Behind(HOUR));
        let left = server.pttl("long").unwrap();
        assert!(left > MINUTE * 149 && left <= MINUTE * 150, "{left:?}");
    }
}

#[test]
fn a_step_back_does_not_stop_the_timers_of_any_flavour() {
    for flavour in Flavour::all_available() {
        let server = shifted(&flavour);
        // Short, or a timer's clock that was shifted by it would wrap around on a machine that has just started.
        server.shift_clock(Shift::Behind(MINUTE));
        // The clock for eviction, the last 24 bits of the seconds, is set by a timer and by nothing else.
        let late = || {
            let clock: u128 = info(&server, "server", "lru_clock");
            let seconds = time(&server) / 1_000_000;
            (seconds % (1 << 24) + (1 << 24) - clock) % (1 << 24)
        };
        assert!(eventually(SOON, || late() <= 1), "{flavour:?}: {}", late());
    }
}

/// An allocator's thread that waits until a moment of the wall clock would not wait at all after a step back.
#[test]
fn a_step_back_keeps_no_flavour_busy() {
    for flavour in Flavour::all_available() {
        let server = shifted(&flavour);
        let freed = || {
            server.command(&["SETRANGE", "k", "2000000", "v"]).unwrap();
            server.command(&["FLUSHALL"]).unwrap();
        };
        freed();
        server.shift_clock(Shift::Behind(HOUR));
        freed();
        let processor_time =
            || cpu_time(&server, "used_cpu_sys") + cpu_time(&server, "used_cpu_user");
        let before = processor_time();
        pause(Duration::from_secs(1));
        let used = processor_time().saturating_sub(before);
        assert!(used < Duration::from_millis(150), "{flavour:?}: {used:?}");
    }
}

/// The default server reads `CLOCK_MONOTONIC` for it; newer ones may read the processor's counter.
#[test]
fn a_step_ahead_does_not_count_for_what_is_timed() {
    let busy_threshold = ["--busy-reply-threshold", "60000"];
    let builder = Server::builder().shifted_clock().args(busy_threshold);
    let server = builder.start().unwrap();
    let ask = |within| Wire::connect(server.address(), within).unwrap();
    let endless = ["EVAL", "while true do end", "0"];
    assert!(matches!(
        ask(Duration::from_millis(100)).call(&endless),
        Err(CommandError::Io(_))
    ));
    server.shift_clock(Shift::Ahead(HOUR));
    // A script that has run for over a minute causes BUSY replies.
    let answer = ask(Duration::from_millis(500)).call(&["PING"]);
    assert!(matches!(answer, Err(CommandError::Io(_))), "{answer:?}");
    server.kill();
}

#[test]
fn a_restart_keeps_the_shift() {
    let server = shifted(&Flavour::Redis);
    server.shift_clock(Shift::Ahead(HOUR));
    server.restart();
    assert_shifted(&server, Shift::Ahead(HOUR));
    server.shift_clock(Shift::Behind(HOUR));
    assert_shifted(&server, Shift::Behind(HOUR));
}

#[test]
fn a_fleet_has_a_clock_for_each_of_its_servers() {
    let fleet = Fleet::with(3, |index| match index {
        2 => Server::builder(),
        _ => Server::builder().shifted_clock(),
    })
    .unwrap();
    fleet[0].shift_clock(Shift::Ahead(HOUR));
    assert_shifted(&fleet[0], Shift::Ahead(HOUR));
    assert_shifted(&fleet[1], Shift::None);
    assert_shifted(&fleet[2], Shift::None);
    let refused = catch_unwind(AssertUnwindSafe(|| fleet[2].shift_clock(Shift::None)));
    let said = *refused.unwrap_err().downcast::<String>().unwrap();
    assert!(said.contains("shifted_clock()"), "{said}");
}

#[test]
fn a_server_that_does_not_load_the_library_does_not_start() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("server");
    let real = Flavour::Redis.available().unwrap();
    let start = format!(
        "#!/bin/sh\nunset LD_PRELOAD\nexec {} \"$@\"\n",
        real.display()
    );
    fs::write(&path, start).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
    let builder = Server::builder().flavour(Flavour::Path(path));
    let error = builder.shifted_clock().start().unwrap_err();
    assert!(matches!(error, StartError::NoClock(_)), "{error}");
}
