//! Helpers: seeded randomness and inspection of sent commands.

pub(crate) use crate::fixture::release_with_retry;
pub(crate) use crate::support::ms;
use quorumlock_masters::Request;

/// Whether a request is an extension script.
pub(crate) fn is_extension(request: &Request) -> bool {
    request.mentions("PEXPIRE")
}

/// Whether a request compares and deletes.
pub(crate) fn is_delete(request: &Request) -> bool {
    match request.name().as_str() {
        "EVAL" | "EVALSHA" => request.mentions("'DEL'"),
        name => name.starts_with("DEL"),
    }
}

/// Whether a request can create a key.
pub(crate) fn is_set(request: &Request) -> bool {
    request.name() == "SET" && !request.mentions("quorumlock:cause")
}

/// Whether a request reads the server's role or looks for a ledger, as a handle does every 10 s.
pub(crate) fn is_poll(request: &Request) -> bool {
    request.name() == "INFO" || request.mentions("quorumlock:bypassed")
}

/// Random numbers that are the same in every run (splitmix64).
pub(crate) struct SeededRng(pub(crate) u64);

impl SeededRng {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }
}

/// A flag that is set on drop, to detect cancelled work.
#[derive(Clone, Default)]
pub(crate) struct DropFlag(std::sync::Arc<std::sync::atomic::AtomicBool>);

impl DropFlag {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(std::sync::atomic::Ordering::SeqCst)
    }

    /// Returns a guard that sets the flag when dropped.
    pub(crate) fn on_drop(&self) -> impl Drop + Send + use<> {
        struct Sets(DropFlag);
        impl Drop for Sets {
            fn drop(&mut self) {
                self.0.0.store(true, std::sync::atomic::Ordering::SeqCst);
            }
        }
        Sets(self.clone())
    }
}
