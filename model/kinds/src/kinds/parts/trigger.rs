//! ① When an operation runs: once, on a schedule, or on events (`policy`, `schedule`, `trigger`).

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::parts::operation_ref::{OperationPhase, OperationRef};
use crate::meta::ObjectMeta;

/// Maximum event rules per operation.
pub const MAX_EVENTS: usize = 32;
/// Length of the suffix of a run's name: a hyphen and the Unix time in seconds.
pub const RUN_SUFFIX: usize = 11;
/// The default number of finished runs to keep.
const HISTORY: u32 = 10;

/// Settings for the `Cron` and `OnEvent` policies.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Trigger {
    /// The time zone of `schedule`, such as `Europe/Berlin`. Defaults to UTC.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// With `policy: OnEvent`: the operation runs whenever any of these events happens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<EventRule>,
    /// What to do when a run is due while the previous one is active. Defaults to `Forbid`.
    pub concurrency_policy: Option<ConcurrencyPolicy>,
    /// Skips a scheduled run that cannot start within this many seconds. If unset, the latest missed run is started
    /// late.
    pub starting_deadline_seconds: Option<u32>,
    /// Starts no runs. Runs that fall due meanwhile are skipped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub suspend: bool,
    /// The number of finished runs to keep. Defaults to 10.
    pub history_limit: Option<u32>,
}

/// What to do when a run is due while the previous one is active.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConcurrencyPolicy {
    /// Wait for the active run to end. Of several due runs, only the latest starts.
    #[default]
    Forbid,
    /// Start the new run while the previous one continues.
    Allow,
    /// Cancel the active run.
    Replace,
}

/// An event that triggers a run.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("required" = ["event"]))]
pub struct EventRule {
    pub event: EventKind,
    /// For `OperationEnded`: the operation, in the same namespace. Each run of a recurring operation counts.
    pub operation: Option<OperationRef>,
    /// For `OperationEnded`: the final phase. Defaults to `Complete`.
    pub phase: Option<OperationPhase>,
    /// For cluster and cache events: the cluster. Any if unset.
    pub cluster: Option<String>,
    /// For `CacheBelow`: the threshold, as a percentage of the dataset's bytes.
    pub percent: Option<u32>,
    /// For `CloudEvent`: the SourceHook that receives it, in the same namespace.
    pub hook: Option<String>,
    /// For `CloudEvent`: the event's type. Any type matches if unset.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EventKind {
    /// The dataset's version changed.
    #[default]
    SourceChanged,
    /// Another operation has ended.
    OperationEnded,
    /// A cluster is ready: it has joined, or is back.
    ClusterReady,
    /// A cluster became Unreachable.
    ClusterLost,
    /// A cache that should hold the dataset has less than `percent` of it.
    CacheBelow,
    /// Another system sent a CloudEvent.
    CloudEvent,
}

/// When a recurring operation runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repetition {
    /// The cron expression; `None` if triggered by events.
    pub schedule: Option<String>,
    pub trigger: Trigger,
}

impl Repetition {
    /// Reads the recurrence from a spec's fields; `None` if the operation runs once.
    pub fn of(policy: &str, schedule: &str, trigger: Option<&Trigger>) -> Option<Self> {
        let schedule = match policy {
            "Cron" => Some(schedule.to_owned()),
            "OnEvent" => None,
            _ => return None,
        };
        Some(Self { schedule, trigger: trigger.cloned().unwrap_or_default() })
    }

    /// Suspends the recurrence if the operation is paused.
    #[must_use]
    pub fn suspended_if(mut self, is_paused: bool) -> Self {
        self.trigger.suspend |= is_paused;
        self
    }

    /// The number of finished runs to keep.
    pub fn history(&self) -> usize {
        usize::try_from(self.trigger.history_limit.unwrap_or(HISTORY)).unwrap_or(usize::MAX)
    }
}

/// A parsed cron schedule with its time zone.
#[derive(Debug, Clone)]
pub struct CronSchedule {
    times: Times,
    zone: TimeZone,
}

#[derive(Debug, Clone)]
enum Times {
    Cron(Box<Cron>),
    /// The multiples of this many seconds since the Unix epoch.
    Every(i64),
}

impl Times {
    /// Parses `@every DURATION` or a cron expression.
    fn parse(schedule: &str) -> Result<Self, String> {
        let schedule = schedule.trim();
        if let Some(interval) = schedule.strip_prefix("@every") {
            let seconds = crate::display::parse_duration(interval).map(|interval| interval.as_secs());
            let every = seconds.filter(|seconds| *seconds > 0).map(Self::Every);
            return every.ok_or_else(|| "@every needs a duration of at least 1s, such as 1h30m".to_owned());
        }
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).sloppy_ranges(true).build();
        let cron = parser.parse(if schedule == "@midnight" { "@daily" } else { schedule });
        cron.map(|cron| Self::Cron(Box::new(cron))).map_err(|error| error.to_string())
    }
}

impl CronSchedule {
    /// Parses a schedule such as `*/2 * * * *`, `@daily` or `@every 1h`. With six fields, the first is seconds.
    ///
    /// At daylight saving changes, a fixed time of day runs once if the clock goes back, and right after the gap if the
    /// clock skips it. Interval schedules follow the wall clock.
    ///
    /// # Errors
    /// The name of the invalid field under `spec`, and the reason.
    pub fn read(schedule: &str, time_zone: &str) -> Result<Self, (&'static str, String)> {
        let times = Times::parse(schedule).map_err(|why| ("schedule", why))?;
        let zone = if time_zone.is_empty() { "UTC" } else { time_zone };
        let zone =
            TimeZone::get(zone).map_err(|_| ("timeZone", "must be a time zone, such as Europe/Berlin".to_owned()))?;
        Ok(Self { times, zone })
    }

    /// The first occurrence after `after`, if any.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.times {
            Times::Cron(cron) => {
                let inclusive = false;
                Some(cron.find_next_occurrence(&self.local_time(after), inclusive).ok()?.timestamp())
            }
            Times::Every(seconds) => self.last(after)?.checked_add(SignedDuration::from_secs(*seconds)).ok(),
        }
    }

    /// The last occurrence at or before `until`, if any.
    pub fn last(&self, until: Timestamp) -> Option<Timestamp> {
        match &self.times {
            Times::Cron(cron) => {
                let inclusive = true;
                Some(cron.find_previous_occurrence(&self.local_time(until), inclusive).ok()?.timestamp())
            }
            Times::Every(seconds) => Timestamp::from_second(until.as_second().div_euclid(*seconds) * seconds).ok(),
        }
    }

    /// The local time, truncated to seconds.
    fn local_time(&self, at: Timestamp) -> ZonedDateTime {
        Timestamp::from_second(at.as_second()).unwrap_or(at).to_zoned_datetime(self.zone.clone())
    }
}

/// Validates an operation's `policy`, `schedule` and `trigger`. `has_run_after` says whether its spec has `runAfter`,
/// which a recurring operation must not.
pub(crate) fn check(
    metadata: &ObjectMeta,
    (policy, schedule, trigger): (&str, &str, Option<&Trigger>),
    has_run_after: bool,
    errors: &mut FieldErrors,
) {
    let spec_path = Path::root("spec");
    if !matches!(policy, "" | "Once" | "Cron" | "OnEvent") {
        return errors.invalid(&spec_path.key("policy"), policy, "must be Once, Cron or OnEvent");
    }
    let Some(repetition) = Repetition::of(policy, schedule, trigger) else { return };
    let max_name_length = NameRule::Dns1035Label.longest() - RUN_SUFFIX;
    if metadata.name.len() > max_name_length {
        let why = format!("must have at most {max_name_length} characters, because its runs' names add a suffix");
        errors.invalid(&Path::root("metadata").key("name"), &metadata.name, why);
    }
    if has_run_after {
        let why = "cannot be set on a recurring operation: use policy OnEvent, with the event OperationEnded";
        errors.push(&spec_path.key("runAfter"), why);
    }

    // `OnEvent` has no schedule and needs valid event rules. `Cron` needs a schedule that occurs at some time.
    let trigger_path = spec_path.key("trigger");
    let trigger_settings = &repetition.trigger;
    let Some(schedule) = &repetition.schedule else {
        return check_events(&trigger_path.key("events"), &trigger_settings.events, errors);
    };
    if schedule.is_empty() {
        return errors
            .required(&spec_path.key("schedule"), "when it runs, such as \"*/2 * * * *\" for every two minutes");
    }
    match CronSchedule::read(schedule, &trigger_settings.time_zone) {
        Err(("timeZone", why)) => errors.invalid(&trigger_path.key("timeZone"), &trigger_settings.time_zone, why),
        Err((_, why)) => errors.invalid(&spec_path.key("schedule"), schedule, why),
        Ok(cron) if cron.next(Timestamp::UNIX_EPOCH).is_none() => {
            errors.invalid(&spec_path.key("schedule"), schedule, "never comes");
        }
        Ok(_) => {}
    }
}

/// Validates the event rules of `policy: OnEvent`: each has the fields that its event needs, and no others.
fn check_events(events_path: &Path, events: &[EventRule], errors: &mut FieldErrors) {
    if events.is_empty() {
        errors.required(events_path, "the events that trigger it, such as {event: SourceChanged}");
    }
    errors.check_length(events_path, events.len(), MAX_EVENTS);
    for (index, rule) in events.iter().enumerate() {
        let rule_path = events_path.index(index);
        match (rule.event, &rule.operation) {
            (EventKind::OperationEnded, None) => {
                errors.required(
                    &rule_path.key("operation"),
                    "the kind and name of the operation whose end is the trigger",
                );
            }
            (EventKind::OperationEnded, Some(_)) | (_, None) => {}
            (_, Some(_)) => errors.push(&rule_path.key("operation"), "is only valid for the OperationEnded event"),
        }
        let needs_percent = rule.event == EventKind::CacheBelow;
        let has_valid_percent = rule.percent.is_some_and(|percent| (1..=100).contains(&percent));
        if needs_percent != has_valid_percent {
            errors.push(
                &rule_path.key("percent"),
                "must be from 1 to 100 for the CacheBelow event, and is not valid for others",
            );
        }
        let cluster_events = [EventKind::ClusterReady, EventKind::ClusterLost, EventKind::CacheBelow];
        if rule.cluster.is_some() && !cluster_events.contains(&rule.event) {
            errors.push(&rule_path.key("cluster"), "is only valid for events of clusters and caches");
        }
        let is_cloud_event = rule.event == EventKind::CloudEvent;
        if is_cloud_event && rule.hook.as_ref().is_none_or(String::is_empty) {
            errors.required(&rule_path.key("hook"), "the SourceHook that receives the event");
        }
        for (field, value) in [("hook", &rule.hook), ("type", &rule.kind)] {
            if !is_cloud_event && value.is_some() {
                errors.push(&rule_path.key(field), "is only valid for the CloudEvent event");
            }
        }
        if rule.phase.is_some_and(|phase| !phase.is_final()) {
            errors.push(&rule_path.key("phase"), "must be Complete, Failed or Cancelled");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(schedule: &str, zone: &str, from: &str, count: usize) -> Vec<String> {
        let clockwork = CronSchedule::read(schedule, zone).unwrap();
        let mut at: Timestamp = from.parse().unwrap();
        let mut times = Vec::new();
        for _ in 0..count {
            at = clockwork.next(at).unwrap();
            assert_eq!(clockwork.last(at), Some(at), "{schedule} in {zone}");
            times.push(at.to_string());
        }
        times
    }

    // Promise: scheduling/cron-syntax
    #[test]
    fn the_forms_of_kubernetes_cron_jobs_are_accepted() {
        for (schedule, expected) in [
            ("0/15 * * * *", ["01T00:15", "01T00:30"]),
            ("5/20 8 * * *", ["01T08:05", "01T08:25"]),
            ("@every 1h30m", ["01T01:30", "01T03:00"]),
            ("@every 1d", ["02T00:00", "03T00:00"]),
            ("@midnight", ["02T00:00", "03T00:00"]),
        ] {
            assert_eq!(times(schedule, "", "2026-01-01T00:01:00Z", 2), expected.map(|at| format!("2026-01-{at}:00Z")));
        }
        for schedule in ["@every", "@every 0s", "@every -1h", "@every 5ms", "@every day"] {
            assert!(CronSchedule::read(schedule, "").is_err(), "{schedule}");
        }
    }

    // Promise: scheduling/cron-syntax
    #[test]
    fn daily_schedule_fires_once_across_daylight_saving_changes() {
        // Berlin's clocks go from 2:00 to 3:00 on 29 March 2026, and from 3:00 to 2:00 on 25 October.
        assert_eq!(
            times("30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", 2),
            ["2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"]
        );
        assert_eq!(
            times("30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", 2),
            ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"]
        );
        let hours = times("0 * * * *", "Europe/Berlin", "2026-10-24T23:30:00Z", 3);
        assert_eq!(hours, ["2026-10-25T00:00:00Z", "2026-10-25T01:00:00Z", "2026-10-25T02:00:00Z"]);
    }

    #[test]
    fn invalid_schedules_are_rejected_with_the_field_path() {
        let message = |policy, schedule, trigger: Option<Trigger>| {
            let mut errors = FieldErrors::default();
            let metadata = ObjectMeta { name: "nightly".to_owned(), ..ObjectMeta::default() };
            check(&metadata, (policy, schedule, trigger.as_ref()), false, &mut errors);
            errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(message("Cron", "*/2 * * * *", None), "");
        assert_eq!(message("Once", "ignored", None), "");
        assert!(message("Sometimes", "", None).contains("spec.policy"));
        assert!(message("Cron", "", None).contains("spec.schedule"));
        assert!(message("Cron", "61 * * * *", None).contains("spec.schedule"));
        let never = message("Cron", "0 0 30 2 *", None);
        assert!(never.contains("never comes"), "{never}");
        let zone = Trigger { time_zone: "Mars/North".to_owned(), ..Trigger::default() };
        assert!(message("Cron", "@daily", Some(zone)).contains("spec.trigger.timeZone"));
        assert!(message("OnEvent", "", None).contains("spec.trigger.events"));
        let rule = EventRule { event: EventKind::OperationEnded, ..EventRule::default() };
        let rule = Trigger { events: vec![rule], ..Trigger::default() };
        assert!(message("OnEvent", "", Some(rule)).contains("spec.trigger.events[0].operation"));
    }
}
