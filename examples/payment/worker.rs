//! A worker process: it receives a job, makes the payment and acknowledges the job.
//!
//! It reports each checkpoint on stdout and waits for a line on stdin, so that a fault can be
//! injected between any two steps. It exits when stdin closes.

use crate::ledger::{self, Job};
use crate::strategies::{Lock, Locks, Strategy};
use quorumlock::postgres::barriers::{self, Once, Refused};
use quorumlock::postgres::tokio_postgres::{self, Client, NoTls};
use std::io::{BufRead, Write};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{self, UnboundedReceiver};

/// Reports to the coordinator, and exits if that is gone.
fn report(what: &str) {
    let mut output = std::io::stdout();
    if writeln!(output, "{what}")
        .and_then(|()| output.flush())
        .is_err()
    {
        std::process::exit(0);
    }
}

/// The coordinator's commands, one per line.
struct Commands(UnboundedReceiver<String>);

impl Commands {
    fn listen() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for line in std::io::stdin().lock().lines() {
                drop(line.map(|line| sender.send(line)));
            }
            std::process::exit(0);
        });
        Self(receiver)
    }

    async fn next(&mut self) -> String {
        self.0.recv().await.unwrap()
    }
}

/// Arguments: strategy, TTL, database, masters, and the number of payments to time (or 0).
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn start(arguments: Vec<String>) {
    let [strategy, ttl, database, masters, timed] = &arguments[..] else {
        panic!("the worker is started by the example itself");
    };
    let mut commands = Commands::listen();
    let strategy = Strategy::of(strategy);
    let ttl = Duration::from_millis(ttl.parse().unwrap());
    let masters: Vec<String> = masters.split(',').map(str::to_owned).collect();
    let (mut client, connection) = tokio_postgres::connect(database, NoTls).await.unwrap();
    tokio::spawn(connection);
    let locks = Locks::connect(strategy, &masters).await;
    report("ready");
    let job = Job::of(&commands.next().await);
    match timed.parse().unwrap() {
        0 => work(strategy, ttl, &mut client, &locks, &job, &mut commands).await,
        payments => time(strategy, ttl, &mut client, &locks, &job, payments).await,
    }
    locks.close().await;
}

async fn work(
    strategy: Strategy,
    ttl: Duration,
    client: &mut Client,
    locks: &Locks,
    job: &Job,
    commands: &mut Commands,
) {
    let lock = locks.take(&job.payment, ttl, || report("waits")).await;
    if let Err(refused) = present_token(client, job, &lock).await {
        assert!(refused.is_stale(), "{refused}");
        lock.release().await;
        return report("refused");
    }
    if ledger::is_acknowledged(client, job).await {
        lock.release().await;
        return report("nothing to do");
    }
    report("at work");
    if commands.next().await == "fail" {
        lock.release().await;
        return report("failed");
    }
    if !lock.is_held() {
        lock.release().await;
        return report("lost the lock");
    }
    report("checked the lock");
    commands.next().await;
    if let Err(refused) = debit(strategy, client, job, &lock).await {
        assert!(refused.is_stale(), "{refused}");
        lock.release().await;
        return report("refused");
    }
    report("has debited");
    commands.next().await;
    ledger::acknowledge(client, job).await;
    lock.release().await;
    report("done");
}

/// Fences off earlier holders, which could otherwise still debit after this worker has read the queue.
///
/// That read is outside the transaction of the debit, so the token needs a commit of its own.
async fn present_token(client: &mut Client, job: &Job, lock: &Lock) -> Result<(), Refused> {
    let Some(proof) = lock.proof() else {
        return Ok(());
    };
    let transaction = client.transaction().await?;
    barriers::fence(&transaction, &job.payment, &proof).await?;
    Ok(transaction.commit().await?)
}

/// Makes the payment, with the strategy's database checks.
async fn debit(
    strategy: Strategy,
    client: &mut Client,
    job: &Job,
    lock: &Lock,
) -> Result<(), Refused> {
    let payment = client.transaction().await?;
    if let Some(proof) = lock.proof() {
        barriers::fence(&payment, &job.payment, &proof).await?;
    }
    if strategy == Strategy::Key {
        match barriers::once(&payment, &job.payment, &job.to_string()).await? {
            Once::First => {}
            Once::Again(_receipt) => return Ok(()),
        }
    }
    let balance = ledger::debit(&payment, job).await?;
    if strategy == Strategy::Key {
        barriers::store(&payment, &job.payment, &format!("{balance} left")).await?;
    }
    Ok(payment.commit().await?)
}

/// Makes payments sequentially and reports the median time in microseconds.
async fn time(
    strategy: Strategy,
    ttl: Duration,
    client: &mut Client,
    locks: &Locks,
    job: &Job,
    payments: usize,
) {
    let mut times = Vec::new();
    for number in 0..payments {
        let job = job.numbered(number);
        ledger::deliver(client, &job).await;
        let begin = now();
        let lock = locks.take(&job.payment, ttl, || ()).await;
        present_token(client, &job, &lock).await.unwrap();
        assert!(!ledger::is_acknowledged(client, &job).await && lock.is_held());
        debit(strategy, client, &job, &lock).await.unwrap();
        ledger::acknowledge(client, &job).await;
        lock.release().await;
        times.push(begin.elapsed());
    }
    times.sort();
    report(&times[payments / 2].as_micros().to_string());
}

#[expect(
    clippy::disallowed_methods,
    reason = "measures how long a payment takes"
)]
fn now() -> Instant {
    Instant::now()
}
