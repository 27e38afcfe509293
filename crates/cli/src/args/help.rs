//! Long help texts and examples.

use crate::sys::exit::table;

pub(crate) const ABOUT: &str = "\
Run jobs under a distributed lock: Redlock over N independent Redis or Valkey
masters.

A lock is held from its grant by a majority of the masters until its validity
ends, or it is released or found lost. `quorumlock run` wraps a command in a
lock; `acquire`, `extend` and `release` are the separate steps, for scripts.
Write durations as 500ms, 1.5s, 1m30s or 1h.";

/// A macro, because `concat!` accepts only literals.
macro_rules! top_examples {
    () => {
        "\
Examples:
  eval \"$(quorumlock masters start)\"             start five temporary masters
  quorumlock run nightly -- ./backup.sh          one host runs it, the others wait
  quorumlock run nightly --no-wait -- ./backup.sh
  quorumlock status nightly
  quorumlock doctor                              check the masters' configuration"
    };
}

pub(crate) const TOP: &str = concat!(
    top_examples!(),
    "\n\nSee `quorumlock run --help` for guarantees and `quorumlock --help` for exit statuses."
);

pub(crate) const TOP_LONG: &str = concat!(top_examples!(), "\n\n", table!());

pub(crate) const RUN: &str = "\
Run COMMAND while holding a lock.

Waits for the lock (indefinitely by default) and extends it while COMMAND runs.
Releases it once COMMAND and all its descendants have exited, and returns
COMMAND's exit status.";

pub(crate) const RUN_EXAMPLES: &str = "\
Examples:
  quorumlock run invoice:4821 --wait 10s -- python3 charge.py
  quorumlock run nightly --once-per day --max-hold 1h -- ./backup.sh";

pub(crate) const RUN_LONG: &str = "\
Examples:
  quorumlock run nightly -- ./backup.sh --all
  quorumlock run gpu --permits 3 -- ./encode.sh
  quorumlock run invoice:4821 --wait 10s --ttl 1m -- python3 charge.py
  quorumlock run deploy --report - -- sh -c 'make && make install'

Under cron, skip a job that is already running, or one that is done for today.
Without --max-hold, a run that hangs would keep all later ones from starting.
  quorumlock run nightly --no-wait --conflict-exit 0 --max-hold 1h -- ./backup.sh
  quorumlock run nightly --once-per day --max-hold 1h -- ./backup.sh

A name has one --once-per record. Give each job its own, around a common lock.
Set QUORUMLOCK_MASTERS for this: the inner run does not inherit --masters or any
other option.
  quorumlock run backup --once-per day -- quorumlock run repo -- ./backup.sh
  quorumlock run prune --once-per week -- quorumlock run repo -- ./prune.sh

Environment and signals:
  COMMAND inherits the standard streams and the environment, plus
  QUORUMLOCK_RESOURCE, QUORUMLOCK_TOKEN and, with --fenced, QUORUMLOCK_FENCE and
  QUORUMLOCK_FENCE_MAY_REPEAT (1 if that token may be a duplicate, otherwise 0).
  --permits adds QUORUMLOCK_SLOT, and --once-per QUORUMLOCK_PERIOD_START. COMMAND
  is looked up in PATH before the lock is acquired. Signals sent to quorumlock
  are forwarded to COMMAND's processes in its group, or with --signal-child to
  COMMAND alone. Suspend (Ctrl-Z) and resume always reach them all. A suspended
  job does not extend the lock: after the TTL, the lock is lost and COMMAND is
  terminated. Sockets and the watchdog of a systemd unit pass to COMMAND;
  Type=notify needs NotifyAccess=all.

Process group and terminal:
  COMMAND usually has its own process group, which gets the terminal. That has
  two consequences:
  - If COMMAND answers Ctrl-C with status 0, so does quorumlock, and its caller
    goes on: make keeps a half-written target, and sh -e runs the next step. Any
    other end after Ctrl-C interrupts the caller too.
  - A pager or a prompt in the caller's group can stop that group, quorumlock
    included, which loses the lock.
  </dev/null avoids both. At a terminal on Linux, COMMAND stays in its caller's
  group if another process may want the keyboard: standard input is redirected,
  standard output is a pipe, INT is ignored, or a caller does more than wait for
  a child. Then `kill 0` reaches the caller, and Ctrl-C always gives status 130.
  With --signal-child, COMMAND always has its own group and its own status.

When the lock is lost:
  If the masters report that the lock was taken, COMMAND's processes get TERM
  immediately. They may overlap with the new holder until that report, which
  comes with the next extension, and then for the grace period. If extensions
  merely fail, they get TERM when the grace period + 50ms of validity remains.
  KILL follows after the grace period, and always before the validity ends. The
  exit status is 76, whatever COMMAND returned. The message and the report
  include each failing master's last error.
  A helper process, lock-warden, enforces the deadline even if quorumlock itself
  is killed or suspended.
  If COMMAND and its descendants exit on their own while the lock is valid,
  COMMAND's status is returned, even if quorumlock stalls and the lock expires
  before the release. The status is 76 if the release finds, within the
  validity, that the lock was taken.

Fencing:
  With --fenced, COMMAND should present QUORUMLOCK_FENCE and QUORUMLOCK_TOKEN to
  its database before it reads what decides a write, and with every write. The
  database can reject an earlier holder only once it has seen the newer token.
  See docs/fencing.md in the manual.

When COMMAND exits:
  Background processes get the grace period to finish, still under the lock.
  Then they get TERM, and KILL after another grace period, and are named on
  standard error. The exit status and --once-per follow COMMAND's own status, so
  make COMMAND wait for work that matters.

Limitations:
  On Linux, all descendants of COMMAND are found, even those that left its
  process group or session. Elsewhere, only the process group is. Processes of
  another user (sudo, set-uid programs) cannot be signalled: write `sudo
  quorumlock run …`, not `quorumlock run … -- sudo …`. Work delegated to a
  service (docker run, systemd-run, a job queue, another host) outlives COMMAND.
  If quorumlock and lock-warden are killed together, the kernel kills COMMAND
  but not its descendants.
  No lock can stop a write that is already in flight, and one master that loses
  the key, as by a DEL or a clock step, can allow a second holder. The manual
  lists every case under \"Ways to get two holders\", in docs/guarantees.md.

The report (--report FILE) is one JSON object:
  resource          the name; resource_base64 if it is not UTF-8
  exit              quorumlock's exit status
  outcome           exited | signaled | lost | not_started | skipped
  status            COMMAND's exit status, or null
  signal            the signal that killed COMMAND, or null
  lost              why the lock was lost, or null
  released          whether a quorum confirmed the release
  masters           each master's last answer if extensions were failing, or []
  token             the owner token; null if skipped while another held the lock
  grants            how many masters granted the lock
  fence             the fencing token, or null
  fence_may_repeat  whether it may be a duplicate, because masters lost data
  loss_may_be_late  whether a loss may have been detected after the validity
                    ended (PostgreSQL behind a proxy)
  slot              with --permits, the slot
  period            with --once-per, {start, may_repeat, recorded}: its start in
                    Unix seconds, whether masters may have lost its record, and
                    whether it is recorded now
  terminated        [{pid, name}], only if processes outlived COMMAND and were
                    terminated; empty if they are unknown, as outside Linux
  waited_ms         time until the lock was acquired
  held_ms           time from then until the release
If the lock was not acquired, it is {\"error\": …}, as with --json. An existing
FILE is emptied at the start, and stays empty if quorumlock is killed. But if it
is standard output or error, the report is appended.";

pub(crate) const ACQUIRE: &str = "\
Acquire a lock and keep it until it is released or expires.

For scripts that cannot use `run`. The lock is extended only if you call
`extend`, and your work is not stopped if it is lost. The recorded pid is that
of this command, which exits at once, so name your job with --label.

No process answers for this lock after a flush. So a flush pauses all locks for
the maximum TTL, until the hour in which the lock expires is over.

Prints shell assignments: token=…, validity_ms=… (how long the lock is safe to
rely on) and, with --fenced, fence=…. On failure, standard output is empty and
`eval` would succeed, so check the exit status first, as in the example.

Present the fencing token to your database before you read what decides a write,
and with every write.

With --json: {resource, token, validity_ms, grants}. --fenced adds fence and
fence_may_repeat (true if masters lost data, so it may be a duplicate).

--permits adds slot to both forms; pass it to `extend` and `release` as --slot.";

pub(crate) const ACQUIRE_EXAMPLES: &str = "\
Examples:
  lock=$(QUORUMLOCK_JSON=0 quorumlock acquire --resource=nightly --ttl 1m --wait 10s) || exit
  eval \"$lock\"
  quorumlock acquire nightly --ttl 30s --no-wait --json";

pub(crate) const EXTEND: &str = "\
Extend a previously acquired lock.

Exits with 76 if the token no longer owns the lock on a quorum of masters.
Prints validity_ms=…. With --json: {resource, token, validity_ms}.

As after `acquire`, a flush then pauses all locks for the maximum TTL.";

pub(crate) const EXTEND_EXAMPLES: &str = "\
Example:
  quorumlock extend nightly --token \"$token\" --ttl 1m";

pub(crate) const RELEASE: &str = "\
Release a previously acquired lock.

--token deletes the key on every master where the token matches, and exits with
76 if the lock was already lost. --force deletes it regardless of its owner,
and says who that was. Of a semaphore, it deletes only the permit in --slot.

--force deletes only quorumlock's own locks. Another library's lock looks like
application data, so for any other value nothing changes, and the exit status
is 1. Delete such a lock with DEL. It reads the key first, and deletes nothing
unless a quorum answers. A master that misses that read keeps its key.

With --json: {resource, released}. --force adds holder, if known, and masters,
where granted means deleted and denied means no such key; released is false if
no master had it. If masters may have lost the lock, verdict is then unknown,
and the exit status is that of status. A master that deleted a lock has
removed: {value, ttl_ms}, also in an error.";

pub(crate) const RELEASE_EXAMPLES: &str = "\
Examples:
  quorumlock release nightly --token \"$token\"
  quorumlock release nightly --force";

pub(crate) const STATUS: &str = "\
Show who holds locks, on each master.

Without a name, lists all keys that look like locks; --matching '*' lists every
string with an expiry. The result is a snapshot: only the holder knows whether
its lease is still valid. The verdict is one of:
  free        not locked
  held        one token has a quorum
  shared      readers hold it; with --json, readers lists their tokens
  permits     slot 0 of a semaphore is free, but others are taken
  split       keys exist, but no token has a quorum
  not_a_lock  keys of another type, or without an expiry, prevent a quorum
  unknown     a silent, quarantined or undecided master could change the
              verdict (exit status 69)

The holder's pid and host are shown if it has recorded them. This command and a
labelled lock do so at once, and a program's other exclusive locks once they
have been held for a whole TTL.

An emptied server looks like a new one. So a master without a restart marker is
undecided while it is younger than the maximum TTL, but the exit status stays 0.

A group's answer counts only if its replicas confirm it. Otherwise a lock on its
primary is shown as unconfirmed, and a list is incomplete. Masters that cannot
vote are named with the cause.

With --json: {\"resources\": [{resource, verdict, token, held_on, quorum,
masters: [{index, address, state, token, ttl_ms, detail, membership,
left_ms}]}]}. state is free, held, not_a_lock or failed. membership is the
restart status: member, unwatched, quarantined, undecided, bad_marker or
unknown; left_ms is the time until the master may vote. Masters are counted from
1 in text and from 0 in JSON. fence is the last fencing token, if the resource
has one. holder is {host, pid, since_ms, label}, or null without a record;
since_ms is Unix time on its clock. A master may also have unconfirmed {token,
ttl_ms}. If the verdict is unknown, a master's own holder says whose key it has.
Beside resources, not_voting lists any masters that cannot vote: [{index,
address, detail}].

A named resource also shows the permits that are taken, waiting writers, the
clients in its queue, and the last period that --once-per recorded. With
--json: permits [{slot, token, holder}], waiting_writers, waiters and
last_period {start, date}. Those that the masters did not reveal are null, and
named in unreadable. A client, usually a process, counts as one waiter however
many of its tasks wait.

--watch measures hold times itself, also for holders without a record.
With --json it prints one value per line, adding held_for_ms and saw_begin
(false if the lock predates the watch). --matching adds complete (false if there
may be more locks).

With a postgres:// URL, the verdict is free, held or, during the quarantine
after a restart, unknown. sessions lists the holders: [{pid, application_name,
client_address}]. pid is the server's process, for pg_terminate_backend, or null
for a prepared transaction. The address is null for a Unix socket, or if your
role may not see it. last_period and unreadable are as above.

Without a name, it lists all advisory locks of that database, starting with
those that sessions wait for. With --json: {resources: [{resource, key, verdict,
sessions, waiters}], complete}. key is the lock's number, or its two numbers, as
a string. resource is null unless a session's application_name has the whole
name, under your prefix. During the quarantine, complete is false and the exit
status is 69.";

pub(crate) const STATUS_EXAMPLES: &str = "\
Examples:
  quorumlock status                          every lock that is held
  quorumlock status nightly
  quorumlock status invoice:4821 invoice:4822 --json
  quorumlock status --matching 'cron:*' --watch 5s";

pub(crate) const FORGET: &str = "\
Delete a periodic job's record, so that the job is due again.

Waits for the job's lock, and deletes the record of `run --once-per`. Unless a
quorum answers, it changes nothing, and the exit status is 69. A master that is
away keeps its copy, as a warning says. If it returns before the job has run,
the job is skipped. So run the job at once.

Do not repeat this command blindly. Once the job has run again, it would delete
the new record.

If an --at-most-once job is refused because the masters may have lost its
record, check that it has not run. This command then ends the refusal, for this
job and this loss.

If your clients use --restarts off, pass that too.

With a postgres:// URL, it deletes the job's row. A restart loses none there.

With --json: {resource, forgotten}, which is {start, date} or null.";

pub(crate) const FORGET_EXAMPLES: &str = "\
Example:
  quorumlock forget nightly --wait 10s";

pub(crate) const RAISE_FENCE: &str = "\
Raise a resource's fencing counter above a token it has seen.

If masters lose their counters, the resource rejects new holders' tokens as
stale and reports the highest one it has seen. Pass that as --seen, and the next
token will be greater. Check the value: counters are never lowered. With --json:
{resource, seen}.";

pub(crate) const RAISE_FENCE_EXAMPLES: &str = "\
Example:
  quorumlock raise-fence invoice:4821 --seen 34";

pub(crate) const DOCTOR: &str = "\
Check the masters for unsafe configuration and suggest fixes.

Reads and compares the masters' settings, tests the user's permissions on a
scratch key, and measures latency. Each finding has a level:
  danger   mutual exclusion or availability can fail now
  warning  they can fail after one more fault
  unknown  the check is unsupported or not permitted
  note     for information
  ok       the check passed

Exits with 1 if there is a danger, 69 if no quorum answers, and 0 otherwise. It
writes only scratch keys, which are deleted on exit or expire after 10s, and in
a replicated group quorumlock:confirm. One sentence says what is guaranteed.

With --json: {worst, guarantee: {kind, text}, quorum, masters: [{index, address,
reached, version, primary, replicas: {configured, connected, confirming}}],
findings: [{check, level, masters, what, why, mend}], numbers: {acquire_us,
acquire_worst_us, timeout_ms, least_ttl_ms}}. In a finding, check is a stable
identifier, masters are counted from 0, and mend is the suggested fix.";

pub(crate) const DOCTOR_EXAMPLES: &str = "\
Examples:
  quorumlock doctor
  quorumlock doctor --like cron:             a user who may only touch cron:*
  quorumlock doctor --json | jq -r '.findings[] | select(.level == \"danger\").what'";

pub(crate) const BENCH: &str = "\
Measure lock latency on these masters.

Times uncontended acquire, extend and release, on the quorum and on each master,
and the handover between two clients. Each task is limited to a few hundred
locks per second, to keep the load low. No keys remain, even after Ctrl-C.

With --json: {tasks, failed, acquire, extend, release, hand_over, masters:
[{index, address, acquire, extend, release}]}. Each latency is {count, p50_us,
p90_us, p99_us, most_us}. A master that cannot be measured has the reason in
failed.";

pub(crate) const BENCH_EXAMPLES: &str = "\
Examples:
  quorumlock bench
  quorumlock bench --tasks 16 --duration 30s
  quorumlock bench --json | jq .acquire.p99_us";

pub(crate) const MASTERS: &str = "\
Start throwaway masters, or maintain your own.

`start` runs redis-server or valkey-server on free loopback ports, without
persistence. It prints a table on standard error, and shell code on standard
output that sets QUORUMLOCK_MASTERS and unsets the conflicting
QUORUMLOCK_MASTERS_FILE. On failure it prints `false`, so that `eval` fails too.
New masters need no admission. Dead ones are restarted empty on their old ports,
and can be quarantined for the maximum TTL or until `masters admit`. After
`stop`, unset QUORUMLOCK_MASTERS yourself.

With --json: {\"masters\": [{index, url, pid, state}], \"dir\"}, where state is
running, silent or dead.";

pub(crate) const MASTERS_EXAMPLES: &str = "\
Examples:
  eval \"$(quorumlock masters start)\"
  quorumlock masters start --count 3 --dir ./masters
  quorumlock masters start --sentinel --dir ./group
  quorumlock masters status
  quorumlock masters stop";

pub(crate) const ADMIT: &str = "\
Let masters vote immediately, skipping a quarantine or roll call.

You vouch that these masters have lost no lock that may still be held. That is
true of servers that were never used, and not of one that has just restarted or
failed over. Running clients notice within a second. The masters record
--max-ttl. If they have another, a value that you state replaces it, with a
warning; if you state none, nothing is admitted. So --max-ttl 60s ends the
quarantine of a maximum that was far too long. That is safe only after all
clients, and all work under their locks, have stopped.

This also ends a roll call that waits for a frozen holder or a detached lock,
which can then get a second holder. That of a new ledger goes on.

A replicated group that is the only master needs this once: when it is new, or
when all its clients have had ?replicas= added to the URL. There you also vouch
that it has lost no record of a periodic job, so --at-most-once jobs are no
longer refused, and no fencing token, unless tokens jump. Never run it from a
start-up script: that would also admit a group that has lost its data. A restart
or failover needs no admission.

Admit the masters of a new deployment together, and before their first use.
Otherwise they count as emptied: fencing tokens start at the clock, and
--at-most-once jobs are refused for the current period. A later admission does
not end that, and warns of it; see `forget`.

With --json: {\"masters\": [{index, address, answer, detail}]}.";

pub(crate) const ADMIT_EXAMPLES: &str = "\
Examples:
  quorumlock masters admit            all reachable masters
  quorumlock masters admit 4          the fourth in the list, which is new";

pub(crate) const REPAIR: &str = "\
Wait for quarantines to end, then restore the data of restarted masters.

Run it in a rolling restart: when it exits with 0, the next server may follow.
It copies fencing counters and the records of periodic jobs from the others. If
too few of them are intact, fencing tokens jump to the time in microseconds,
unless QUORUMLOCK_FENCE_JUMP is off. It needs all masters and the permissions
+scan and +info. It covers every prefix, or in a Cluster the hash tag of
--prefix, and fails if the user may not access the records of one. It fills no
master, and fails if one has no room for the records that it lacks.

Run it after each change of the list of masters too.

If your clients use --restarts off, pass that too. It then raises each counter
and record to the highest on any master, and does not wait. Once a master has
been admitted, it refuses --restarts off.

With --json: {\"masters\": [{index, address, answer, detail}]}.";

pub(crate) const REPAIR_EXAMPLES: &str = "\
Examples:
  quorumlock masters repair                  after restarting one master
  quorumlock masters repair --accept-loss    if tokens are flagged as possible repeats";

pub(crate) const SET_MAX_TTL: &str = "\
Change the maximum TTL that the masters record, while clients keep running.

  1. Give every client --max-ttl OLD --next-max-ttl NEW.
  2. Wait for OLD, then run this with the same options until it exits with 0.
  3. Give every client --max-ttl NEW alone.

After each restart, a master grants no lock for NEW. Long work needs no long
TTL, because `run` and the libraries extend their locks.

It changes only masters that record one of those two values. To correct a master
that records a wrong one, give that as OLD.

With --json: {\"masters\": [{index, address, answer, detail}]}.";

pub(crate) const SET_MAX_TTL_EXAMPLES: &str = "\
Example:
  quorumlock masters set-max-ttl 2m --max-ttl 1m --next-max-ttl 2m";

pub(crate) const BOUND_FENCES: &str = "\
Migrate to fencing counters that expire, so that their storage is bounded.
A deployment that began with 0.2 or later has that already.

Tokens then continue from 4,096 floors that all names share. This affects every
prefix and cannot be undone. First grant all users ~quorumlock:floor:*, then
upgrade or restart all fenced clients: any other would start again at 1.

Clients keep running. It needs all masters and the permission +scan, and clears
the existing counters under --prefix, or all with --prefix ''. That frees their
memory, also on full masters. If the floors would fill a master, it changes
nothing and says how much room they need. If it is interrupted, run it again.

With --json: {\"masters\": [{index, address, answer, detail}]}.";

pub(crate) const BOUND_FENCES_EXAMPLES: &str = "\
Example:
  quorumlock masters bound-fences --no-old-clients";

#[cfg(feature = "study")]
pub(crate) const STUDY: &str = "\
Simulate, model-check and stress-test Redlock's guarantees.

Each claim of a run is upheld, broken, or unknown if the run cannot tell. The exit
status is 0 if every verdict is the expected one (which may be broken), and 1
otherwise. Only `client`, `real` and `soak` need real servers.";

#[cfg(feature = "study")]
pub(crate) const STUDY_EXAMPLES: &str = "\
Examples:
  quorumlock study serve
  quorumlock study run payment-paused-holder --page paused.html
  quorumlock study client -- python3 my_driver.py
  quorumlock study export payment-fenced > mine.toml
  quorumlock study search mine.toml --set lock=redlock
  quorumlock study sweep mine.toml --vary pause=500ms,1s,2s --page pause.html
  quorumlock study real payment-paused-holder";

pub(crate) const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  quorumlock completions bash > ~/.local/share/bash-completion/completions/quorumlock
  quorumlock completions zsh > ~/.zfunc/_quorumlock
  quorumlock completions fish > ~/.config/fish/completions/quorumlock.fish";
