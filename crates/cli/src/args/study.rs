//! What can be asked of the laboratory on the command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorumlock_lab::search::FAULTS;

use crate::{durations, help};

/// Seeds are counted up to here, so that no sum of two overflows.
const MOST: u64 = 1 << 62;

#[derive(Debug, Subcommand)]
pub(crate) enum Study {
    /// Name the scenarios
    #[command(after_help = help::STUDY_EXAMPLES)]
    List,
    /// Run one scenario, and tell what happened
    #[command(after_help = help::STUDY_EXAMPLES)]
    Run(RunArgs),
    /// Run every scenario, and compare the verdicts with those expected
    #[command(after_help = help::STUDY_EXAMPLES)]
    All {
        /// Draw delays and chance from this seed, not from each scenario's own
        #[arg(long, value_name = "N")]
        seed: Option<u64>,
    },
    /// Stage scenarios with real servers, and compare the verdicts with those expected
    ///
    /// Masters are redis-server processes, clients are processes of this command. They are stopped, killed, started again
    /// and cut off as the scenario has it, and nothing is left of them. `study list` marks what can be staged.
    #[command(after_help = help::STUDY_EXAMPLES)]
    Real(RealArgs),
    /// Run real servers and clients under random faults, for as long as you like
    ///
    /// Five redis-server processes and four processes that want one lock live through it all, while clients and masters
    /// are stopped, killed and started again, clocks are set and connections held up. Every 20 seconds the faults end,
    /// everybody has to finish, no key may be left, and what happened is judged. The first break ends it.
    #[command(after_help = help::STUDY_EXAMPLES)]
    Soak(SoakArgs),
    /// Search many random histories for one that breaks a guarantee
    ///
    /// Where all assumptions hold and no rule is taken away nothing may break: the status is 1 if something does. In the
    /// world `careless`, and with --without, something must break: there the status is 1 if nothing does.
    #[command(after_help = help::STUDY_EXAMPLES)]
    Search(SearchArgs),
    /// Search every interleaving of two clients and three masters
    #[command(after_help = help::STUDY_EXAMPLES)]
    Exhaust {
        /// A rule or an assumption to take away, or all; nothing is taken away unless said
        name: Option<String>,
    },
    /// Take one rule of the lock away at a time, and see what breaks
    #[command(after_help = help::STUDY_EXAMPLES)]
    Ablate(AblateArgs),
    /// Measure how often something breaks, or how long it takes, along one parameter
    #[command(after_help = help::STUDY_EXAMPLES)]
    Sweep(SweepArgs),
}

#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// Which: `study list` has the names
    pub(crate) name: String,
    /// Draw delays and chance from this seed, not from the scenario's own
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// Write the run as a page for a browser, with the times drawn
    #[arg(long, value_name = "FILE")]
    pub(crate) page: Option<PathBuf>,
    /// Tell every setting and every message
    #[arg(long)]
    pub(crate) full: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RealArgs {
    /// Which one, to be told what happened; all unless said
    pub(crate) name: Option<String>,
    /// Write what happened as a page for a browser, with the times drawn
    #[arg(long, value_name = "FILE", requires = "name")]
    pub(crate) page: Option<PathBuf>,
    /// Tell every setting and every message
    #[arg(long, requires = "name")]
    pub(crate) full: bool,
}

#[derive(Args, Debug)]
pub(crate) struct SoakArgs {
    /// How long it goes on: 30s, 10m, 1h
    #[arg(long = "for", value_name = "DURATION", default_value = "1m", value_parser = durations::parse)]
    pub(crate) span: Duration,
    /// Which faults strike, and when; what they meet is another thing each time
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) seed: u64,
    /// Write the part in which something broke as a page for a browser
    #[arg(long, value_name = "FILE")]
    pub(crate) page: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct SearchArgs {
    /// What can go wrong: assumed, counters, births, careless or fenced
    ///
    /// assumed is all that quorumlock assumes, on five masters; nothing may break in it. counters has fencing counters that
    /// differ, births new deployments. In careless a holder may pause before it writes, without fencing; in fenced with it.
    #[arg(long, value_name = "WORLD", default_value = "assumed")]
    pub(crate) world: String,
    /// How many histories
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=MOST))]
    pub(crate) seeds: u64,
    /// The first seed; with --seeds 1 it is that one history
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=MOST))]
    pub(crate) from: u64,
    /// How much goes wrong in a history at most; masters that restart come on top
    #[arg(long, value_name = "N", default_value_t = FAULTS, value_parser = clap::value_parser!(u8).range(..=50))]
    pub(crate) faults: u8,
    /// Take this rule away; `study ablate` has the names
    #[arg(long, value_name = "RULE")]
    pub(crate) without: Option<String>,
    /// Count all breaks, instead of ending with the first and telling its shortest history
    #[arg(long)]
    pub(crate) count: bool,
    /// Write the shortest history found as a page for a browser
    #[arg(long, value_name = "FILE", conflicts_with = "count")]
    pub(crate) page: Option<PathBuf>,
    /// Tell every setting and every message of the shortest history found
    #[arg(long)]
    pub(crate) full: bool,
}

#[derive(Args, Debug)]
pub(crate) struct AblateArgs {
    /// Which rule; all unless said
    pub(crate) rule: Option<String>,
    /// How many histories at most for each
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..=MOST))]
    pub(crate) seeds: u64,
}

#[derive(Args, Debug)]
pub(crate) struct SweepArgs {
    /// Which; all unless said: pause, suspension, restart, crashes, forgetting, clock, masters, contenders
    pub(crate) name: Option<String>,
    /// How many histories for each point
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) each: u32,
    /// Write charts as a page for a browser
    #[arg(long, value_name = "FILE")]
    pub(crate) page: Option<PathBuf>,
}
