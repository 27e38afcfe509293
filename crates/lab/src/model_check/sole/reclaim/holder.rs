//! The holder's extensions and checks, and its pass, after `engine/tasks/admission/reclaim.rs`.

use super::super::time::{editor, moment};
use super::client::Client;
use super::server::{Owner, Server};
use super::{LIFETIME, START};
use quorumlock::quorum::{Marker, Offer, Reclaim, Rules};

/// The next round trip of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation for each copy of a state"
)]
pub(super) enum Pass {
    FindRecord(Began, Offer),
    /// These two are `forfeit_missing`.
    FindMissing(Began),
    Forfeit(Began),
    /// The others are `reclaim_page`.
    ReadBefore(Page),
    Write(Page),
    ReadAfter(Page),
    Confirm(Page),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Began {
    reclaim: Reclaim,
    admission: Marker,
    process: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Page {
    quarantine: Marker,
    /// The process that was judged. Another one has another socket.
    process: u8,
    was_missing: bool,
    is_sent: bool,
    is_denied: bool,
    is_back: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Holder {
    pub(super) client: Client,
    pub(super) valid_until: u8,
    /// It has been told that it has lost its lock.
    pub(super) is_lost: bool,
    pub(super) is_forfeit: bool,
    pub(super) pass: Option<Pass>,
}

impl Holder {
    pub(super) fn deployed<R: Rules>() -> Self {
        Self {
            client: Client::deployed::<R>(),
            valid_until: START + LIFETIME,
            is_lost: false,
            is_forfeit: false,
            pass: None,
        }
    }

    pub(super) fn is_held(&self, now: u8) -> bool {
        !self.is_lost && now < self.valid_until
    }

    /// Whether it knows the server's admission, and has made the pass for that.
    pub(super) fn is_up_to_date(&self, server: &Server) -> bool {
        let is_known = self
            .client
            .admission()
            .is_some_and(|it| Some(it) == server.marker);
        is_known && self.pass.is_none() && !self.client.reclaim.is_due()
    }

    /// Whether its next step is the first read of the pass for the server's latest loss.
    pub(super) fn reads_key_of(&self, server: &Server) -> bool {
        matches!(self.pass, Some(Pass::ReadBefore(page)) if page.process == server.process.id && Some(page.quarantine) == server.marker)
    }

    /// A denial that waits for a pass changes nothing, so it is the same as a later extension.
    pub(super) fn extend(&mut self, server: &mut Server) -> Option<&'static str> {
        if !self.is_held(server.now) {
            return None;
        }
        if !server.has_key_of(Owner::Holder) {
            self.is_lost = true;
            return Some("is denied");
        }

        self.valid_until = server.now + LIFETIME;
        server.key = Some((Owner::Holder, self.valid_until));
        if self.client.known_process == Some(server.process.id) {
            self.client.remembered.handle_contact(moment(server.now));
        }
        Some("extends")
    }

    /// Looks for its key if the marker has changed, and objects if that is gone.
    pub(super) fn check(&mut self, server: &Server) -> Option<&'static str> {
        let has_changed = self.client.read != server.marker;
        let remembered = &mut self.client.remembered;
        if !remembered.must_examine(has_changed) {
            return None;
        }

        let is_gone = !server.has_key_of(Owner::Holder) && server.now < self.valid_until;
        let lost_until = is_gone.then(|| moment(self.valid_until));
        remembered.handle_examined(remembered.unexamined_losses, lost_until);
        if has_changed || is_gone {
            self.client.recheck();
        }
        Some("checks")
    }

    /// Makes the next round trip of the pass that is under way or due.
    pub(super) fn reclaim<R: Rules>(
        &mut self,
        server: &mut Server,
        misses_record: bool,
    ) -> Option<&'static str> {
        let has_key = server.has_key_of(Owner::Holder);
        let (next, action) = match self.pass {
            None => (Some(self.begin::<R>(server)?), "begins a pass"),
            Some(Pass::FindRecord(began, offer)) => {
                let is_recorded = |it| server.records.contains(&(offer.quarantine, it));
                let is_recorded = !misses_record && offer.harmless().any(is_recorded);
                self.judge::<R>(began, offer, is_recorded, server.now)
            }
            Some(Pass::FindMissing(began)) if has_key => {
                self.client.reclaim.end_pass::<R>(began.reclaim);
                (None, "finds its key")
            }
            Some(Pass::FindMissing(began)) => (Some(Pass::Forfeit(began)), "misses its key"),
            Some(Pass::Forfeit(began)) if server.marker == Some(began.admission) => {
                self.is_forfeit = true;
                self.client.reclaim.end_pass::<R>(began.reclaim);
                (None, "forfeits")
            }
            Some(Pass::Forfeit(_)) => (None, "finds another marker"),
            Some(Pass::ReadBefore(mut page)) => {
                page.was_missing = !has_key;
                (Some(Pass::Write(page)), "reads its key")
            }
            Some(Pass::Write(mut page)) => {
                let may_write = page.was_missing && page.process == server.process.id;
                page.is_sent |= may_write;
                page.is_denied = may_write && server.has_key_of(Owner::Rival);

                // A key that is there is prolonged.
                if self.is_held(server.now) && (has_key || may_write && !page.is_denied) {
                    server.key = Some((Owner::Holder, self.valid_until));
                }
                (Some(Pass::ReadAfter(page)), "writes")
            }
            Some(Pass::ReadAfter(mut page)) => {
                page.is_back = has_key;
                (Some(Pass::Confirm(page)), "reads back")
            }
            Some(Pass::Confirm(page)) => {
                self.confirm::<R>(page, server);
                (None, "ends the pass")
            }
        };
        self.pass = next;
        Some(action)
    }

    /// `write_keys` tries again for a while if its write was denied.
    pub(super) fn retry(&mut self) -> Option<&'static str> {
        let Some(Pass::ReadAfter(
            page @ Page {
                is_denied: true, ..
            },
        )) = self.pass
        else {
            return None;
        };
        self.pass = Some(Pass::Write(page));
        Some("retries")
    }

    fn begin<R: Rules>(&self, server: &Server) -> Option<Pass> {
        let editor = editor::<R>(LIFETIME);
        let began = Began {
            reclaim: Some(self.client.reclaim).filter(|it| editor.may_reclaim() && it.is_due())?,
            admission: self.client.admission()?,
            process: server.process.id,
        };
        let offer = editor.reclaim_offer(&began.reclaim, &server.observe());
        Some(offer.map_or(Pass::FindMissing(began), |it| Pass::FindRecord(began, it)))
    }

    fn judge<R: Rules>(
        &mut self,
        began: Began,
        offer: Offer,
        is_recorded: bool,
        now: u8,
    ) -> (Option<Pass>, &'static str) {
        if !offer.is_allowed::<R>(is_recorded) {
            return (Some(Pass::FindMissing(began)), "finds no record");
        }

        self.client.reclaim.end_pass::<R>(began.reclaim);
        let page = Page {
            quarantine: offer.quarantine,
            process: began.process,
            was_missing: false,
            is_sent: false,
            is_denied: false,
            is_back: false,
        };
        let may_put_back = self.is_held(now) && !self.is_forfeit;
        (
            may_put_back.then_some(Pass::ReadBefore(page)),
            "may reclaim",
        )
    }

    fn confirm<R: Rules>(&mut self, page: Page, server: &Server) {
        if editor::<R>(LIFETIME).is_still_quarantined(page.quarantine, &server.observe()) {
            self.is_forfeit |= !page.is_back;
        } else {
            self.is_lost |= page.is_sent;
        }
    }
}
