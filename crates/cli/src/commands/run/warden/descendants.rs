//! Finds the descendants of a process in Linux's /proc. Elsewhere, it finds none.
//!
//! A scan follows the kernel's lists of children, so its cost depends on the job and not on the host.
//! It is not atomic: one pass can miss a process that is forked or reparented meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use procfs_core::process::Stat;
use rustix::process::{Pid, Signal, kill_process};

use super::tree::ProcessTree;
use crate::sys::process::{self, ids_in};

/// Fields of `/proc/PID/stat`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: i32,
    pub(super) name: String,
    pub(super) state: char,
    pub(super) dead: bool,
    pub(super) parent: i32,
    /// `None` is a group outside this PID namespace.
    pub(super) group: Option<Pid>,
    pub(super) start: u64,
}

impl From<Stat> for Process {
    fn from(stat: Stat) -> Self {
        Self {
            pid: stat.pid,
            name: stat.comm,
            state: stat.state,
            // The state is that of the main thread, which others can outlive.
            dead: matches!(stat.state, 'Z' | 'X') && stat.num_threads <= 1,
            parent: stat.ppid,
            group: Pid::from_raw(stat.pgrp.max(0)),
            start: stat.starttime,
        }
    }
}

impl Process {
    pub(super) fn read(pid: i32) -> Option<Self> {
        process::stat(Pid::from_raw(pid)?).map(Self::from)
    }

    /// Returns false if the process is gone, or belongs to another user.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        let Some(pid) = Pid::from_raw(self.pid) else {
            return false;
        };
        // Guard against PID reuse: open the pidfd first, then verify the start time.
        #[cfg(target_os = "linux")]
        let handle = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty());
        if Self::read(self.pid).is_none_or(|now| now.start != self.start) {
            return false;
        }
        #[cfg(target_os = "linux")]
        if let Ok(handle) = handle {
            return rustix::process::pidfd_send_signal(handle, signal).is_ok();
        }
        // A kernel or a sandbox without process descriptors.
        kill_process(pid, signal).is_ok()
    }

    /// Its threads, in their present states.
    pub(super) fn threads(&self) -> impl Iterator<Item = Self> {
        threads(self.pid).filter_map(Self::read)
    }
}

fn threads(pid: i32) -> impl Iterator<Item = i32> {
    ids_in(format!("/proc/{pid}/task"))
}

fn children(pid: i32) -> impl Iterator<Item = i32> {
    threads(pid).flat_map(move |thread| {
        let list = std::fs::read_to_string(format!("/proc/{pid}/task/{thread}/children"));
        let list = list.unwrap_or_default();
        Vec::from_iter(
            list.split_whitespace()
                .filter_map(|it| it.parse::<i32>().ok()),
        )
    })
}

/// A search that yields each member of a tree once. It finds nothing after [`ProcessTree::until`].
pub(super) struct Scan {
    tree: ProcessTree,
    /// The ancestor, and the members found so far.
    known: BTreeSet<i32>,
    /// Those of them that were alive, oldest generation first.
    parents: Vec<i32>,
    /// The host's other processes, on a kernel without `CONFIG_PROC_CHILDREN`.
    others: Option<BTreeMap<i32, Process>>,
}

impl Scan {
    pub(super) fn of(tree: ProcessTree) -> Self {
        let ancestor = tree.ancestor.as_raw_nonzero().get();
        let lists_children = std::fs::exists("/proc/thread-self/children").unwrap_or(false);
        Self {
            tree,
            known: BTreeSet::from([ancestor]),
            parents: vec![ancestor],
            others: (cfg!(target_os = "linux") && !lists_children).then(BTreeMap::new),
        }
    }

    /// Visits the new members, one generation at a time, and returns whether there were any.
    /// Zombies count, because they may have forked before dying.
    pub(super) fn pass(&mut self, mut visit: impl FnMut(Vec<Process>)) -> bool {
        let (before, mut from) = (self.known.len(), 0);
        while from < self.parents.len() {
            let new = self.new_children(from);
            from = self.parents.len();
            self.known.extend(new.keys());
            let alive = new.values().filter(|it| !it.dead);
            self.parents.extend(alive.map(|it| it.pid));
            visit(new.into_values().collect());
        }
        self.known.len() > before
    }

    /// The unknown children of `parents[from..]`.
    fn new_children(&mut self, from: usize) -> BTreeMap<i32, Process> {
        let in_time = |_: &i32| !self.tree.is_out_of_time();
        let is_new = |pid: &i32| !self.known.contains(pid);
        let read = |pid| Some((pid, Process::read(pid)?));
        let is_member = |(_, it): &(i32, Process)| {
            it.start >= self.tree.min_start_time && self.known.contains(&it.parent)
        };
        let Some(others) = &mut self.others else {
            // Orphans move towards the ancestor, so its list is read last.
            let parents = self.parents.iter().skip(from).rev().copied();
            let listed = parents.take_while(in_time).flat_map(children);
            let new = listed.filter(is_new).take_while(in_time);
            return new.filter_map(read).filter(is_member).collect();
        };
        for pid in ids_in("/proc").filter(is_new).take_while(in_time) {
            if !others.contains_key(&pid) {
                others.extend(read(pid));
            }
        }
        let members;
        (members, *others) = std::mem::take(others).into_iter().partition(is_member);
        members
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::ffi::OsStr;
    use std::io::{BufRead, BufReader, Read};
    use std::os::unix::ffi::OsStrExt;
    use std::process::{Command, Stdio};

    use procfs_core::FromRead;

    use super::*;
    use crate::sys::clock::Instant;

    /// Parses a line that has the fields up to the start time. The others are zero.
    fn parse(line: &str) -> Process {
        let line = line.to_owned() + &" 0".repeat(30);
        Stat::from_read(line.as_bytes()).unwrap().into()
    }

    #[test]
    fn a_name_may_hold_any_bytes() {
        let parent = std::process::id().cast_signed();
        for (name, expected) in [
            (&b"a ) 1 (b)"[..], "a ) 1 (b)"),
            (b"two\nlines", "two\nlines"),
            (b"caf\xe9", "caf\u{fffd}"),
            // The kernel keeps 15 bytes, even if that cuts a character.
            ("éééééééé".as_bytes(), "ééééééé\u{fffd}"),
        ] {
            let script = r#"printf %s "$1" >/proc/$$/comm; echo; read a"#;
            let mut command = Command::new("sh");
            command
                .args(["-c", script, "sh"])
                .arg(OsStr::from_bytes(name));
            command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut shell = command.spawn().unwrap();
            shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

            let process = Process::read(shell.id().cast_signed()).unwrap();
            assert_eq!((&*process.name, process.parent), (expected, parent));
            shell.wait().unwrap();
        }
    }

    #[test]
    fn a_process_lives_until_its_last_thread_has_exited() {
        for (threads, dead) in [(1, true), (2, false)] {
            let line = format!("77 (a) Z 12 34 34 0 -1 0 1 2 3 4 5 6 7 8 20 0 {threads} 0 987654");
            assert_eq!(parse(&line).dead, dead, "{line}");
        }
    }

    #[test]
    fn a_process_that_is_being_released_has_no_group() {
        let line = "77 (a) X 0 -1 -1 0 -1 0 1 2 3 4 5 6 7 8 20 0 0 0 987654";
        assert_eq!(parse(line).group, None);
    }

    #[test]
    fn a_later_process_with_the_same_pid_is_not_signalled() {
        let this = Process::read(std::process::id().cast_signed()).unwrap();
        let earlier = Process {
            start: this.start - 1,
            ..this.clone()
        };

        assert!(this.signal(Signal::URG));
        assert!(!earlier.signal(Signal::URG));
    }

    #[test]
    fn descendants_are_found_with_and_without_lists_of_children() {
        // The grandchild starts a few clock ticks after the child.
        let script = "(sleep 0.03; sh -c 'echo $PPID $$; read a'; :); :";
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped());
        let mut shell = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(shell.stdout.take().unwrap()).lines();
        let line = lines.next().unwrap().unwrap();
        let family = Vec::from_iter(line.split(' ').map(|pid| pid.parse::<i32>().unwrap()));
        for (min_start_time, until, expected) in [
            (0, None, &family[..]),
            // The young descendant of an older child is excluded with it.
            (Process::read(family[1]).unwrap().start, None, &[]),
            (0, Some(Instant::now()), &[]),
        ] {
            let tree = ProcessTree {
                group: None,
                ancestor: Pid::from_child(&shell),
                min_start_time,
                until,
            };
            let without_lists = Scan {
                others: Some(BTreeMap::new()),
                ..Scan::of(tree)
            };
            for mut scan in [Scan::of(tree), without_lists] {
                let mut found = Vec::new();
                let has_found = scan.pass(|new| found.extend(new.iter().map(|it| it.pid)));
                assert_eq!(has_found, !expected.is_empty(), "{tree:?}");

                while scan.pass(|new| found.extend(new.iter().map(|it| it.pid))) {}
                assert_eq!(found, expected, "{tree:?}");
            }
        }
        shell.wait().unwrap();
    }
}
