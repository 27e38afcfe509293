//! Arguments of `quorumlock study`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorumlock_lab::search::FAULTS;

use super::help;
use crate::output::durations;

/// Upper limit of seeds and counts, so that their sum cannot overflow.
const MOST: u64 = 1 << 62;

#[derive(Debug, Subcommand)]
pub(crate) enum Study {
    /// Serve the interactive playground on this machine
    #[command(after_help = help::STUDY_EXAMPLES)]
    Serve {
        /// Port on 127.0.0.1; 0 picks a free one
        #[arg(long, value_name = "N", default_value_t = 8379)]
        port: u16,
    },
    /// List the scenarios
    #[command(after_help = help::STUDY_EXAMPLES)]
    List,
    /// Simulate one scenario and print its timeline
    #[command(after_help = help::STUDY_EXAMPLES)]
    Run(RunArgs),
    /// Print a scenario as a TOML file, to edit and run
    #[command(after_help = help::STUDY_EXAMPLES)]
    Export(ScenarioArgs),
    /// Run every scenario, and compare the verdicts with those expected
    #[command(after_help = help::STUDY_EXAMPLES)]
    All {
        /// Random seed (default: the scenario's own)
        #[arg(long, value_name = "N")]
        seed: Option<u64>,
    },
    /// Run scenarios on real servers, and compare the verdicts with those expected
    ///
    /// Masters are redis-server processes and clients are quorumlock processes. The scenario
    /// pauses, kills, restarts and partitions them; all are cleaned up afterwards. `study list`
    /// marks the supported scenarios.
    #[command(after_help = help::STUDY_EXAMPLES)]
    Real(RealArgs),
    /// Test any Redlock client on real servers, and print its report card
    ///
    /// COMMAND gets the URLs of four or five temporary masters as its last argument, and prints `ready`. It
    /// then answers each line `VERB NAME MILLISECONDS`: try, extend and release with `yes`, `no` or
    /// `error TEXT`, and validity with milliseconds. It may answer extend and validity with `cannot`.
    ///
    /// The exit status is 1 if a check that the specification requires fails, and 2 if a check could
    /// not be completed.
    #[command(after_help = help::STUDY_EXAMPLES)]
    Client(ClientArgs),
    /// Soak-test real servers and clients under random faults
    ///
    /// Four clients contend for one lock on five redis-server processes, under pauses, crashes,
    /// restarts, clock jumps and network delays. Every 20 seconds the faults stop, all clients must
    /// finish, no key may remain, and the history is checked. The first violation ends the run.
    #[command(after_help = help::STUDY_EXAMPLES)]
    Soak(SoakArgs),
    /// Search random histories for a violation of a guarantee
    ///
    /// With all assumptions and rules in force, a violation gives exit status 1. In the world
    /// `careless`, or with --without, a violation is expected, and finding none gives exit status
    /// 1.
    ///
    /// With a scenario, the search keeps its settings, and varies when clients start, how long they
    /// work and when faults begin. It gives one verdict for the scenario's own faults, and one for
    /// each kind of fault in their place: network, client crash, restart, pause and clock jump. The
    /// exit status is 0 only if each tested safety and none violated it.
    #[command(after_help = help::STUDY_EXAMPLES)]
    Search(SearchArgs),
    /// Model-check every interleaving of two clients and three masters
    #[command(after_help = help::STUDY_EXAMPLES)]
    Exhaust {
        /// Rule or assumption to disable, or all (default: none)
        name: Option<String>,
    },
    /// Simulate shared locks, semaphores and periodic jobs, or a design of them that fails
    #[command(
        after_help = "Examples:\n  quorumlock study kinds --seeds 1000\n  quorumlock study kinds counted-permits"
    )]
    Kinds(KindsArgs),
    /// Disable one protocol rule at a time and show which guarantee fails
    #[command(after_help = help::STUDY_EXAMPLES)]
    Ablate(AblateArgs),
    /// Measure the violation rate or latency while varying one parameter
    #[command(after_help = help::STUDY_EXAMPLES)]
    Sweep(SweepArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ScenarioArgs {
    /// Scenario name from `study list`, or the path of a scenario file
    pub(crate) name: PathBuf,
    /// Change the scenario, as in ttl=5s, masters=3, pause=500ms, fencing=on or b.start=2s
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Random seed (default: the scenario's own)
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) scenario: ScenarioArgs,
    /// Write the timeline as an HTML page
    #[arg(long, value_name = "FILE")]
    pub(crate) page: Option<PathBuf>,
    /// Print every client, fault and message; with --json, add the steps and the history
    #[arg(long)]
    pub(crate) full: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RealArgs {
    /// Scenario to run and print in detail (default: run all)
    pub(crate) name: Option<String>,
    /// Write the timeline as an HTML page
    #[arg(long, value_name = "FILE", requires = "name")]
    pub(crate) page: Option<PathBuf>,
    /// Print every client, fault and message
    #[arg(long, requires = "name")]
    pub(crate) full: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ClientArgs {
    /// Run only this check; can be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) check: Vec<String>,
    /// How long COMMAND may take to start or to answer
    #[arg(long, value_name = "D", default_value = "20s", value_parser = durations::parse)]
    pub(crate) reply_timeout: Duration,
    /// The client's driver (default: quorumlock itself)
    #[arg(last = true)]
    pub(crate) command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct SoakArgs {
    /// Duration of the run, such as 30s, 10m or 1h
    #[arg(long = "for", value_name = "DURATION", default_value = "1m", value_parser = durations::parse)]
    pub(crate) span: Duration,
    /// Seed of the fault schedule; real timing still varies between runs
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) seed: u64,
    /// Write the period with the violation as an HTML page
    #[arg(long, value_name = "FILE")]
    pub(crate) page: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct SearchArgs {
    /// Scenario name or file to vary (default: the random histories of --world)
    #[arg(conflicts_with = "world")]
    pub(crate) scenario: Option<PathBuf>,
    /// Fault model: assumed, counters, births, careless or fenced
    ///
    /// assumed has five masters and only faults that quorumlock tolerates, so no guarantee may
    /// fail. counters has diverged fencing counters, and births new deployments. In careless, a
    /// holder may pause before an unfenced write; fenced is the same with fencing.
    #[arg(long, value_name = "WORLD", default_value = "assumed")]
    pub(crate) world: String,
    /// Add only network faults to the scenario's own; implied by --from, --faults and --count
    #[arg(long, requires = "scenario")]
    narrow: bool,
    /// Number of histories (default: 1000000; for a scenario up to 5000 per kind of fault, or 20000
    /// with --narrow)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=MOST))]
    pub(crate) seeds: Option<u64>,
    /// First seed; add --seeds 1 to replay one history (default: 0)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=MOST))]
    from: Option<u64>,
    /// Maximum faults per history, not counting master restarts or a scenario's own (default: 4)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..=50))]
    faults: Option<u8>,
    /// Rule to disable, from `study ablate`
    #[arg(long, value_name = "RULE")]
    pub(crate) without: Option<String>,
    /// Change every history, as in ttl=5s, masters=3 or restarts=off
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Write the shortest counterexample as a scenario file
    #[arg(long, value_name = "FILE", conflicts_with = "count")]
    pub(crate) save: Option<PathBuf>,
    /// Count all violations instead of stopping at the first and shrinking it
    #[arg(long)]
    pub(crate) count: bool,
    /// Write the shortest counterexample as an HTML page
    #[arg(long, value_name = "FILE", conflicts_with = "count")]
    pub(crate) page: Option<PathBuf>,
    /// Print every client, fault and message of the shortest counterexample
    #[arg(long)]
    pub(crate) full: bool,
}

impl SearchArgs {
    /// The options that imply `--narrow` describe one sequence of seeds, whereas the full search has
    /// one for each kind of fault.
    pub(crate) fn is_narrow(&self) -> bool {
        self.narrow || self.count || self.from.is_some() || self.faults.is_some()
    }

    pub(crate) fn first_seed(&self) -> u64 {
        self.from.unwrap_or(0)
    }

    pub(crate) fn faults(&self) -> u8 {
        self.faults.unwrap_or(FAULTS)
    }

    pub(crate) fn seeds(&self) -> u64 {
        self.seeds.unwrap_or(if self.scenario.is_some() {
            20_000
        } else {
            1_000_000
        })
    }
}

#[derive(Args, Debug)]
pub(crate) struct AblateArgs {
    /// Rule to disable (default: each in turn)
    pub(crate) rule: Option<String>,
    /// Maximum histories per rule
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..=MOST))]
    pub(crate) seeds: u64,
}

#[derive(Args, Debug)]
pub(crate) struct KindsArgs {
    /// shared, permits, once-per or at-most-once (default: all four), or a design that fails
    ///
    /// Those are counted-permits, readers-in-side-key, reader-deletes-key, period-without-record,
    /// period-without-witnesses and period-exact-boundary. Without --seeds or --from, each replays its scenario.
    pub(crate) name: Option<String>,
    /// Number of random histories per design (default: 1000000)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=MOST))]
    pub(crate) seeds: Option<u64>,
    /// First seed (default: 0)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=MOST))]
    pub(crate) from: Option<u64>,
}

impl SweepArgs {
    /// The scenario to sweep, unless the name is that of a built-in sweep.
    pub(crate) fn scenario(&self) -> Option<&Path> {
        let mut builtin = quorumlock_lab::sweep::all().iter();
        self.name
            .as_deref()
            .filter(|name| !builtin.any(|sweep| *name == Path::new(sweep.name)))
    }
}

#[derive(Args, Debug)]
pub(crate) struct SweepArgs {
    /// A scenario name or file, or a built-in sweep (default: all): pause, suspension, restart,
    /// crashes, forgetting, clock, masters, contenders
    pub(crate) name: Option<PathBuf>,
    /// The scenario's parameter and its values, as in pause=500ms,1s,2s (default: several TTLs)
    #[arg(long, value_name = "KEY=VALUES", requires = "name")]
    pub(crate) vary: Option<String>,
    /// Change the scenario first, as in fencing=on
    #[arg(long, value_name = "KEY=VALUE", requires = "name")]
    pub(crate) set: Vec<String>,
    /// Histories per data point
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) each: u32,
    /// Write the charts as an HTML page
    #[arg(long, value_name = "FILE")]
    pub(crate) page: Option<PathBuf>,
}
