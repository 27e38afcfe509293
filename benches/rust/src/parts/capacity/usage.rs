//! What servers spend, by their own counters in `INFO`.

use quorumlock_masters::{Server, Stopwatch, Wire};
use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

/// Only a server that hangs takes this long to answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Amounts for one second, or for one operation.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    /// Includes the commands that scripts run.
    pub(crate) commands: f64,
    pub(crate) cpu_micros: f64,
    pub(crate) received: f64,
    /// Bytes to clients and replicas.
    pub(crate) sent: f64,
    /// Bytes appended to the AOF, which must be on and never be rewritten.
    pub(crate) written: f64,
}

impl Usage {
    /// The totals since the server's start.
    fn total(info: &str) -> Self {
        Self {
            commands: field(info, "total_commands_processed"),
            cpu_micros: 1e6 * (field(info, "used_cpu_sys") + field(info, "used_cpu_user")),
            received: field(info, "total_net_input_bytes"),
            sent: field(info, "total_net_output_bytes"),
            written: field(info, "aof_current_size"),
        }
    }

    /// What this usage adds to `baseline`. Noise cannot make it negative.
    pub(crate) fn beyond(self, baseline: Self) -> Self {
        self.combine(baseline, |amount, base| (amount - base).max(0.0))
    }

    pub(crate) fn per(self, count: f64) -> Self {
        self.combine(self, |amount, _| amount / count)
    }

    fn combine(self, other: Self, merge: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            commands: merge(self.commands, other.commands),
            cpu_micros: merge(self.cpu_micros, other.cpu_micros),
            received: merge(self.received, other.received),
            sent: merge(self.sent, other.sent),
            written: merge(self.written, other.written),
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{:6.1} commands, {:5.0} µs of CPU, bytes: {:5.0} in, {:5.0} out, {:5.0} written",
            self.commands, self.cpu_micros, self.received, self.sent, self.written
        )
    }
}

/// Reads the counters of some servers.
///
/// It connects before the load begins, since a new connection would queue behind those of the handles.
pub(crate) struct Meter {
    wires: RefCell<Vec<Wire>>,
}

impl Meter {
    pub(crate) fn connect(servers: &[Server]) -> Self {
        let connect = |server: &Server| Wire::connect(server.address(), REPLY_TIMEOUT).unwrap();
        Self {
            wires: RefCell::new(servers.iter().map(connect).collect()),
        }
    }

    /// The usage per second during the next `window`. Each amount is that of the busiest server.
    pub(crate) async fn watch(&self, window: Duration) -> Usage {
        let before = self.read(Usage::total);
        let watch = Stopwatch::start();
        tokio::time::sleep(window).await;
        let seconds = watch.elapsed().as_secs_f64();

        let mut busiest = Usage::default();
        for (after, before) in self.read(Usage::total).into_iter().zip(before) {
            busiest = busiest.combine(after.beyond(before), f64::max);
        }
        busiest.per(seconds)
    }

    /// The most clients that one of the servers has, without this meter.
    pub(crate) fn connections(&self) -> f64 {
        let others = self.read(|info| field(info, "connected_clients") - 1.0);
        others.into_iter().fold(0.0, f64::max)
    }

    fn read<T>(&self, parse: impl Fn(&str) -> T) -> Vec<T> {
        let ask = |wire: &mut Wire| parse(&wire.call(&["INFO"]).unwrap().text());
        self.wires.borrow_mut().iter_mut().map(ask).collect()
    }
}

fn field(info: &str, name: &str) -> f64 {
    let mut lines = info.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}
