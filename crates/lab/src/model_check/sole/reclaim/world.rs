//! The servers and all who use them, and a history from which to tell the known gaps.

use super::super::time::{editor, moment};
use super::LIFETIME;
use super::client::Client;
use super::holder::Holder;
use super::server::{Loss, Owner, Server};
use quorumlock::quorum::{Order, Rules, Verdict, Write};
use std::mem;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// The first six are the holder's.
    Admit,
    Check,
    Reclaim,
    /// It finds no record, because the quarantine's writer is slow, has died, or is 0.2.0.
    MissRecord,
    Retry,
    Extend,
    /// A client that has just started changes the marker.
    Newcomer,
    /// So does one that has been idle since the first admission, and objects to a restart.
    Bystander,
    /// The rival takes the lock, at the address or else on this former primary.
    Lock(Option<usize>),
    /// It does so whatever the marker says.
    LockUnchecked,
    Unlock,
    ForceRelease,
    AdmitByHand,
    Strike(Loss),
    Tick,
}

/// What the holder must be told of. A history has at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Incident {
    Rival,
    ForcedRelease,
}

/// The circumstances in which reclaim is known to do harm. `tests.rs` explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Gap {
    UncheckedRival,
    LossAfterRelease,
    LossAfterUnseenRival,
    ReleaseBeforePass,
    SuccessorLooksRestarted,
    LossOfReplicatedKey,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) server: Server,
    /// They still serve the rival, but the holder's address has left them.
    pub(super) former: Vec<Server>,
    pub(super) holder: Holder,
    pub(super) rival_until: Option<u8>,
    pub(super) incident: Option<Incident>,
    /// The first that this history has entered.
    pub(super) gap: Option<Gap>,
    /// The holder's admission has not read the marker since the rival's grant.
    is_rival_unseen: bool,
    /// No pass has read the holder's key since the latest loss.
    awaits_pass: bool,
}

impl State {
    pub(super) fn deployed<R: Rules>() -> Self {
        Self {
            server: Server::deployed(),
            former: Vec::new(),
            holder: Holder::deployed::<R>(),
            rival_until: None,
            incident: None,
            gap: None,
            is_rival_unseen: false,
            awaits_pass: false,
        }
    }

    pub(super) fn is_held(&self) -> bool {
        self.holder.is_held(self.server.now)
    }

    /// Whether the holder's next extension would succeed.
    pub(super) fn keeps_lock(&self) -> bool {
        self.is_held() && self.server.has_key_of(Owner::Holder)
    }

    /// Takes `step` and describes it, or returns `None` if it is not possible.
    pub(super) fn take<R: Rules>(&mut self, step: Step) -> Option<&'static str> {
        let (server, holder) = (&mut self.server, &mut self.holder);
        match step {
            Step::Admit => {
                self.is_rival_unseen = false;
                holder.client.admit::<R>(server)
            }
            Step::Check | Step::Reclaim | Step::MissRecord | Step::Extend
                if !holder.client.is_connected() =>
            {
                None
            }
            Step::Check => holder.check(server),
            Step::Reclaim | Step::MissRecord => {
                let reads_key = holder.reads_key_of(server);
                let action = holder.reclaim::<R>(server, step == Step::MissRecord)?;
                self.awaits_pass &= !(reads_key || holder.is_up_to_date(server));
                Some(action)
            }
            Step::Retry => holder.retry(),
            Step::Extend => holder.extend(server),
            Step::Newcomer => visit::<R>(Client::new(), server),
            Step::Bystander => visit::<R>(Client::deployed::<R>(), server),
            Step::Lock(_) | Step::LockUnchecked => self.lock::<R>(step),
            Step::Unlock => {
                self.rival_until.take()?;
                for server in self.former.iter_mut().chain([server]) {
                    server.key.take_if(|(owner, _)| *owner == Owner::Rival);
                }
                Some("the rival releases")
            }
            Step::ForceRelease => {
                server.key.take()?;
                self.incident = Some(Incident::ForcedRelease);
                self.gap = (self.gap).or(self.awaits_pass.then_some(Gap::ReleaseBeforePass));
                Some("a forced release")
            }
            Step::AdmitByHand => {
                let editor = editor::<R>(LIFETIME);
                let order = Order::new(Write::AdmitByHand, None, &editor.config());
                let now = moment(server.now);
                server.marker = Some(editor.edit(0, order, &server.observe(), &[], now)?);
                Some("an admission by hand")
            }
            Step::Strike(loss) => {
                self.strike(loss);
                Some("a loss")
            }
            Step::Tick => {
                server.tick();
                self.former.iter_mut().for_each(Server::tick);
                self.rival_until.take_if(|until| *until <= server.now);
                Some("a tick")
            }
        }
    }

    fn lock<R: Rules>(&mut self, step: Step) -> Option<&'static str> {
        let (server, action) = match step {
            Step::Lock(Some(index)) => (&mut self.former[index], "the old primary grants"),
            _ => (&mut self.server, "the rival locks"),
        };
        if server.key.is_some() {
            return None;
        }

        if step == Step::LockUnchecked {
            self.gap.get_or_insert(Gap::UncheckedRival);
        } else {
            let mut rival = Client::new();
            rival.admit::<R>(server);
            if rival.machine.0.verdict(0, moment(server.now)) != Verdict::Counts {
                return None;
            }
        }

        let until = server.now + LIFETIME;
        server.key = Some((Owner::Rival, until));
        self.rival_until = Some(until);
        (self.incident, self.is_rival_unseen) = (Some(Incident::Rival), true);
        Some(action)
    }

    fn strike(&mut self, loss: Loss) {
        self.gap = self.gap.or(self.gap_opened_by(loss));
        self.awaits_pass = true;

        let next = self.server.after(loss);
        let mut previous = mem::replace(&mut self.server, next);
        if matches!(loss, Loss::Promotion(_) | Loss::Move | Loss::MoveToNew) {
            previous.records.clear();
            self.former.push(previous);
        }
        if loss != Loss::Flush {
            self.holder.client.disconnect();
        }
    }

    fn gap_opened_by(&self, loss: Loss) -> Option<Gap> {
        let is_restart = matches!(loss, Loss::RestartEmpty | Loss::Restart(_));
        let is_successor = !self.former.is_empty();
        let is_unseen = self.holder.client.known_process != Some(self.server.process.id);

        if self.incident == Some(Incident::ForcedRelease) {
            Some(Gap::LossAfterRelease)
        } else if self.is_rival_unseen {
            Some(Gap::LossAfterUnseenRival)
        } else if loss == Loss::MoveToNew || is_successor && is_unseen && is_restart {
            Some(Gap::SuccessorLooksRestarted)
        } else {
            (is_successor && self.keeps_lock()).then_some(Gap::LossOfReplicatedKey)
        }
    }
}

/// Another client connects, reads the marker, and changes it if its machine says so.
fn visit<R: Rules>(mut client: Client, server: &mut Server) -> Option<&'static str> {
    client.disconnect();
    client.admit::<R>(server);
    client
        .admit::<R>(server)
        .filter(|action| *action != "reads")
}
