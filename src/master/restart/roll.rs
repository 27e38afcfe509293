//! The channels and scripts by which a server shows who may hold a lock. `quorum/admission/attendance.rs`
//! has the rules.
//!
//! Nothing is ever published there. The count of receivers would include `PSUBSCRIBE *`, and unread
//! messages would disconnect a frozen holder.

use super::marker::{own_time, server_time};
use crate::master::{Group, Script, ask};
use crate::quorum::{AdmissionConfig, Attendance, Channel, ServerTime, Trace};
use redis::{Cmd, PushKind, Value};
use sha1_smol::Sha1;
use std::time::Duration;

/// The permissions that a client needs to show its locks to a roll call.
pub const ROLL_ACL: &str =
    "+subscribe +unsubscribe +pubsub|numsub +script|load +script|exists +time &quorumlock:roll:*";

/// What the text of every trace begins with.
pub(crate) const TRACE_PREFIX: &str = "return redis.call('TIME') --";

/// One socket's access to the roll of its database.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roll {
    name: String,
    /// Whether the socket may subscribe, count subscribers, and go on with other commands.
    pub(crate) may_attend: bool,
    /// Whether it may count, as far as is known. Even without its own locks on the roll, it then ends no
    /// roll call that is waiting for others.
    pub(crate) may_count: bool,
    /// The server's time and this host's at the same moment, once it has reported one.
    clocks: Option<[ServerTime; 2]>,
}

impl Roll {
    /// Channels and scripts belong to the whole server, so their names have the database and the hash tag.
    pub(crate) fn of(database: i64, group: &Group) -> Self {
        let name = group.key(&format!("quorumlock:roll:{database}"));
        Self {
            name: name.escape_ascii().to_string(),
            ..Self::default()
        }
    }

    /// Asks whether the ACL would allow the [`probe`](Self::probe), without an entry in its log.
    pub(crate) fn ask_acl(&self) -> Cmd {
        let mut call = Script::MayAttend.eval(std::iter::empty::<&[u8]>());
        call.arg(&self.name);
        call
    }

    /// Some services refuse other commands on a subscribed socket, so this runs a script there.
    pub(crate) fn probe(&self, marker: &[u8]) -> Vec<Cmd> {
        let channel = format!("{}:probe", self.name);
        let channel = channel.as_bytes();
        vec![
            ask(&[b"SUBSCRIBE", channel]),
            Script::Time.eval([marker].iter()),
            ask(&[b"PUBSUB", b"NUMSUB", channel]),
            ask(&[b"UNSUBSCRIBE", channel]),
            ask(&[b"SCRIPT", b"EXISTS", &[b'0'; 40]]),
        ]
    }

    /// Takes the replies to the [`probe`](Self::probe).
    pub(crate) fn handle_probe(&mut self, replies: &[Value]) {
        let [on, time, count, off, exists] = replies else {
            return;
        };
        self.may_attend = matches!(
            on,
            Value::Push {
                kind: PushKind::Subscribe,
                ..
            }
        ) && self.handle_time(time)
            && subscribers(count).first() > Some(&0)
            && matches!(
                off,
                Value::Push {
                    kind: PushKind::Unsubscribe,
                    ..
                }
            )
            && has_trace(exists).is_some();
    }

    /// Returns whether `reply` has the server's time.
    pub(crate) fn handle_time(&mut self, reply: &Value) -> bool {
        let clocks = server_time(reply).map(|time| [time, own_time()]);
        self.clocks = clocks.or(self.clocks);
        clocks.is_some()
    }

    /// An estimate of the server's time after this `span`.
    pub(crate) fn time_after(&self, span: Duration) -> ServerTime {
        let own = own_time().plus(span);
        self.clocks.map_or(own, |[server, then]| {
            server.plus(then.until(own)).minus(own.until(then))
        })
    }

    /// It names one channel, since redis-rs expects one reply to each command of a pipeline.
    pub(crate) fn subscription(&self, channel: Channel, is_on: bool) -> Cmd {
        let mut cmd = Cmd::with_capacity(2, 64);
        cmd.arg(if is_on { "SUBSCRIBE" } else { "UNSUBSCRIBE" });
        match channel {
            Channel::Roll => cmd.arg(&self.name),
            answer => cmd.arg(self.name_of(answer)),
        };
        cmd
    }

    pub(crate) fn name_of(&self, channel: Channel) -> String {
        match channel {
            Channel::Roll => self.name.clone(),
            Channel::Marker(since) => format!("{}:{}", self.name, since.as_millis()),
            Channel::Ledger(id) => format!("{}:ledger:{id}", self.name),
        }
    }

    /// Loads a trace. The last reply is the server's time.
    ///
    /// A holder that cannot subscribe may be behind a proxy, or lack `SCRIPT LOAD`. So its trace is run
    /// instead, on the server of the marker. A server may evict such a script among hundreds of others.
    pub(crate) fn leave_trace(&self, trace: Trace, period: u64, marker: &[u8]) -> Vec<Cmd> {
        let text = self.text_of(trace, period);
        match trace {
            Trace::Detached => vec![ask(&[b"SCRIPT", b"LOAD", text.as_bytes()]), ask(&[b"TIME"])],
            Trace::Unsubscribed => vec![ask(&[b"EVAL", text.as_bytes(), b"1", marker])],
        }
    }

    /// Asks for the traces of locks that can be valid at `time`. [`has_trace`] reads the reply.
    pub(crate) fn find_trace(
        &self,
        trace: Trace,
        time: ServerTime,
        config: &AdmissionConfig,
    ) -> Cmd {
        let mut cmd = ask(&[b"SCRIPT", b"EXISTS"]);
        cmd.arg(self.hashes_of(trace, time, config));
        cmd
    }

    pub(crate) fn hashes_of(
        &self,
        trace: Trace,
        time: ServerTime,
        config: &AdmissionConfig,
    ) -> Vec<String> {
        let hash = |period| Sha1::from(self.text_of(trace, period)).digest().to_string();
        trace.periods_at(time, config).map(hash).collect()
    }

    fn text_of(&self, trace: Trace, period: u64) -> String {
        let word = match trace {
            Trace::Detached => "detached",
            Trace::Unsubscribed => "unsubscribed",
        };
        format!("{TRACE_PREFIX} {} {word} {period}", self.name)
    }

    /// Counts the holders in the roll call that began at `since`. [`attendance`] reads the replies.
    ///
    /// A handle loads its trace before it leaves or answers, so the traces are read last.
    pub(crate) fn count(
        &self,
        answers: Channel,
        since: ServerTime,
        config: &AdmissionConfig,
    ) -> Vec<Cmd> {
        let mut count = ask(&[b"PUBSUB", b"NUMSUB", self.name.as_bytes()]);
        count.arg(self.name_of(answers));
        count.arg(matches!(answers, Channel::Ledger(_)).then(|| self.name_of(Channel::NO_LEDGER)));
        vec![count, self.find_trace(Trace::Detached, since, config)]
    }
}

/// `None` if the server has not answered that.
pub(crate) fn attendance(replies: &[Value]) -> Option<Attendance> {
    let [count, traces] = replies else {
        return None;
    };
    let counts = subscribers(count);
    let (present, answers) = counts.split_first()?;
    Some(Attendance {
        present: *present,
        answered: answers.iter().sum(),
        has_detached_lock: has_trace(traces)?,
    })
}

/// `None` if the server has not answered that.
pub(crate) fn has_trace(reply: &Value) -> Option<bool> {
    let found = reply.as_sequence().filter(|found| !found.is_empty())?;
    Some(found.iter().any(|one| *one != Value::Int(0)))
}

/// The counts in a reply to `PUBSUB NUMSUB`, which follow the name of their channel.
fn subscribers(reply: &Value) -> Vec<u64> {
    let pairs = reply.as_map_iter().into_iter().flatten();
    let counts = pairs.filter_map(|(_, count)| redis::from_redis_value_ref(count).ok());
    counts.collect()
}
