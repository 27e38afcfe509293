//! Stepping a running server's wall clock: TIME and key expiry follow the step, but timers do not.

use std::assert_matches;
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
fn host_time() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()
}

/// The server's `TIME`, in microseconds.
fn time(server: &Server) -> u128 {
    let Reply::Array(parts) = server.command(&["TIME"]).unwrap() else {
        panic!("TIME is answered by a pair");
    };
    let part = |index: usize| parts[index].text().parse::<u128>().unwrap();
    part(0) * 1_000_000 + part(1)
}

/// The allowed error in microseconds, for a server that reads the wall clock only once per
/// millisecond and extrapolates in between.
const TOLERANCE_MICROS: u128 = 100;

/// Asserts the server's clock offset, by reading it between two readings of the host's clock.
#[track_caller]
fn assert_shifted(server: &Server, shift: Shift) {
    let before = host_time();
    let reported = time(server);
    let after = host_time();
    let (from, to) = match shift {
        Shift::None => (before, after),
        Shift::Ahead(by) => (before + by.as_micros(), after + by.as_micros()),
        Shift::Behind(by) => (before - by.as_micros(), after - by.as_micros()),
    };
    assert!(
        (from - TOLERANCE_MICROS..=to + TOLERANCE_MICROS).contains(&reported),
        "{reported} for {shift:?}, which is {from} to {to}"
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
            // More than 32 bits of milliseconds. A step of years can keep Redis 8.8 busy for seconds.
            Shift::Ahead(HOUR * 24 * 60),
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
        assert!(!server.exists("short"), "an expired key does not return");
        server.shift_clock(Shift::Behind(HOUR));
        let left = server.pttl("long").unwrap();
        assert!(left > MINUTE * 149 && left <= MINUTE * 150, "{left:?}");
    }
}

#[test]
fn a_step_back_does_not_stop_the_timers_of_any_flavour() {
    for flavour in Flavour::all_available() {
        let server = shifted(&flavour);
        // A small step: if it wrongly shifted the timers' clock too, a large one would make that clock
        // wrap around on a host that has just booted.
        server.shift_clock(Shift::Behind(MINUTE));
        // `lru_clock` is the low 24 bits of the time in seconds. Only a timer updates it, so it
        // catches up with the step only if timers still run.
        let lag_seconds = || {
            let clock: u128 = info(&server, "server", "lru_clock");
            let seconds = time(&server) / 1_000_000;
            (seconds % (1 << 24) + (1 << 24) - clock) % (1 << 24)
        };
        assert!(
            eventually(SOON, || lag_seconds() <= 1),
            "{flavour:?}: {}",
            lag_seconds()
        );
    }
}

/// jemalloc's background thread sleeps until wall-clock deadlines, and would spin after a step back.
#[test]
fn a_step_back_does_not_make_any_flavour_spin() {
    for flavour in Flavour::all_available() {
        let server = shifted(&flavour);
        let allocate_and_free = || {
            server.command(&["SETRANGE", "k", "2000000", "v"]).unwrap();
            server.command(&["FLUSHALL"]).unwrap();
        };
        allocate_and_free();
        server.shift_clock(Shift::Behind(HOUR));
        allocate_and_free();
        let processor_time =
            || cpu_time(&server, "used_cpu_sys") + cpu_time(&server, "used_cpu_user");
        let before = processor_time();
        pause(Duration::from_secs(1));
        let used = processor_time().saturating_sub(before);
        assert!(used < Duration::from_millis(150), "{flavour:?}: {used:?}");
    }
}

/// A forward step must not add to a script's running time. The default server measures that with
/// `CLOCK_MONOTONIC`; newer ones may read the processor's counter.
#[test]
fn a_forward_step_does_not_count_as_script_time() {
    let busy_threshold = ["--busy-reply-threshold", "60000"];
    let builder = Server::builder().shifted_clock().args(busy_threshold);
    let server = builder.start().unwrap();
    let connect = |within| Wire::connect(server.address(), within).unwrap();
    let endless = ["EVAL", "while true do end", "0"];
    assert_matches!(
        connect(Duration::from_millis(100)).call(&endless),
        Err(CommandError::Io(_))
    );
    server.shift_clock(Shift::Ahead(HOUR));
    // Had the step counted, the script would be past the threshold, and the PING would get BUSY.
    let answer = connect(Duration::from_millis(500)).call(&["PING"]);
    assert_matches!(answer, Err(CommandError::Io(_)));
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
    let message = *refused.unwrap_err().downcast::<String>().unwrap();
    assert!(message.contains("shifted_clock()"), "{message}");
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
    assert_matches!(error, StartError::NoClock(_), "{error}");
}
