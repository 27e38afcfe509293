//! Runs the shell blocks that name the reader's own server, on a temporary one.

use super::page::{Block, pages};
use super::{report, session};
use quorumlock_masters::Group;

#[test]
fn blocks_for_your_own_server_run() {
    let mut pages = pages();
    let needs_server = |block: &Block| block.is_run() && block.needs() == Some("server");
    pages.retain(|page| page.blocks.iter().any(needs_server));
    assert!(pages.len() >= 4, "was the mark changed?");
    for mut page in pages {
        let is_group = |block: &Block| needs_server(block) && block.text.contains("?replicas=2");
        let replicas = 2 * usize::from(page.blocks.iter().any(is_group));
        let group = Group::start(replicas);
        let address = group[0].address().to_string();
        // Throwaway masters would export their variable, and hide a block that forgets to.
        page.blocks
            .retain(|block| !block.text.contains("quorumlock masters start"));
        for block in &mut page.blocks {
            block.text = block.text.replace("localhost:6379", &address);
        }
        report(&session::run(&page, Some("server")));
        assert!(group[0].exists("quorumlock:member"), "{}", page.path);
    }
}
