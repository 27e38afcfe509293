//! `quorumlock doctor`: checks a deployment against Redlock's assumptions.
//!
//! Three stages share only plain data: collect readings, run checks, format findings.

mod advice;
mod checks;
mod client;
mod collect;
mod findings;
mod guarantee;
mod pause;
mod peers;
mod permissions;
mod readings;
mod sample;
mod scratch;
mod shards;
mod show;

use std::os::unix::ffi::OsStrExt;

use self::findings::Level;
use crate::args::Doctor;
use crate::client::settings::Settings;
use crate::output::failure::Failure;
use crate::output::layout;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

pub(crate) async fn doctor(settings: &Settings, args: &Doctor) -> Result<Answer, Failure> {
    let like = args
        .like
        .as_deref()
        .map(OsStrExt::as_bytes)
        .unwrap_or_default();
    let deployment = collect::collect(settings, like).await?;
    let findings = checks::run_all(&deployment);
    let advice = advice::advise(&deployment);
    let guarantee = guarantee::of(&deployment, &findings);
    let exit = if deployment.reached().count() < deployment.quorum() {
        Exit::Unavailable
    } else if findings
        .iter()
        .any(|finding| finding.level == Level::Danger)
    {
        Exit::Other
    } else {
        Exit::Done
    };
    let (advice, width) = (advice.as_ref(), layout::width());
    Ok(Answer {
        text: show::text(&deployment, &findings, &guarantee, advice, width),
        json: Some(show::to_json(&deployment, &findings, &guarantee, advice)),
        ..Answer::only(exit)
    })
}
