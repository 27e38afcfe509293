//! Clients that lock through their own connections, as Python's `compat` does.
//!
//! Safety: no grant counts while another holder is at work, whatever the server has lost.
//! Liveness: every client gets the lock again after that.

use super::regressions::{client, plan};
use crate::__private::{ExternalLock, Recollection, Ruling, for_external_locks};
use crate::lock::Builder;
use crate::master::commands::ledger;
use crate::master::{LEDGER_KEY, Memory};
use crate::simulation::draw::Dice;
use crate::simulation::plan::{Data, Fault, Job, Kind, LONG_TTL, Link, Millis, Plan, SHORT_HOLD};
use crate::simulation::time::{now, sleep, sleep_until, span, together, up_to};
use crate::simulation::world::{self, World};
use crate::sys::random;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

const KEY: &str = "external";
const LOSS: Millis = 8_000;
/// A quarantine, or the entry of an evicted holder, has ended by then.
const RECOVERED: Millis = LOSS + LONG_TTL + 3_000;
/// It has no handle. So it can neither object to a flush, nor be listed in the ledger.
const RELAYING: usize = 3;

/// The seeds take turns with a flush, a restart, and an eviction under either kind of policy.
fn draw(seed: u64) -> Plan {
    let mut dice = Dice(seed);
    let reset = dice.below(LOSS - 1_000);
    let mut faults = vec![Fault(Kind::Reset(Link(Some(1), None)), reset, reset)];
    let data = dice.pick(&[Data::Empty, Data::Backup]);
    let (loss, eviction) = match seed % 4 {
        0 => (Some(Kind::Flush(0)), None),
        1 => (Some(Kind::Restart(0, data)), None),
        2 => (None, Some("volatile-lru")),
        _ => (None, Some("allkeys-lru")),
    };
    faults.extend(loss.map(|kind| Fault(kind, LOSS, LOSS + 100)));
    Plan {
        seed,
        masters: 1,
        ttl: LONG_TTL,
        duration: RECOVERED + 20_000,
        eviction,
        ..plan(vec![client(Job::Exclusive, 20, 3_000)], faults)
    }
}

fn call(server: &Memory, words: &[&str]) -> Vec<String> {
    let words = Vec::from_iter(words.iter().map(|word| Vec::from(*word)));
    let reply = server.is_up().then(|| server.call(&words).unwrap());
    reply.map_or_default(|reply| redis::from_redis_value(reply).unwrap_or_default())
}

fn relay(server: &Memory, builder: &Builder, known: &mut Option<Recollection>) -> Ruling {
    let sections = ["server", "replication", "keyspace", "stats", "commandstats"];
    let info = sections.map(|name| call(server, &["INFO", name])).concat();
    let read = |name| call(server, &["GET", &format!("quorumlock:{name}")]).concat();
    let records = ["member", "lineage", "cause"].map(read).into();
    let replies = [vec![info.join("\n")], call(server, &["TIME"]), records].concat();

    let replies = std::array::from_fn(|index| Some(&*replies[index]));
    let relayed = builder.judge(replies, Default::default(), *known).unwrap();
    for [key, value] in &relayed.records {
        call(server, &["SET", key, value]);
    }
    *known = Some(relayed.recollection);
    relayed.ruling
}

#[derive(Default)]
struct Record {
    holder: Cell<Option<usize>>,
    recovered: RefCell<BTreeSet<usize>>,
    /// The rulings that have kept a rival out.
    saves: RefCell<BTreeSet<&'static str>>,
}

async fn run_client(world: &World<'_>, index: usize, record: &Record) {
    let server = &world.servers[0];
    let builder = || for_external_locks(world.builder(index, &world.current_settings()));
    let redlock = (index != RELAYING).then(|| builder().build().unwrap());
    let mut known = None;
    loop {
        sleep(up_to(300)).await;
        let (token, ttl) = (random::token().to_string(), LONG_TTL.to_string());
        let entry = server.listed(LEDGER_KEY.as_bytes(), KEY.as_bytes());
        let is_live = |(_, deadline)| deadline > server.server_time();
        if ledger::entries(&entry.unwrap_or_default()).any(is_live) {
            let is_evicted = call(server, &["GET", KEY]).is_empty();
            let is_saved = is_evicted && record.holder.get().is_some();
            (record.saves.borrow_mut()).extend(is_saved.then_some("ledger"));
            continue;
        }

        let is_ours = || call(server, &["GET", KEY]) == [token.as_str()];
        call(server, &["SET", KEY, &token, "NX", "PX", &ttl]);
        if !is_ours() {
            continue;
        }

        let key = (KEY.as_bytes(), token.clone().into());
        let external = |it| ExternalLock::new(it, key, span(LONG_TTL), false, true).unwrap();
        let lock = redlock.as_ref().map(external);
        let ruling = match &lock {
            Some(lock) => lock.confirm().await.unwrap().ruling,
            None => relay(server, &builder(), &mut known),
        };

        let rival = record.holder.get();
        if matches!(ruling, Ruling::Granted) {
            assert_eq!(
                rival,
                None,
                "seed {}: {index} at {}",
                world.plan.seed,
                now()
            );
            record.holder.set(Some(index));
            let has_recovered = (now() > RECOVERED).then_some(index);
            record.recovered.borrow_mut().extend(has_recovered);

            let is_long = lock.is_some() && now() < LOSS;
            sleep(up_to(if is_long { 7_000 } else { SHORT_HOLD / 2 })).await;
            record.holder.set(None);
        } else if rival.is_some() {
            record.saves.borrow_mut().extend(match ruling {
                Ruling::RollCall(..) => Some("roll call"),
                Ruling::Refused(_) => Some("quarantine"),
                _ => None,
            });
        }

        if let Some(lock) = lock {
            lock.end();
            lock.unlist().await.unwrap();
        }
        if is_ours() {
            call(server, &["DEL", KEY]);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_external_lock_gets_no_second_holder_after_a_loss() {
    let mut saves = BTreeSet::new();
    for plan in (0..60).map(draw) {
        let record = Record::default();
        let clients = 1..=RELAYING - usize::from(plan.eviction.is_some());
        world::run_beside(&plan, false, async |world| {
            let evict = async {
                sleep_until(LOSS).await;
                let is_chosen = |key: &[u8], _| key == KEY.as_bytes() || key.ends_with(b":ledger");
                world.servers[0].fill(is_chosen);
            };
            let clients = clients.clone().map(|it| run_client(world, it, &record));
            tokio::join!(together(clients), evict);
        });
        assert_eq!(
            record.recovered.take(),
            clients.collect(),
            "seed {}",
            plan.seed
        );
        saves.extend(record.saves.take());
    }
    assert_eq!(saves, ["ledger", "quarantine", "roll call"].into());
}
