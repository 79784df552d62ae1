//! ⑤ Decides whether the engine that a runtime asks for serves its Dataset, and says so in the status. Pure.

use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus, EngineStatus};
use fluvial_kinds::kinds::engines::fluid_runtimes::ThinRuntime;
use fluvial_kinds::meta::{Condition, set_condition};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::engines::definition::Access;
use fluvial_model::engines::{self, NATIVE_FIELDS, Runtime, Settings};
use jiff::Timestamp;

use crate::agent::{DatasetState, EnabledEngines};

/// Which engine should serve a Dataset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// No runtime of this cluster asks for an external engine.
    Native,
    /// The runtime asks for an external engine, but the native cache serves instead, for this reason.
    Fallback(String),
    /// An external engine, with the status that it has until the hub assigns it.
    External(Box<EngineStatus>),
}

impl Choice {
    /// Chooses the engine that a runtime asks for, if it is enabled and can serve the Dataset. Otherwise falls back to
    /// the native cache, and says why.
    pub fn new(dataset: &Dataset, runtime: Runtime, enabled: &EnabledEngines) -> Self {
        let runtime = Runtime { cluster: Some(enabled.cluster.clone()), ..runtime };
        let Some(name) = &runtime.engine else { return Self::Native };
        let is_native_field = |field: &str| Settings::matches(NATIVE_FIELDS, field);
        let fallback = |why: String| {
            Self::Fallback(
                engines::fallback(dataset, &why) + &engines::ignored(&runtime.settings.ignored(is_native_field)),
            )
        };
        let definition = if enabled.names.contains(name) { engines::definition(name) } else { None };
        let Some(definition) = definition else {
            let needs_template = matches!(runtime.kind.as_str(), "ThinRuntime" | "CacheRuntime");
            let hint = if needs_template { ", and creates the profile or class" } else { "" };
            return fallback(runtime.not_enabled() + hint);
        };
        if let Err(why) = definition.check_dataset(dataset) {
            return fallback(why);
        }
        let honours_field = |field: &str| definition.honours_in_pods(field);
        let is_cached = definition.access == Access::Cached;
        Self::External(Box::new(EngineStatus {
            cluster: enabled.cluster.clone(),
            name: name.clone(),
            message: "waiting for the hub".to_owned(),
            settings: runtime.settings.honoured(honours_field).0,
            ignored_fields: runtime
                .settings
                .ignored(|field| honours_field(field) || (is_cached && is_native_field(field))),
            ..EngineStatus::default()
        }))
    }

    /// The status of the external engine that serves the Dataset, or is about to. A running engine counts as not ready
    /// until it has the desired settings.
    pub(crate) fn engine(&self, state: Option<&DatasetState>) -> Option<EngineStatus> {
        let running = state.and_then(|state| state.engine.clone());
        let Self::External(desired) = self else { return running };
        let mut status = running.filter(|running| running.name == desired.name).unwrap_or_else(|| (**desired).clone());
        if status.settings != desired.settings {
            status.ready = false;
            status.message = desired.message.clone();
        }
        status.ignored_fields.clone_from(&desired.ignored_fields);
        Some(status)
    }

    /// Sets or removes the condition that names the serving engine, from `status.engines`.
    pub(crate) fn set_condition(&self, status: &mut DatasetStatus, now: Timestamp) {
        let fallbacks: &[String] = if let Self::Fallback(why) = self { std::slice::from_ref(why) } else { &[] };
        if fallbacks.is_empty() && status.engines.is_empty() {
            status.conditions.retain(|condition| condition.kind != engines::CONDITION);
            return;
        }
        let summary = engines::summary(&status.engines, fallbacks);
        let condition = Condition {
            kind: engines::CONDITION.to_owned(),
            status: summary.status,
            observed_generation: status.observed_generation,
            reason: summary.reason.to_owned(),
            message: summary.message,
            last_transition_time: now,
        };
        set_condition(&mut status.conditions, condition);
    }
}

/// Moves a Dataset's only source to the path `/` if the native cache serves it in place of a ThinRuntime, because the
/// runtime's profile would mount it there.
///
/// A Dataset that an earlier release already serves below the mount's name is left unchanged, because pods depend on
/// those paths.
pub(crate) fn show_as_profile_would(dataset: &mut Dataset, runtime_kind: Option<&str>, choice: &Choice) {
    let thin_kind = Some(ThinRuntime::INFO.kind);
    // The last status, if it shows that the native cache serves the Dataset.
    let native_status = dataset.status.as_ref().filter(|status| status.root.is_some() && status.engines.is_empty());
    let was_at_root = native_status.is_some_and(|status| status.mounts.first().is_some_and(|mount| mount.path == "/"));
    let had_thin_runtime = native_status.and_then(|status| status.runtimes.first()?.kind.as_deref()) == thin_kind;
    let is_at_root = match runtime_kind {
        // The runtime may be missing only while it is replaced, so keep the current paths unless the spec has changed.
        None => {
            was_at_root && native_status.is_some_and(|status| status.observed_generation == dataset.metadata.generation)
        }
        kind => kind == thin_kind && matches!(choice, Choice::Fallback(_)) && (was_at_root || !had_thin_runtime),
    };
    if is_at_root && engines::mounts_at_root(dataset) {
        "/".clone_into(&mut dataset.spec.mounts[0].path);
    }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::DatasetSpec;
    use fluvial_kinds::kinds::parts::source::Mount;
    use serde_json::json;

    use super::*;

    #[test]
    fn stand_in_for_a_profile_shows_its_source_at_the_root_unless_it_is_served_otherwise() {
        let served = |path: &str, runtimes| json!({ "root": "r", "mounts": [{ "mountPoint": "s3://b", "path": path }], "runtimes": runtimes });
        let thin = || json!([{ "type": "ThinRuntime" }]);
        for (status, kind, expected) in [
            (json!({}), Some("ThinRuntime"), "/"),
            (served("", json!([])), Some("ThinRuntime"), "/"),
            (served("/", thin()), Some("ThinRuntime"), "/"),
            (served("/", thin()), None, "/"),
            (served("", thin()), Some("ThinRuntime"), ""),
            (json!({}), Some("AlluxioRuntime"), ""),
        ] {
            let mounts = vec![Mount { mount_point: "s3://bucket".into(), name: "m".into(), ..Mount::default() }];
            let mut dataset = Dataset::new("team", "set", DatasetSpec { mounts, ..DatasetSpec::default() });
            dataset.metadata.generation = 0;
            dataset.status = Some(serde_json::from_value(status.clone()).unwrap());
            show_as_profile_would(&mut dataset, kind, &Choice::Fallback(String::new()));
            assert_eq!(dataset.spec.mounts[0].path, expected, "{status} {kind:?}");
        }
    }

    #[test]
    fn native_cache_serves_a_dataset_with_patterns() {
        let enabled = EnabledEngines { names: ["alluxio".to_owned()].into(), ..EnabledEngines::default() };
        let choose = |mount: Mount| {
            let dataset = Dataset::new("team", "set", DatasetSpec { mounts: vec![mount], ..DatasetSpec::default() });
            Choice::new(&dataset, Runtime::new("AlluxioRuntime", "set", &json!({})), &enabled)
        };
        let whole = Mount { mount_point: "local:///data".into(), ..Mount::default() };
        assert!(matches!(choose(whole.clone()), Choice::External(_)));
        let included = Mount { include: vec!["*.jpg".into()], ..whole.clone() };
        let excluded = Mount { exclude: vec!["*.tmp".into()], ..whole };
        for choice in [included, excluded].map(choose) {
            assert!(matches!(&choice, Choice::Fallback(why) if why.contains("does not apply")), "{choice:?}");
        }
    }

    #[test]
    fn condition_names_who_serves_and_the_fields_without_effect() {
        let names = ["alluxio", "vineyard"].map(str::to_owned).into();
        let enabled = EnabledEngines { cluster: "k".into(), names, ..EnabledEngines::default() };
        let spec = json!({ "replicas": 2, "fuse": { "image": "mine", "resources": { "limits": { "cpu": 1 } } } });
        for (kind, point, reason, text) in [
            ("AlluxioRuntime", "local:///data", "NotReady", "the hub (fields without effect: fuse.image)"),
            ("AlluxioRuntime", "https://host/data", "NativeCache", "effect: fuse.image, fuse.resources.limits.cpu)"),
            ("AlluxioRuntime", "ceph://host/data", "NativeCache", "Alluxio"),
            ("JuiceFSRuntime", "juicefs:///", "NativeCache", "juicefs is not enabled in cluster k"),
            ("JindoRuntime", "s3://bucket", "NativeCache", "not publicly available"),
            ("VineyardRuntime", "s3://bucket", "NativeCache", "no mounts"),
        ] {
            let mounts = vec![Mount { mount_point: point.into(), ..Mount::default() }];
            let dataset = Dataset::new("team", "set", DatasetSpec { mounts, ..DatasetSpec::default() });
            let choice = Choice::new(&dataset, Runtime::new(kind, "set", &spec), &enabled);
            let mut status = DatasetStatus { engines: choice.engine(None).into_iter().collect(), ..Default::default() };
            choice.set_condition(&mut status, Timestamp::UNIX_EPOCH);
            let condition = &status.conditions[0];
            assert!(condition.reason == reason && condition.message.contains(text), "{kind} {point}: {condition:?}");
        }
    }
}
