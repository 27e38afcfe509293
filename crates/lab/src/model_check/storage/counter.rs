//! One resource's fencing counter and floor on one master.
//!
//! In bounded storage a counter expires. Its *floor* is a permanent key, shared by several
//! resources, that remembers their highest token.

use super::Flaw;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Counter {
    pub(super) value: Option<u8>,
    pub(super) expires: bool,
    pub(super) floor: Option<u8>,
}

impl Counter {
    /// A fenced SET: returns the next token.
    pub(super) fn grant(&mut self, flaw: Flaw) -> u8 {
        let last = match flaw {
            Flaw::GrantIgnoresCounter => self.floor.or(self.value),
            _ => self.value.max(self.floor),
        };
        let token = last.unwrap_or(0) + 1;
        self.expires = self.floor.is_some() && !self.is_permanent();
        self.value = Some(token);
        if self.expires {
            self.floor = Some(token);
        }
        token
    }

    pub(super) fn is_permanent(&self) -> bool {
        self.value.is_some() && !self.expires
    }

    /// The second round, which raises the counter to `token`; `false` if it is already that high.
    pub(super) fn raise(&mut self, token: u8, flaw: Flaw) -> bool {
        let floor = self.floor;
        let is_below = self.value.or(floor.filter(|_| flaw != Flaw::ExpiredIsZero)) < Some(token);
        if is_below {
            self.spread(token);
        }
        if flaw == Flaw::RaiseSkipsFloor {
            self.floor = floor;
        }
        is_below
    }

    /// A background raise. It never lowers the counter or the floor.
    pub(super) fn spread(&mut self, token: u8) {
        if self.value.is_some() || self.floor.is_none() {
            self.value = self.value.max(Some(token));
        }
        self.floor = self.floor.map(|floor| floor.max(token));
    }

    /// The migration to bounded storage: copies the counter into the floor, and lets it expire.
    pub(super) fn bound(&mut self, flaw: Flaw) {
        let kept = self.value.filter(|_| flaw != Flaw::MigrationSkipsFloor);
        self.floor = self.floor.max(kept).or(Some(0));
        self.expires = self.value.is_some();
    }
}
