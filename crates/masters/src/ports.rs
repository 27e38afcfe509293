//! Allocates loopback ports below the ephemeral range.
//!
//! A killed server's port must stay unused until the server restarts, even while other test processes start servers.
//! Each process therefore reserves blocks of TCP ports by binding the block's first port for UDP. Unrelated programs
//! ignore that convention, so callers must still handle "address in use".

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

const LOWEST: u16 = 12_000;
const BLOCK_SIZE: u16 = 50;
const BLOCKS: u16 = 400;
/// A long-running process gives up its oldest blocks, so that it cannot exhaust the range.
const MAX_RESERVED: usize = 16;

static ALLOCATOR: Mutex<Allocator> = Mutex::new(Allocator::new());

/// A port that was free a moment ago.
pub(crate) fn free_port() -> Option<u16> {
    free_listener().map(|(_, port)| port)
}

/// A listener on a free port.
pub(crate) fn free_listener() -> Option<(TcpListener, u16)> {
    crate::lock(&ALLOCATOR).listener()
}

struct Allocator {
    blocks_tried: u32,
    unused: Range<u16>,
    reserved: VecDeque<UdpSocket>,
}

impl Allocator {
    const fn new() -> Self {
        Self {
            blocks_tried: 0,
            unused: 0..0,
            reserved: VecDeque::new(),
        }
    }

    fn listener(&mut self) -> Option<(TcpListener, u16)> {
        let bind = |port| Some((TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?, port));
        for _ in 0..=BLOCKS {
            if let Some(found) = self.unused.find_map(bind) {
                return Some(found);
            }
            let block = std::process::id().wrapping_add(self.blocks_tried) % u32::from(BLOCKS);
            self.blocks_tried = self.blocks_tried.wrapping_add(1);
            let first = LOWEST + u16::try_from(block).ok()? * BLOCK_SIZE;
            if let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
                self.reserved.push_front(reservation);
                self.reserved.truncate(MAX_RESERVED);
                self.unused = first..first + BLOCK_SIZE;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn allocators_never_share_a_port_even_after_its_listener_closed() {
        let mut allocators = [Allocator::new(), Allocator::new()];
        let ports: BTreeSet<u16> = (0..240)
            .map(|turn| allocators[turn % 2].listener().unwrap().1)
            .collect();
        assert_eq!(ports.len(), 240);
    }
}
