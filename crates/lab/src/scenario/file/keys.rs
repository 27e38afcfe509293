//! The TOML keys of a scenario and of its clients. They are read in the order of these tables.

use super::ScenarioFile;
use super::lock::{ClientSpec, LOCK};
use super::values::{
    Choice, Codec, Flag, HOUR, Integer, MasterName, PerMaster, Percent, Prose, SPAN, Several, Size,
    Span, Step, text, unknown,
};
use crate::ablation;
use crate::claims::{Claim, Verdict};
use crate::plan::{ClientPlan, Jobs, List, MAX_MASTERS, Persistence, Setting};
use crate::time::Time;
use quorumlock::quorum::RestartPolicy;
use std::time::Duration;
use toml_edit::Value;

/// A key of the table that describes a `T`.
pub(super) struct Key<T> {
    pub(super) name: &'static str,
    pub(super) read: fn(&mut T, &Value, Size) -> Result<(), String>,
    /// `None` if the key is to be omitted.
    pub(super) write: fn(&T, Size) -> Option<Value>,
}

/// Declares a key that stands for one field: `key!("toml-name", path.to.field, codec)`.
macro_rules! key {
    ($name:literal, $($field:ident).+, $codec:expr) => {
        Key {
            name: $name,
            read: |target, value, size| $codec.read(value, size).map(|value| target.$($field).+ = value),
            write: |target, size| Some($codec.write(&target.$($field).+, size)),
        }
    };
}
pub(super) use key;

pub(super) fn names<T>(keys: &[Key<T>]) -> impl Iterator<Item = &'static str> + Clone {
    keys.iter().map(|key| key.name)
}

pub(super) fn find<'k, T>(keys: &'k [Key<T>], name: &str) -> Result<&'k Key<T>, String> {
    let found = keys.iter().find(|key| key.name == name);
    found.ok_or_else(|| unknown("key", name, names(keys)))
}

const TTL: Span = Span(Duration::from_millis(10), Duration::from_mins(5));
const LATENCY: Span = Span(Duration::from_micros(1), Duration::from_secs(60));
const DRIFT: Percent = Percent(-50.0, 50.0);

pub(super) const HEADER: &[Key<ScenarioFile>] = &[
    key!("title", title, Prose),
    key!("story", story, Prose),
    key!("assumption", assumption, Prose),
    key!("source", source, Prose),
    key!("twin", twin, Prose),
    key!("seed", seed, Integer(0, u64::MAX)),
    Key {
        name: "without",
        read: |file, value, _| {
            if value.is_array() {
                return Err("expected one name: only one rule can be disabled at a time".to_owned());
            }
            let name = text(value);
            file.without = ablation::all().find(|rule| rule.name == name);
            match file.without {
                None if name != "none" => Err(unknown(
                    "rule",
                    &name,
                    ablation::all().map(|rule| rule.name),
                )),
                _ => Ok(()),
            }
        },
        write: |file, _| file.without.map(|rule| rule.name.into()),
    },
];

/// The number of masters. It is read before [`SETTING`], whose arrays have one value per master.
pub(super) const MASTERS: Key<Setting> = key!("masters", masters, Integer(1, MAX_MASTERS));

pub(super) const SETTING: &[Key<Setting>] = &[
    MASTERS,
    Key {
        name: "ttl",
        read: |setting, value, size| {
            let ttl = TTL.read(value, size)?;
            // The maximum TTL follows the TTL, unless it was set to another value.
            if setting.max_ttl == setting.ttl {
                setting.max_ttl = ttl;
            }
            setting.ttl = ttl;
            Ok(())
        },
        write: |setting, size| Some(TTL.write(&setting.ttl, size)),
    },
    Key {
        write: |setting, size| {
            (setting.max_ttl != setting.ttl).then(|| TTL.write(&setting.max_ttl, size))
        },
        ..key!("max-ttl", max_ttl, TTL)
    },
    Key {
        name: "extension-ttl",
        read: |setting, value, size| {
            TTL.read(value, size)
                .map(|ttl| setting.extension = Some(ttl))
        },
        write: |setting, size| setting.extension.map(|ttl| TTL.write(&ttl, size)),
    },
    key!("persistence", persistence, PERSISTENCE),
    key!("restarts", restarts, RESTARTS),
    key!("new-deployment", is_new, Flag),
    key!("uptime", age, Span(Duration::ZERO, HOUR * 100)),
    key!("drift", clocks_ppm, PerMaster(DRIFT)),
    key!(
        "clock-offset-hours",
        clocks_ahead,
        PerMaster(Integer(-48, 48))
    ),
    key!("reply-delay", slow_by, PerMaster(SPAN)),
    key!("fence-counter", counters, PerMaster(Integer(0, u8::MAX))),
    Key {
        read: |setting, value, size| {
            setting.least_delay = LATENCY.read(value, size)?;
            setting.most_delay = setting.most_delay.max(setting.least_delay);
            Ok(())
        },
        ..key!("min-latency", least_delay, LATENCY)
    },
    key!("max-latency", most_delay, LATENCY),
    key!("check-fence", resource.fence, Flag),
    key!("check-idempotency-key", resource.idempotency_key, Flag),
    key!("check-owner-token", resource.token, Flag),
    key!("cleanup-within", soon, SPAN),
    key!("allow-late-sets", late_sets, Flag),
    Key {
        name: "time-limit",
        read: |setting, value, size| {
            let limit = Span(Duration::from_millis(1), HOUR).read(value, size)?;
            setting.ends = Time::ZERO.plus(limit);
            Ok(())
        },
        write: |setting, size| Some(SPAN.write(&setting.ends.since(Time::ZERO), size)),
    },
];

const PERSISTENCE: Choice<'_, Persistence> = Choice(&[
    ("none", Persistence::None),
    ("everysec", Persistence::EverySecond),
    ("always", Persistence::Always),
]);

const RESTARTS: Choice<'_, RestartPolicy> = Choice(&[
    ("default", RestartPolicy::Usual),
    ("strict", RestartPolicy::Strict),
    ("off", RestartPolicy::Off),
    ("read-only", RestartPolicy::ReadOnly),
]);

/// The client that an empty `[[client]]` describes.
pub(super) fn default_client(size: Size) -> ClientSpec {
    ClientSpec::of(ClientPlan {
        list: List::of(0..size.masters),
        jobs: Jobs::Shared(1),
        work: Duration::from_millis(100),
        watchdog: true,
        ..ClientPlan::default()
    })
}

pub(super) const CLIENT: &[Key<ClientSpec>] = &[
    LOCK,
    Key {
        name: "masters",
        read: |client, value, size| {
            // `masters = 3` would read like a count.
            if value.as_array().is_none_or(|array| array.is_empty()) {
                return Err("expected an array of masters, such as [\"M1\", \"M2\"]".to_owned());
            }
            client.plan.list = List::of(Several(MasterName).read(value, size)?);
            Ok(())
        },
        write: |client, size| {
            Some(
                client
                    .plan
                    .list
                    .iter()
                    .map(|one| MasterName.write(&one, size))
                    .collect(),
            )
        },
    },
    key!("connect", plan.connects, SPAN),
    key!("start", plan.starts, SPAN),
    Key {
        name: "jobs",
        read: |client, value, size| {
            let (Jobs::Own(count) | Jobs::Shared(count)) = &mut client.plan.jobs;
            Integer(1, 16).read(value, size).map(|jobs| *count = jobs)
        },
        write: |client, _| Some(i64::from(client.plan.jobs.count()).into()),
    },
    Key {
        name: "own-jobs",
        read: |client, value, size| {
            let jobs = if Flag.read(value, size)? {
                Jobs::Own
            } else {
                Jobs::Shared
            };
            client.plan.jobs = jobs(client.plan.jobs.count());
            Ok(())
        },
        write: |client, _| Some(matches!(client.plan.jobs, Jobs::Own(_)).into()),
    },
    key!("work", plan.work, SPAN),
    key!("work-jitter", plan.more_work, SPAN),
    key!("write-gap", plan.gap, SPAN),
    key!("drift", plan.clock_ppm, DRIFT),
    key!("try-once", plan.once, Flag),
    key!("watchdog", plan.watchdog, Flag),
    key!("fenced", plan.fenced, Flag),
    Key {
        name: "fence-reads",
        read: |client, value, size| {
            Flag.read(value, size)
                .map(|is_on| client.has_unfenced_reads = !is_on)
        },
        write: |client, _| Some((!client.has_unfenced_reads).into()),
    },
    key!("shared", is_reader, Flag),
    key!("clock-offset", clock_ahead_ms, Step),
];

/// Reads an entry of `[expect]`.
pub(super) fn expectation(claim: &str, verdict: &Value) -> Result<(Claim, Verdict), String> {
    let claims = Claim::ALL.map(|claim| (claim.name(), claim));
    let verdicts = [
        ("upheld", Verdict::Upheld),
        ("broken", Verdict::Broken),
        ("unknown", Verdict::Unknown),
    ];
    Ok((
        Choice(&claims).find("claim", claim)?,
        Choice(&verdicts).find("verdict", &text(verdict))?,
    ))
}
