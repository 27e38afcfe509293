//! The command on masters that have evicted a held lock.

use quorumlock_masters::{Fleet, Server, eventually};

use crate::support::{WAIT_LIMIT, on, output, words};

#[test]
fn an_evicted_lock_stays_held_for_every_command_until_it_is_released() {
    let settings = ["--maxmemory", "8mb", "--maxmemory-policy", "volatile-lru"];
    let fleet = Fleet::with(1, |_| Server::builder().args(settings)).unwrap();
    let run = |line: &str| output(on(&fleet), words(line));
    let acquired = run("acquire job:a --ttl 60s --json").json();
    let token = acquired["token"].as_str().unwrap();
    run("acquire job:b --ttl 60s").expect(0);

    fleet[0].command(&words("CONFIG SET maxmemory 1")).unwrap();
    let is_evicted = || !fleet[0].exists("job:a") && !fleet[0].exists("job:b");
    assert!(eventually(WAIT_LIMIT, is_evicted));
    fleet[0]
        .command(&words("CONFIG SET maxmemory 8mb"))
        .unwrap();

    run("run job:a --wait 0s -- true").expect(75);
    for line in ["status job:a", "status --matching job:*", "status"] {
        let said = run(line);
        assert!(said.out.contains("job:a"), "{line}: {said:?}");
        assert!(said.out.contains("held"), "{line}: {said:?}");
    }

    run(&format!("release job:a --token {token}")).expect(76);
    run("release job:b --force").expect(0);
    for name in ["job:a", "job:b"] {
        run(&format!("run {name} --wait 0s -- true")).expect(0);
    }
}
