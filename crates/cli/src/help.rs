//! The words of `--help`: what each verb promises, what it does not, and examples that work.

use crate::exit::table;

pub(crate) const ABOUT: &str = "\
Run jobs under a distributed lock: Redlock over N independent Redis or Valkey
masters.

A lock is held while a majority of the masters says so. `quorumlock run` puts
one in front of any command; `acquire`, `extend` and `release` are the same in
steps, for scripts. Durations are written 500ms, 1.5s, 1m30s or 1h.";

/// Text that stands in two places, as `concat!` takes literals only.
macro_rules! top_examples {
    () => {
        "\
Examples:
  eval \"$(quorumlock masters start)\"             five throwaway masters, to try it
  quorumlock run nightly -- ./backup.sh          one host runs it, the others wait
  quorumlock run nightly --no-wait -- ./backup.sh
  quorumlock status nightly
  quorumlock doctor                              what endangers locks on these masters"
    };
}

macro_rules! run_examples {
    () => {
        "\
Examples:
  quorumlock run nightly -- ./backup.sh --all
  quorumlock run nightly --no-wait --conflict-exit 0 -- ./backup.sh      another host does it: fine
  quorumlock run invoice:4821 --wait 10s --ttl 1m -- python3 charge.py
  quorumlock run deploy --report - -- sh -c 'make && make install'"
    };
}

pub(crate) const TOP: &str = concat!(
    top_examples!(),
    "\n\n`quorumlock run --help` says what is promised; the exit statuses are in the long help (--help)."
);

pub(crate) const TOP_LONG: &str = concat!(top_examples!(), "\n\n", table!());

pub(crate) const RUN: &str = "\
Run COMMAND while holding a lock.

Waits for the lock (for ever unless told otherwise), runs COMMAND, extends the
lock as long as COMMAND runs, releases it when COMMAND and everything it
started has ended, and returns what COMMAND returned.";

pub(crate) const RUN_EXAMPLES: &str = run_examples!();

pub(crate) const RUN_LONG: &str = concat!(
    run_examples!(),
    "

What COMMAND gets:
  The standard streams, the arguments and the environment as they are, and
  QUORUMLOCK_RESOURCE and QUORUMLOCK_TOKEN; with --fenced QUORUMLOCK_FENCE too,
  for what it writes to. It is looked up in PATH before the lock is acquired,
  and runs in a process group of its own, which is handed the terminal. Signals
  sent to quorumlock are passed to that group; stopping (Ctrl-Z) and continuing
  too. While the job is stopped nobody extends the lock: stopped for longer
  than the TTL, it is lost, and COMMAND is ended.
  If Ctrl-C ends COMMAND, it ends the script around quorumlock as well.

When the lock is lost:
  If it is proved that the lock is somebody else's, COMMAND's processes get
  TERM at once, and may overlap with the new holder for the grace. If it only
  cannot be extended, they get TERM when the grace + 50ms is left of its
  validity. They get KILL after the grace, and in any case before the validity
  ends. The status is then 76, whatever COMMAND returned.
  The same happens when quorumlock itself is killed or stopped: a small
  process beside COMMAND (the warden) keeps the deadline.
  What counts is the time in which COMMAND ran. If it ended by itself, and all
  that it had started too, while the lock was valid, the status is its own,
  even if quorumlock was held up and the lock has expired before its release.
  It is 76 if the release finds within the validity that the lock was taken.

When COMMAND ends:
  What it left running (sh -c 'server &') would work without the lock, so it
  is ended first: TERM, and KILL after the grace. Let COMMAND wait for its
  children, or give them a lock of their own.

What is out of reach:
  On Linux every process that descends from COMMAND is found, also one that
  left its group or session. Elsewhere only the process group is. A process of
  another user (COMMAND is sudo, or a set-uid program) cannot be ended by us:
  write `sudo quorumlock run …`, not `quorumlock run … -- sudo …`. Work that
  COMMAND hands to a service (docker run, systemd-run, a job queue, another
  host) goes on when COMMAND ends. If quorumlock and its warden (the process
  lock-warden) are killed together, the kernel ends COMMAND, but not what that
  had started. And no lock can stop what is already on its way to a database:
  see the guarantees in the documentation.

The report (--report FILE), one JSON object:
  resource   its name; resource_base64 if it is no UTF-8
  exit       the status that quorumlock returned
  outcome    exited | signaled | lost | not_started
  status     what COMMAND returned, or null        signal     what ended COMMAND, or null
  lost       why the lock was lost, or null        released   whether a quorum confirmed the release
  masters    each master's last answer if extensions were failing, otherwise []
  token      the lock's token                      grants     how many masters had granted it
  fence      the fencing number, or null
  fence_may_repeat  whether it may have been given before (masters lost data)
  loss_may_be_late  whether the loss may have been noticed only after the validity
             (a PostgreSQL server behind a proxy)
  waited_ms  until the lock was acquired           held_ms    until it was released
  or, when the lock was not acquired, {\"error\": …} as with --json."
);

pub(crate) const ACQUIRE: &str = "\
Acquire a lock and keep it until it is released or its TTL ends.

For scripts that cannot use `run`. Nothing extends the lock afterwards unless
you call `extend`, and nothing ends your work when it is lost. Prints token=…
and validity_ms=… (for how many milliseconds from now you may rely on it), with
--fenced fence=… too, which a shell can evaluate; with --json the fields
resource, token, validity_ms, grants, and with --fenced fence and
fence_may_repeat (masters lost data: it may have been given before). If it
fails it prints nothing there. Evaluating nothing succeeds, so exit the script
first, as in the example.";

pub(crate) const ACQUIRE_EXAMPLES: &str = "\
Examples:
  lock=$(QUORUMLOCK_JSON=0 quorumlock acquire --resource=nightly --ttl 1m --wait 10s) || exit; eval \"$lock\"
  quorumlock acquire nightly --ttl 30s --no-wait --json";

pub(crate) const EXTEND: &str = "\
Extend a lock acquired before.

Only if the token still owns the lock on a quorum of masters; 76 if it does
not. Prints validity_ms=…; with --json the fields resource, token, validity_ms.";

pub(crate) const EXTEND_EXAMPLES: &str = "\
Example:
  quorumlock extend nightly --token \"$token\" --ttl 1m";

pub(crate) const RELEASE: &str = "\
Release a lock acquired before.

With --token, deleted on every master where it is still that token's; 76 if a
quorum says that it no longer was. With --force, deleted whoever holds it.
With --json the fields resource, released, and with --force masters, where
granted means deleted there, and denied that there was no such key; released
is then false if no master had the key.";

pub(crate) const RELEASE_EXAMPLES: &str = "\
Examples:
  quorumlock release nightly --token \"$token\"
  quorumlock release nightly --force";

pub(crate) const STATUS: &str = "\
Show who holds locks, on each master.

The verdict is free, held (one token has a quorum of masters), split (taken,
but nobody has a quorum), not_a_lock (another type of value, or one that never
expires, on so many masters that no lock can be had) or unknown (no quorum of
masters answered; status 69). It is what the masters say now: only the holder
knows whether it may still rely on it. Without a name every lock is shown that
is held now.

With --json: {\"resources\": [{resource, verdict, token, held_on, quorum,
masters: [{index, address, state, token, ttl_ms, detail, membership,
left_ms}]}]}, where state is free, held, not_a_lock or failed, and membership
and left_ms say whether the master's votes count after a restart: member,
unwatched, quarantined, undecided, bad_marker or unknown. Masters are counted
from 1 in text and from 0 in JSON. A resource that was ever locked with
--fenced has its last number in fence.

Masters know when a lock ends, but not since when it is held. --watch finds
out: with --json it prints one value a line, with held_for_ms, and saw_begin,
which is false if the lock was held already when the watch began. --matching
adds complete, which is false if there may be more.

With a postgres:// URL the verdict is free or held, and sessions says by whom:
[{pid, application_name}].";

pub(crate) const STATUS_EXAMPLES: &str = "\
Examples:
  quorumlock status                          every lock that is held
  quorumlock status nightly
  quorumlock status invoice:4821 invoice:4822 --json
  quorumlock status --matching 'cron:*' --watch 5s";

pub(crate) const RAISE_FENCE: &str = "\
Continue a resource's fencing numbers behind one that it has seen.

For when masters lost their counters: the resource then refuses new holders,
whose numbers are smaller than those it has seen, and says which it was. After
this the next number is greater. Numbers are never lowered: copy the one that
was seen with care. With --json the fields resource and seen.";

pub(crate) const RAISE_FENCE_EXAMPLES: &str = "\
Example:
  quorumlock raise-fence invoice:4821 --seen 34";

pub(crate) const DOCTOR: &str = "\
Check the masters: what endangers locks, why, and how to mend it.

Asks each master what it is and how it is set, compares them with each other,
tries the user's rights on a scratch key, and measures how fast they answer.
Each finding is one of:
  danger   locks can fail as it is: two holders, or none
  warning  one more fault, and they can
  unknown  the server does not say, or the user may not ask
  note     worth knowing; nothing to mend
  ok       as it should be

The status is 0 if there is no danger, 1 if there is, and 69 if no quorum
answers. It changes nothing; what it writes is gone when it ends, or after 10s
if it is killed. With --json: {worst, quorum, masters: [{index, address,
reached, version}], findings: [{check, level, masters, what, why, mend}],
numbers: {acquire_us, acquire_worst_us, timeout_ms, least_ttl_ms}}, where
masters of a finding are counted from 0 and check is a word that stays the same.";

pub(crate) const DOCTOR_EXAMPLES: &str = "\
Examples:
  quorumlock doctor
  quorumlock doctor --like cron:             a user who may only touch cron:*
  quorumlock doctor --json | jq -r '.findings[] | select(.level == \"danger\").what'";

pub(crate) const BENCH: &str = "\
Measure how long locks take on these masters.

Acquires, extends and releases locks that nobody else wants, hands one over
between two clients that wait for it, and does the same on each master alone.
Each task makes some hundred locks a second at most, which a deployment in use
hardly notices. Nothing is left behind, also after Ctrl-C. With --json: {tasks,
failed, acquire, extend, release, hand_over, masters: [{index, address,
acquire, extend, release}]}, where each time is {count, p50_us, p90_us, p99_us,
most_us}, and a master that cannot be measured has failed, the reason.";

pub(crate) const BENCH_EXAMPLES: &str = "\
Examples:
  quorumlock bench
  quorumlock bench --tasks 16 --duration 30s
  quorumlock bench --json | jq .acquire.p99_us";

pub(crate) const MASTERS: &str = "\
Throwaway masters on this machine, for trying things.

Real redis-server or valkey-server processes on loopback, whichever is
installed, on free ports, without persistence. `start` prints on standard
output what sets the variable, and on standard error a table; if it fails, it
prints the word false for the `eval`, which then fails too. Those that died are
started again on their ports, empty; until the longest TTL has passed they are
kept out, as any master that restarted, or until `masters admit`. If
QUORUMLOCK_MASTERS_FILE is set, `start` also prints a line that unsets it, since
only one of the two may be set. `stop` cannot unset the variable in your shell:
unset QUORUMLOCK_MASTERS. With --json: {\"masters\": [{index, url, pid, state}],
\"dir\"}, where state is running, silent or dead.";

pub(crate) const MASTERS_EXAMPLES: &str = "\
Examples:
  eval \"$(quorumlock masters start)\"
  quorumlock masters start --count 3 --dir ./masters
  quorumlock masters status
  quorumlock masters stop";

pub(crate) const ADMIT: &str = "\
Let masters vote at once that are known to have forgotten no lock.

A master that was restarted, emptied or added is kept out until the longest
TTL has passed, since it may have forgotten locks that are still held. This
says that it has not: for new servers, before their first use, and for one
that is new in the list. Never for one that has just come back. It is also how
a deployment gets another longest TTL (--max-ttl): stop all clients, wait for
the old one, admit all masters under the new one. It says nothing of fencing
numbers: admit the masters of a new deployment together, or they may be said to
repeat. With --json: {\"masters\": [{index, address, answer, detail}]}.";

pub(crate) const ADMIT_EXAMPLES: &str = "\
Examples:
  quorumlock masters admit            all that can be reached
  quorumlock masters admit 4          the fourth in the list, which is new";

pub(crate) const STUDY: &str = "\
The laboratory: see, run and break what Redlock promises.

It runs the very machines that decide for the library, in virtual time, on
modelled masters, clocks and networks, and judges what happened by true time.
No server is needed, but for `study real` and `study soak`, which do it with real ones.
`study list` names the scenarios: the payment that was charged twice in every
variant, the debate of 2016, restarts, clocks, networks. Each claim comes to one
of three verdicts: upheld, broken, or unknown if nothing put it to the test. The
status is 0 when every verdict is the one expected, also
where that is broken, and 1 otherwise. One seed gives one history, for ever.";

pub(crate) const STUDY_EXAMPLES: &str = "\
Examples:
  quorumlock study run payment-paused-holder --page paused.html
  quorumlock study all
  quorumlock study real payment-paused-holder
  quorumlock study soak --for 10m
  quorumlock study search --seeds 1000000
  quorumlock study exhaust
  quorumlock study ablate
  quorumlock study sweep pause --page pause.html";

pub(crate) const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  quorumlock completions bash > ~/.local/share/bash-completion/completions/quorumlock
  quorumlock completions zsh > ~/.zfunc/_quorumlock
  quorumlock completions fish > ~/.config/fish/completions/quorumlock.fish";
