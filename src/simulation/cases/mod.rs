//! Chosen plans and orders of events, each with what it must show.

mod coincidences;
mod exemptions;
mod external;
mod failovers;
mod logins;
mod procedures;
mod races;
mod recoveries;
mod refusals;
mod regressions;
mod rivals;
mod scripted;
mod sickness;
