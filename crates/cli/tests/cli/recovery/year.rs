//! A year's operations, without `admit`, `--accept-loss` or `raise-fence`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumlock::blocking::Redlock;
use quorumlock_masters::{Fleet, SentinelGroup, Server};

use super::Outcome::{Ran, Refused, Skipped};
use super::{JUMPED, Shell, crash, restart_empty, restart_gracefully, tell};
use crate::support::WAIT_LIMIT;

struct Year {
    shell: Shell,
    client: Option<Redlock>,
    tokens: BTreeMap<String, u64>,
    events: usize,
}

/// Whether a majority may have lost its records in an event.
#[derive(PartialEq)]
enum Records {
    Kept,
    InDoubt,
}

impl Year {
    fn begin(shell: Shell, is_connected: bool) -> Self {
        let builder = quorumlock::Redlock::builder()
            .masters(shell.urls.clone())
            .max_ttl(Duration::from_secs(2));
        let client = is_connected.then(|| {
            Redlock::from(
                builder
                    .attempt_timeout(Duration::from_secs(10))
                    .build()
                    .unwrap(),
            )
        });
        let mut year = Self {
            shell,
            client,
            tokens: BTreeMap::new(),
            events: 0,
        };
        year.assert_rises("always");
        year
    }

    fn assert_rises(&mut self, name: &str) {
        let own = self.client.as_ref().map(|client| {
            let guard = client
                .lock(name)
                .fenced()
                .wait(WAIT_LIMIT)
                .acquire()
                .unwrap();
            (guard.fence().unwrap().number(), guard.fence_may_repeat())
        });
        for (token, is_flagged) in own.into_iter().chain([self.shell.token(name)]) {
            let previous = self.tokens.insert(name.to_owned(), token);
            assert!(
                Some(token) > previous && !is_flagged,
                "{name}: {token} after {previous:?}"
            );
        }
    }

    /// Uses two new names and a new job, which no snapshot has, and checks them after `event`.
    fn survives(&mut self, records: Records, event: impl FnOnce(&Shell)) {
        self.events += 1;
        let [early, late, done, due] =
            ["early", "late", "done", "due"].map(|it| format!("{it}{}", self.events));
        for name in ["always", &early, &late] {
            self.assert_rises(name);
        }
        // The one period of this test may still be in doubt from an earlier event.
        if records == Records::InDoubt {
            self.shell.run(&format!("forget {done}")).expect(0);
        }
        assert_eq!(self.shell.job(&done), Ran);

        event(&self.shell);
        self.assert_rises(&early);
        self.shell.run("masters repair").expect(0);
        self.assert_rises(&late);
        self.assert_rises("always");
        if records == Records::Kept {
            assert_eq!(self.shell.job(&done), Skipped);
            assert!(self.tokens["always"] < JUMPED);
        } else {
            assert_ne!(self.shell.job(&done), Ran);
            assert_eq!(self.shell.job(&due), Refused);
            self.shell.run(&format!("forget {due}")).expect(0);
        }
        assert_eq!([self.shell.job(&due), self.shell.job(&due)], [Ran, Skipped]);
    }
}

fn rolling(servers: &[Server], restart: fn(&[Server]), shell: &Shell) {
    for server in servers.chunks(1) {
        restart(server);
        shell.run("masters repair").expect(0);
    }
}

fn on_plain_masters(count: usize, is_connected: bool) {
    let fleet = Fleet::start(count);
    let mut year = Year::begin(Shell::new(fleet.urls()), is_connected);
    if count > 1 {
        year.survives(Records::Kept, |shell| rolling(&fleet, restart_empty, shell));
    }
    year.survives(Records::InDoubt, |_| restart_gracefully(&fleet));
    year.survives(Records::InDoubt, |_| crash(&fleet));
    // Only a client that knew them can tell emptied masters from new ones.
    if !is_connected {
        year.shell = year.shell.with("RESTARTS", "strict");
    }
    year.survives(Records::InDoubt, |_| restart_empty(&fleet));
}

fn under_sentinel(is_connected: bool) {
    let group = SentinelGroup::start(2);
    let shell = Shell::new(vec![group.url()]);
    shell.run("masters admit").expect(0);
    let mut year = Year::begin(shell, is_connected);
    let recover = || {
        (0..3).for_each(|node| group.heal(node));
        group.await_replicas();
    };
    year.survives(Records::Kept, |shell| {
        for replica in group[1..].chunks(1) {
            restart_empty(replica);
            recover();
            shell.run("masters repair").expect(0);
        }
    });
    tell(&group, "SAVE");
    year.survives(Records::InDoubt, |_| {
        crash(&group);
        recover();
    });
    year.survives(Records::InDoubt, |_| {
        group.force_failover();
        group.await_replicas();
    });
}

/// The six deployments run side by side, since each mostly waits for quarantines.
#[test]
#[ignore = "slow"]
fn a_year_of_operations_needs_no_operator() {
    std::thread::scope(|scope| {
        for is_connected in [true, false] {
            scope.spawn(move || on_plain_masters(1, is_connected));
            scope.spawn(move || on_plain_masters(3, is_connected));
            scope.spawn(move || under_sentinel(is_connected));
        }
    });
}
