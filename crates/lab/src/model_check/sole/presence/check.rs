//! A client's periodic checks, after `checks.rs`, `holds.rs`, `put_back.rs` and `ledger.rs` in
//! `engine/tasks/admission`.

use super::super::time::{editor, moment};
use super::client::{Client, Hold, Lock, Overlap};
use super::server::Server;
use quorumlock::quorum::{Channel, Known, Marker, Moment, Rules};

/// A check of the marker that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Check {
    next: Stage,
    /// No earlier attempt is undecided, and the subscription is the one that the check began in.
    may_answer: bool,
    /// It has read the known membership, in that same subscription.
    may_close_gap: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Examine(Compared),
    /// Waits for admission's judgement before it puts the key back.
    Judge,
    Recreate(Marker),
    /// Reads the key, and the marker again.
    Confirm(Marker),
    /// Waits for admission's judgement of the roll call in which the key was found.
    Answer(Marker),
    CloseGap,
}

/// What the first round trip of a check has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Compared {
    has_changed: bool,
    /// The client is subscribed, and a roll call is running or to come.
    is_called: bool,
    roll_call: Option<Marker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Intact,
    Restorable,
    Lost,
}

/// A check of the ledger with this ID that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LedgerCheck {
    id: u8,
    /// The subscription is the one that the check began in.
    may_answer: bool,
}

impl Hold {
    fn may_put_back(&self, roll_call: Option<Marker>) -> bool {
        !self.is_lost && roll_call.is_none_or(|marker| Some(marker.since) != self.put_back_in)
    }
}

impl<R: Rules> Client<R> {
    fn is_checked(&self) -> bool {
        self.hold().is_some() || self.presence.is_present()
    }

    fn has_answered(&self, channel: Channel) -> bool {
        self.presence.channels().any(|it| it == channel)
    }

    fn answer(&mut self, channel: Channel) {
        if !matches!(self.lock, Lock::Detaching(_)) {
            self.presence.answer(channel);
        }
    }

    /// The checks under way no longer apply to the subscription.
    pub(super) fn end_stay(&mut self) {
        if let Some(check) = &mut self.check {
            (check.may_answer, check.may_close_gap) = (false, false);
        }
        if let Some(check) = &mut self.ledger_check {
            check.may_answer = false;
        }
    }

    /// A check may begin at any time. Only a client that is held up stops waiting to put its key back.
    pub(super) fn may_check(&self) -> bool {
        match self.check.map(|check| check.next) {
            None => self.is_checked(),
            Some(Stage::Judge) => self.is_judged() || self.profile.may_freeze,
            Some(Stage::Answer(_)) => self.is_judged(),
            Some(_) => true,
        }
    }

    /// Whether a check is under way, or the next one would act.
    pub(super) fn must_check(&self, server: &Server) -> bool {
        let is_open = |marker: Marker| {
            self.lacks_key(server) || !self.has_answered(Channel::Marker(marker.since))
        };
        self.check.is_some()
            || self.is_checked() && self.finds_another_marker(server)
            || self.hold().is_some() && self.remembered.must_examine(false)
            || self.presence.is_present() && server.roll_call().is_some_and(is_open)
    }

    /// Takes the next step of a check.
    pub(super) fn check(&mut self, server: &mut Server) -> &'static str {
        let Some(mut check) = self.check.take() else {
            self.compare(server);
            return "compares";
        };

        let (next, name) = match check.next {
            Stage::Examine(compared) => {
                let is_objecting = self.remembered.has_lost_lock(moment(server.now));
                let finding = self.examine(compared.roll_call.and(server.roll_call()), server);
                let is_repeated = finding == Finding::Lost && is_objecting && !compared.has_changed;
                let next = (!is_repeated).then(|| self.act(check, compared, finding, server));
                (next.flatten(), "examines")
            }
            Stage::Judge => (self.judge(server), "judges"),
            Stage::Recreate(marker) => {
                self.recreate(marker, server);
                (Some(Stage::Confirm(marker)), "puts back")
            }
            Stage::Confirm(marker) => (self.confirm(marker, server), "confirms"),
            Stage::Answer(marker) => {
                let is_fresh = matches!(self.machine.0.view(0).known, Known::Fresh(_));
                let judged = self.latest.and_then(|it| it.marker).filter(|_| is_fresh);
                if check.may_answer && judged.is_some_and(|it| it.since == marker.since) {
                    self.answer(Channel::Marker(marker.since));
                }
                (None, "answers")
            }
            Stage::CloseGap => {
                if check.may_close_gap && !self.lacks_key(server) {
                    self.presence.handle_keys_seen();
                }
                (None, "looks for its key")
            }
        };

        if let Some(next) = next {
            check.next = next;
            self.resume(check);
        }
        name
    }

    /// Goes on with `check`, unless the rest of it can have no effect.
    fn resume(&mut self, check: Check) {
        let is_void = matches!(check.next, Stage::Answer(it)
            if !check.may_answer || self.has_answered(Channel::Marker(it.since)));
        self.check = (!is_void).then_some(check);
    }

    fn lacks_key(&self, server: &Server) -> bool {
        self.hold().is_some() && !server.has_key(self.token)
    }

    fn compare(&mut self, server: &Server) {
        let is_present = self.presence.is_present();
        let compared = Compared {
            has_changed: self.finds_another_marker(server),
            is_called: is_present && !server.is_closed(),
            roll_call: server.roll_call(),
        };
        let is_member = self.machine.0.admitted(0, Moment::MAX).is_some();
        let check = Check {
            next: Stage::Examine(compared),
            may_answer: compared.is_called && !self.is_undecided(),
            may_close_gap: is_present && is_member && !compared.has_changed,
        };

        let is_suspect = compared.has_changed || compared.is_called;
        if self.hold().is_some() && self.remembered.must_examine(is_suspect) {
            self.resume(check);
        } else if let Some(next) = self.act(check, compared, Finding::Intact, server) {
            self.resume(Check { next, ..check });
        }
    }

    fn examine(&mut self, roll_call: Option<Marker>, server: &Server) -> Finding {
        let editor = editor::<R>(server.lifetime);
        let may_restore = self.may_subscribe()
            && editor.may_restore(&self.presence, !server.has_unsubscribed_trace);

        let lost = self.hold().filter(|_| self.lacks_key(server));
        let finding = match lost {
            None => Finding::Intact,
            Some(hold) if may_restore && hold.may_put_back(roll_call) => Finding::Restorable,
            Some(_) => Finding::Lost,
        };

        let until = lost.map(|hold| moment(hold.until));
        let losses = self.remembered.unexamined_losses;
        (self.remembered).handle_examined(losses, until.filter(|_| finding == Finding::Lost));
        self.remembered.restoring_until = until.filter(|_| finding == Finding::Restorable);
        finding
    }

    /// Acts on a finding, and returns what the check does next.
    fn act(
        &mut self,
        check: Check,
        compared: Compared,
        finding: Finding,
        server: &Server,
    ) -> Option<Stage> {
        if finding == Finding::Lost {
            self.object(server);
            return None;
        }
        if compared.has_changed || finding == Finding::Restorable {
            self.recheck();
        }

        match finding {
            Finding::Restorable => Some(Stage::Judge),
            _ if compared.is_called => compared.roll_call.map(Stage::Answer),
            _ => (check.may_close_gap && !self.presence.is_unbroken::<R>())
                .then_some(Stage::CloseGap),
        }
    }

    fn object(&mut self, server: &Server) {
        self.presence.handle_gap();
        self.recheck();

        let has_rival = server.keys[self.token.resource].is_some() && !server.has_key(self.token);
        self.change_hold(|hold| hold.is_lost |= has_rival);
    }

    fn judge(&mut self, server: &Server) -> Option<Stage> {
        let (editor, now) = (editor::<R>(server.lifetime), moment(server.now));
        let seen = self.latest.map(|read| self.observe(&read));
        let marker = seen.and_then(|it| editor.roll_call_to_restore_in(&it, &self.remembered, now));

        let Some(marker) = marker.filter(|_| self.presence.is_unbroken::<R>()) else {
            return self.give_up(server);
        };
        if self.hold().is_none() {
            self.end_put_back(true);
            return Some(Stage::Answer(marker));
        }
        self.change_hold(|hold| hold.is_being_put_back = true);
        Some(Stage::Recreate(marker))
    }

    fn hold_to_put_back(&self) -> Option<Hold> {
        self.hold().filter(|hold| hold.is_being_put_back)
    }

    fn recreate(&self, marker: Marker, server: &mut Server) {
        let hold = self.hold_to_put_back();
        if let Some(hold) = hold.filter(|hold| hold.may_put_back(Some(marker))) {
            server.set(self.token, hold.until, false);
        }
    }

    fn confirm(&mut self, marker: Marker, server: &Server) -> Option<Stage> {
        if server.is_closed() {
            self.change_hold(|hold| hold.is_lost |= hold.is_being_put_back);
            return self.give_up(server);
        }

        let is_repeated = server.marker != Some(marker);
        if let Some(hold) = self.hold_to_put_back() {
            let is_back = server.has_key(self.token);
            if !is_back && !is_repeated {
                // It tries again for as long as a running client needs for its rollback.
                let obstacle = server.obstacle(self.token);
                let is_passing = obstacle.is_none_or(|key| key.is_rolling_back);
                return match is_passing && hold.may_put_back(Some(marker)) {
                    true => Some(Stage::Recreate(marker)),
                    false => self.give_up(server),
                };
            }

            self.change_hold(|hold| hold.put_back_in = Some(marker.since));
            if is_back && self.overlap == Overlap::Happened {
                self.overlap = Overlap::Hidden;
            }
        }

        self.end_put_back(true);
        (!is_repeated).then_some(Stage::Answer(marker))
    }

    fn end_put_back(&mut self, is_back: bool) {
        self.remembered.handle_restored(is_back);
        self.change_hold(|hold| hold.is_being_put_back = false);
    }

    fn give_up(&mut self, server: &Server) -> Option<Stage> {
        self.end_put_back(false);
        self.object(server);
        None
    }

    /// Whether a check of the ledger is under way, or the next one would act.
    pub(super) fn must_check_ledger(&self, server: &Server) -> bool {
        let is_done = |id: u8| {
            self.listed_in == Some(id)
                && (!self.presence.is_present() || self.has_answered(Channel::Ledger(id.into())))
        };
        self.ledger_check.is_some()
            || server.evicts && self.is_checked() && !server.ledger_id().is_some_and(is_done)
    }

    /// Takes the next step of a check of the ledger.
    pub(super) fn check_ledger(&mut self, server: &mut Server) -> &'static str {
        let Some(check) = self.ledger_check else {
            let id = server.open_ledger().expect("the server evicts").id;
            let may_answer = self.presence.is_present();
            self.ledger_check = Some(LedgerCheck { id, may_answer });
            return "reads the ledger";
        };

        if self.listed_in == Some(check.id) {
            if check.may_answer {
                self.answer(Channel::Ledger(check.id.into()));
            }
            self.ledger_check = None;
            return "answers the ledger";
        }

        if let Some(hold) = self.hold() {
            server.list(self.token, hold.until);
        }
        self.listed_in = (!self.is_undecided()).then_some(check.id);
        self.ledger_check = self.listed_in.map(|_| check);
        "enters its lock"
    }
}
