//! Shrunk plans in which a fault must strike in one particular millisecond.
//!
//! A change of timing can make such a plan pass without its fix, so add none. Write a test that orders
//! the events itself, as in [`races`](super::races).

use super::regressions::{client, passes, plan};
use crate::config::Topology;
use crate::lock::Restarts::*;
use crate::simulation::plan::{
    Client, Data::*, Direction::*, FOREVER, Fault, Job::*, Kind::*, Link, Plan, Procedure::*,
    Replicated, Step, Threads, Trigger, Usage::*,
};

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_end_of_a_short_wait_blames_no_distant_master() {
    passes(&Plan {
        seed: 416287581,
        floors: true,
        duration: 20000,
        clients: vec![
            Client {
                tasks: 0,
                wait: 3000,
                ..client(Leader, 200, 500)
            },
            Client {
                tasks: 0,
                aligned: true,
                lifetime: 3000,
                ..client(Leader, 20, 200)
            },
            Client {
                tasks: 0,
                wait: 3000,
                ..client(Leader, 200, 2000)
            },
            Client {
                tasks: 6,
                wait: 300,
                ..client(Leader, 200, 2000)
            },
        ],
        faults: vec![Fault(Delay(Link(Some(3), None), 32), 2048, 6055)],
        ..plan(vec![], vec![])
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_late_grant_of_a_set_gets_the_token_that_it_lacks() {
    passes(&Plan {
        seed: 500977,
        period: 7000,
        names: 2,
        duration: 10000,
        clients: vec![
            Client {
                usage: Bounded,
                wait: 3000,
                ..client(Reentrant, 9000, 500)
            },
            Client {
                usage: DropGuard,
                aligned: true,
                cancels: true,
                ..client(Reentrant, 200, 200)
            },
            Client {
                wait: 0,
                lifetime: 3000,
                ..client(Exclusive, 9000, 200)
            },
            Client {
                usage: Adopt,
                tasks: 3,
                wait: 300,
                aligned: true,
                ..client(Set, 200, 2000)
            },
        ],
        ..plan(vec![], vec![])
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_attempt_at_the_deadline_does_not_hide_an_outage() {
    passes(&Plan {
        seed: 603231,
        restarts: Strict,
        period: 7000,
        names: 40,
        duration: 20000,
        clients: vec![
            Client {
                tasks: 2,
                wait: 300,
                cancels: true,
                ..client(Fenced, 200, 2000)
            },
            Client {
                tasks: 0,
                lifetime: 3000,
                ..client(Permit(3), 20, 200)
            },
        ],
        procedure: Some(ChangeMaxTtl),
        faults: vec![
            Fault(Cut(Link(Some(0), Some(2)), Replies), 11690, FOREVER),
            Fault(Cut(Link(Some(0), Some(0)), Requests), 2774, FOREVER),
            Fault(Restart(0, Empty), 7819, 7869),
            Fault(Restart(1, Empty), 7836, 7886),
            Fault(Cut(Link(None, Some(2)), Both), 7466, 11466),
        ],
        ..plan(vec![], vec![])
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_preflight_leaves_a_demoted_primary() {
    passes(&Plan {
        seed: 416285764,
        masters: 1,
        group: Some(Replicated {
            topology: Topology::Single,
            replicas: 1,
            confirms: true,
            lists_links: true,
        }),
        period: 7000,
        duration: 20000,
        clients: vec![
            Client {
                tasks: 6,
                wait: 300,
                ..client(Fenced, 3000, 2000)
            },
            Client {
                wait: 0,
                ..client(Reader, 20, 2000)
            },
        ],
        faults: vec![
            Fault(Delay(Link(Some(0), Some(3)), 356), 64, FOREVER),
            Fault(Failover(4, 6000), 1008, 1308),
        ],
        ..plan(vec![], vec![])
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_slot_that_a_clock_jump_doubled_leaves_the_others_free() {
    passes(&Plan {
        seed: 416292972,
        masters: 5,
        period: 3600000,
        duration: 10000,
        clients: vec![
            Client {
                usage: Bounded,
                cancels: true,
                ..client(Permit(3), 9000, 500)
            },
            Client {
                usage: DropGuard,
                lifetime: 3000,
                ..client(Permit(3), 20, 500)
            },
            Client {
                usage: Adopt,
                tasks: 3,
                wait: 0,
                aligned: true,
                ..client(Permit(3), 3000, 500)
            },
        ],
        faults: vec![
            Fault(Cut(Link(Some(0), Some(0)), Both), 4533, FOREVER),
            Fault(Cut(Link(Some(0), Some(1)), Both), 4533, FOREVER),
        ],
        triggers: vec![
            Trigger {
                step: Step::Delete,
                client: None,
                from: 2642,
                skip: 1,
                faults: vec![Fault(Cut(Link(Some(0), None), Requests), 3, FOREVER)],
            },
            Trigger {
                step: Step::Extend,
                client: Some(0),
                from: 5533,
                skip: 2,
                faults: vec![Fault(Jump(0, 3000), 3, 5)],
            },
        ],
        ..plan(vec![], vec![])
    });
}

/// Each try waits for two silent masters, so its keys are in the way of every extension.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_holder_leaves_the_keys_of_a_rival_that_keeps_trying() {
    let aligned = |job, tasks, wait| Client {
        tasks,
        wait,
        aligned: true,
        ..client(job, 9000, 200)
    };
    let clients = vec![
        aligned(Exclusive, 1, 0),
        Client {
            usage: Run,
            ..aligned(Reader, 3, FOREVER)
        },
        Client {
            wait: 300,
            ..client(Exclusive, 200, 200)
        },
    ];
    let faults = vec![
        Fault(Silence(Link(Some(0), Some(1))), 1834, 1834),
        Fault(Cut(Link(Some(0), Some(2)), Both), 100, FOREVER),
        Fault(Cut(Link(Some(0), Some(3)), Both), 100, FOREVER),
    ];
    passes(&Plan {
        seed: 660000745,
        masters: 5,
        floors: true,
        period: 3600000,
        names: 2,
        duration: 12000,
        procedure: Some(ChangeList(vec![4, 3])),
        ..plan(clients, faults)
    });
}

/// The pause is the first round trip that the link measures.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_silent_socket_is_replaced_promptly_after_a_pause() {
    let clients = vec![
        Client {
            tasks: 0,
            wait: 3000,
            ..client(Fenced, 20, 500)
        },
        Client {
            aligned: true,
            ..client(Fenced, 20, 200)
        },
    ];
    let faults = vec![Fault(Silence(Link(None, Some(1))), 3929, 3929)];
    passes(&Plan {
        seed: 660009350,
        names: 40,
        duration: 10000,
        procedure: Some(ChangeMaxTtl),
        triggers: vec![Trigger {
            step: Step::Admit,
            client: None,
            from: 2246,
            skip: 2,
            faults: vec![Fault(Pause(0, Threads::Engine), 0, 1690)],
        }],
        ..plan(clients, faults)
    });
}

/// All sockets of a handle are reset 16 ms before the deadline of a task that waits behind its holder.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_wait_may_end_while_its_handle_reconnects() {
    let clients = vec![
        Client {
            tasks: 3,
            wait: 300,
            ..client(Set, 9000, 2000)
        },
        Client {
            usage: Run,
            tasks: 3,
            aligned: true,
            cancels: true,
            ..client(Set, 20, 200)
        },
        Client {
            usage: Run,
            wait: 0,
            ..client(Set, 3000, 200)
        },
    ];
    passes(&Plan {
        seed: 416374748,
        floors: true,
        period: 3600000,
        names: 2,
        duration: 10000,
        triggers: vec![Trigger {
            step: Step::Extend,
            client: None,
            from: 2157,
            skip: 2,
            faults: vec![Fault(Reset(Link(Some(0), None)), 4, 4)],
        }],
        ..plan(clients, vec![])
    });
}
