//! Requests and their answers, paired: what became of each message.
//!
//! A history names a message by attempt, master and kind alone. Where two alike are under way at
//! once, the older one is taken to arrive first, as on one connection. While the older is stranded
//! behind a broken connection, the newer arrives first, on the next.

use super::sentence::{Sentence, client, exact, master, moment};
use crate::history::{Deed, History, Kind, Message, TokenId, What};
use crate::plan::{Plan, Strike};
use crate::time::Time;

/// A request to a master, and what became of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exchange {
    /// What was asked of whom.
    pub message: Message,
    /// When the request left, as far as that is known.
    pub sent: Option<Time>,
    /// When the master carried it out, and what that came to.
    pub done: Option<(Time, Deed)>,
    /// When the client heard the answer.
    pub heard: Option<Time>,
    /// Whose key the master had when the request arrived.
    pub holder: Option<TokenId>,
    /// Until when the key lives from then on, if this request set or extended it.
    pub until: Option<Time>,
    /// The master's process ended before the request arrived.
    is_lost: bool,
}

/// All exchanges of a history, and to which one each event belongs.
#[derive(Clone, Debug, Default)]
pub(super) struct Exchanges {
    pub(super) all: Vec<Exchange>,
    /// By event.
    pub(super) of: Vec<Option<usize>>,
    /// The key of every master, as the events so far tell.
    keys: Vec<Option<(TokenId, Time)>>,
    /// Clients and masters between whom requests are stranded now.
    stranded: Vec<(u8, u8)>,
}

impl Exchanges {
    pub(super) fn pair(plan: &Plan, history: &History) -> Self {
        let mut paired = Self {
            keys: vec![None; plan.setting.masters],
            ..Self::default()
        };
        for event in &history.events {
            let exchange = paired.take(plan, event.at, event.what);
            paired.of.push(exchange);
        }
        paired
    }

    fn take(&mut self, plan: &Plan, at: Time, what: What) -> Option<usize> {
        match what {
            What::Sent(message) => Some(self.begin(message, Some(at))),
            What::Done(message, deed) => {
                let open = |exchange: &Exchange| exchange.done.is_none() && !exchange.is_lost;
                let way = (message.token.client, message.master);
                let place = match self.stranded.contains(&way) {
                    true => self.find_newest(message, open),
                    false => self.find(message, open),
                };
                let key = self.keys.get(usize::from(message.master)).copied();
                let key = key.flatten().filter(|(_, until)| at <= *until);
                self.all[place].done = Some((at, deed));
                self.all[place].holder = key.map(|(holder, _)| holder);
                Some(place)
            }
            What::Heard(message, _) => {
                // What is heard says less than what was done: not whose key it was.
                let open =
                    |exchange: &Exchange| exchange.heard.is_none() && exchange.done.is_some();
                let place = self.find(message, open);
                self.all[place].heard = Some(at);
                Some(place)
            }
            What::Key {
                master,
                holder,
                until,
            } => {
                if let Some(key) = self.keys.get_mut(usize::from(master)) {
                    *key = holder.map(|holder| (holder, until));
                }
                // A key changes in the same breath as the request that changes it.
                let cause = self.of.last().copied().flatten()?;
                let exchange = &mut self.all[cause];
                let is_cause = exchange.message.master == master
                    && exchange.heard.is_none()
                    && exchange.done.is_some_and(|(done, _)| done == at);
                exchange.until = holder.filter(|_| is_cause).map(|_| until);
                is_cause.then_some(cause)
            }
            What::Struck(fault) => {
                let strike = strike(plan, fault);
                if let Some(Strike::Strand(client, master, _)) = strike {
                    self.stranded.push((client, master));
                }
                if let Some(Strike::Restart(master, _) | Strike::Failover(master, _)) = strike {
                    let unread = self.all.iter_mut().filter(|exchange| {
                        exchange.message.master == master && exchange.done.is_none()
                    });
                    unread.for_each(|exchange| exchange.is_lost = true);
                }
                None
            }
            What::Mended(fault) => {
                if let Some(Strike::Strand(client, master, _)) = strike(plan, fault) {
                    self.stranded.retain(|way| *way != (client, master));
                }
                None
            }
            _ => None,
        }
    }

    fn begin(&mut self, message: Message, sent: Option<Time>) -> usize {
        self.all.push(Exchange {
            message,
            sent,
            done: None,
            heard: None,
            holder: None,
            until: None,
            is_lost: false,
        });
        self.all.len() - 1
    }

    /// The oldest exchange of this message for which that holds; a new one if nobody saw it leave.
    fn find(&mut self, message: Message, open: impl Fn(&Exchange) -> bool) -> usize {
        let fits = |exchange: &Exchange| exchange.message == message && open(exchange);
        match self.all.iter().position(fits) {
            Some(place) => place,
            None => self.begin(message, None),
        }
    }

    /// The same, but the newest.
    fn find_newest(&mut self, message: Message, open: impl Fn(&Exchange) -> bool) -> usize {
        let fits = |exchange: &Exchange| exchange.message == message && open(exchange);
        match self.all.iter().rposition(fits) {
            Some(place) => place,
            None => self.begin(message, None),
        }
    }
}

fn strike(plan: &Plan, fault: u8) -> Option<Strike> {
    let fault = plan.faults.get(usize::from(fault))?;
    Some(fault.strike)
}

impl Exchange {
    /// The whole of it in a sentence or two, with exact times.
    pub fn sentence(&self) -> Sentence {
        let a = client(self.message.token.client);
        let m = master(self.message.master);
        let request = self.request();
        Sentence::read(&match (self.done, self.heard) {
            (None, _) => format!("{a} {request}. The request never arrives."),
            (Some((done, _)), heard) => {
                let (done, deed) = (exact(done), self.deed());
                let heard = match heard {
                    Some(heard) => format!("receives the reply at {}", exact(heard)),
                    None => "never receives the reply".to_owned(),
                };
                format!("{a} {request}. At {done} {m} {deed}; {a} {heard}.")
            }
        })
    }

    /// What the client did, as in "a …".
    fn request(&self) -> String {
        let m = master(self.message.master);
        match self.message.kind {
            Kind::Set => format!("asks {m} for the lock"),
            Kind::Heal => format!("asks {m} to recreate its key"),
            Kind::Extend => format!("asks {m} to extend the lock"),
            Kind::Release => format!("asks {m} to delete its key"),
            Kind::Undo => format!("sends a rollback to {m}"),
            Kind::Raise | Kind::Spread => format!("sends the new fencing token to {m}"),
            Kind::Count => format!("reads the fencing counter on {m}"),
            Kind::Admit => format!("checks whether {m} may vote"),
            Kind::Listen => format!("subscribes to release notifications on {m}"),
            Kind::Expire => format!("sends EXPIRE to {m}"),
        }
    }

    /// What the master did, as in "M3 …".
    pub(super) fn deed(&self) -> String {
        let Some((_, deed)) = self.done else {
            return "never receives it".to_owned();
        };
        let whose = match self.holder {
            Some(holder) => client(holder.client).to_string(),
            None => "another client".to_owned(),
        };
        let until = match self.until {
            Some(Time::NEVER) => " without expiry".to_owned(),
            Some(until) => format!(" until {}", moment(until)),
            None => String::new(),
        };
        match (self.message.kind, deed) {
            (Kind::Set, Deed::Yes) => format!("grants it{until}"),
            (Kind::Set, Deed::Foreign) => format!("refuses: held by {whose}"),
            (Kind::Heal, Deed::Yes) => format!("recreates it{until}"),
            (Kind::Heal, Deed::Foreign) => format!("refuses: held by {whose}"),
            (Kind::Extend | Kind::Expire, Deed::Yes) => format!("keeps the key{until}"),
            (Kind::Release | Kind::Undo, Deed::Yes) => "deletes the key".to_owned(),
            (Kind::Raise | Kind::Spread, Deed::Yes) => "stores it".to_owned(),
            (Kind::Count | Kind::Admit | Kind::Listen, Deed::Yes) => "replies".to_owned(),
            (Kind::Raise, Deed::Foreign) => {
                "refuses: the lock is gone or the counter is higher".to_owned()
            }
            (Kind::Extend | Kind::Expire, Deed::ToAnother(other)) => {
                format!("extends {}'s key instead{until}", client(other.client))
            }
            (_, Deed::ToAnother(other)) => {
                format!("deletes {}'s key instead", client(other.client))
            }
            (_, Deed::Foreign) => format!("leaves the key alone: it belongs to {whose}"),
            (_, Deed::Missing) => "no longer has the key".to_owned(),
            (_, Deed::NoScript) => "fails: unknown script (NOSCRIPT)".to_owned(),
            (_, Deed::Full) => "fails: out of memory (OOM)".to_owned(),
        }
    }
}
