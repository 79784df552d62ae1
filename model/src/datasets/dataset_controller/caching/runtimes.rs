//! ③⑧ Chooses the clusters in which external engines serve a dataset, assigns them, and reports on them.
//!
//! A runtime's engine runs in one primary cluster, and in every other cluster that has the engine enabled and caches
//! the dataset. All other clusters use the native cache.
//!
//! Invariants: a cluster has one engine per dataset; the primary cluster stays the same while it has the engine.

use std::collections::BTreeSet;

use fluvial_kinds::kinds::data::dataset::annotations::FREE_REQUESTED;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use fluvial_kinds::registration;

use super::writes::{self, WriteAccess};
use crate::datasets::dataset_controller::context::{Inputs, Limits, Plan, WorkById, condition, report};
use crate::engines::definition::{Access, Definition, Sources};
use crate::engines::{self, EngineMount, EngineWork, Runtime};
use crate::protocol::desired::Work;
use crate::protocol::report::Report;
use crate::routing::route;
use crate::tenancy::lending;
use crate::tenancy::residency::Scope;

/// Assigns the external engine of each of the dataset's runtimes to clusters. Writes `status.engines`, and the
/// condition that says whether the engines run.
pub(crate) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let dataset = inputs.dataset;
    let registering_cluster = registration::cluster_of(dataset);
    let registered_runtimes: Vec<_> = dataset
        .spec
        .runtimes
        .iter()
        .filter_map(|spec_runtime| Runtime::registered(spec_runtime, registering_cluster?))
        .collect();
    next.status.engines.clear();
    let mut fallback_messages = Vec::new();
    for (index, runtime) in registered_runtimes.iter().chain(inputs.runtimes.iter().copied()).enumerate() {
        let Some(name) = &runtime.engine else { continue };
        let Some(definition) = engines::definition(name) else { continue };
        let mut clusters = candidates(inputs, runtime, name);
        // A cluster that has registered the Dataset uses only its own runtimes, which come first in this loop. It
        // ignores the runtimes on the hub.
        clusters.retain(|cluster| index < registered_runtimes.len() || Some(*cluster) != registering_cluster);
        let in_use = in_use(inputs);
        // Keep only the clusters that the namespace is allowed to use.
        let scope = Scope { trusted: Some(runtime.is_trusted), ..inputs.scope() };
        let is_enabled = !clusters.is_empty();
        clusters.retain(|cluster| scope.may_use(cluster, runtime.cluster.is_some()));
        let mut refusal = (is_enabled && clusters.is_empty()).then(|| scope.refusal(runtime.cluster.as_deref()));
        // The best cluster that can run the engine becomes the primary. Others run it only if they use the dataset.
        let mut has_primary = false;
        for cluster in clusters {
            if has_primary && !in_use.contains(cluster) {
                continue;
            }
            let problem = identity_refusal(inputs, runtime, definition, cluster)
                .or_else(|| tenant_refusal(inputs, name, cluster));
            match problem.map_or_else(|| mounts(inputs, &next.status, definition, cluster), Err) {
                Ok(mounts) => {
                    assign(inputs, next, cluster, runtime, definition, mounts);
                    has_primary = true;
                }
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        // No cluster runs this engine, so the condition must say why, and what serves the dataset instead.
        if !has_primary {
            let mut fallback = engines::fallback(dataset, &refusal.unwrap_or_else(|| runtime.not_enabled()));
            if definition.access == Access::Cached
                && dataset.spec.unsupported_mount().is_none()
                && engines::mounts_at_root(dataset)
            {
                fallback += "; the profile will show the files without the mount's name, as `path: /` does now";
            }
            fallback_messages.push(fallback);
        }
    }
    // An engine may arrange the mounts differently, so the tree is listed again when one is added or removed.
    let source_engine =
        |status: &DatasetStatus| status.engines.iter().find(|engine| engine.source).map(|engine| engine.name.clone());
    if dataset.status.as_ref().and_then(source_engine) != source_engine(&next.status) {
        next.status.observed_generation = 0;
    }
    if next.status.engines.is_empty() && fallback_messages.is_empty() {
        next.status.conditions.retain(|condition| condition.kind != engines::CONDITION);
    } else {
        let summary = engines::summary(&next.status.engines, &fallback_messages);
        condition(inputs, &mut next.status, engines::CONDITION, summary.status, summary.reason, &summary.message);
    }
}

/// The clusters that mount the dataset or have it placed.
fn in_use<'a>(inputs: &Inputs<'a>) -> BTreeSet<&'a str> {
    let mounted = inputs.mounts.iter().filter(|mount| mount.metadata.deletion_timestamp.is_none());
    let placed = inputs.placements.iter().flat_map(|(_, decision)| &decision.clusters);
    mounted.map(|mount| &mount.spec.cluster).chain(placed).map(String::as_str).collect()
}

/// The clusters that have the engine enabled, sorted so that the best primary cluster comes first.
fn candidates<'a>(inputs: &Inputs<'a>, runtime: &Runtime, engine: &String) -> Vec<&'a str> {
    let status = inputs.dataset.status.as_ref();
    let in_use = in_use(inputs);
    let primary = status.and_then(|status| status.engines.iter().find(|engine_status| engine_status.name == *engine));
    let mut clusters: Vec<_> = inputs.clusters.iter().collect();
    clusters.retain(|(name, cluster)| {
        // The cluster that registered the Dataset names an engine only if that engine is enabled there.
        let is_enabled = registration::cluster_of(inputs.dataset) == Some(name)
            || cluster.status.as_ref().is_some_and(|status| status.engines.contains(engine));
        is_enabled
            && cluster.state() != ClusterState::Leaving
            && runtime.cluster.as_ref().is_none_or(|named_cluster| named_cluster == *name)
    });
    clusters.sort_by_key(|(name, cluster)| {
        let is_primary = primary.is_some_and(|primary| primary.cluster == **name);
        let is_source = status.is_some_and(|status| status.source_cluster.as_ref() == Some(name));
        // The criteria in order of importance. They are negated because `false` sorts first.
        [is_primary, cluster.state() == ClusterState::Ready, in_use.contains(name.as_str()), is_source]
            .map(|is_met| !is_met)
    });
    clusters.into_iter().map(|(name, _)| name.as_str()).collect()
}

/// Why the engine may not run in a cluster, where it would gain the cluster's cloud identity; `None` if it may. A
/// trusted runtime always may, and so may an engine that reads no sources.
fn identity_refusal(inputs: &Inputs<'_>, runtime: &Runtime, definition: &Definition, cluster: &str) -> Option<String> {
    if runtime.is_trusted || matches!(definition.sources, Sources::Nothing) {
        return None;
    }
    lending::program_refusal(inputs.clusters.get(cluster)?, &inputs.dataset.metadata.namespace)
}

/// Why an engine without authentication may not start for the dataset's namespace; `None` if it may. An engine that
/// already serves the dataset in the cluster goes on, because it may hold the only copy of its objects.
fn tenant_refusal(inputs: &Inputs<'_>, engine: &str, cluster: &str) -> Option<String> {
    let running = inputs.dataset.status.as_ref().and_then(|status| status.engine_in(cluster));
    if running.is_some_and(|running| running.name == engine) {
        return None;
    }
    engines::tenant::refusal(inputs.clusters.get(cluster)?, engine, &inputs.dataset.metadata.namespace)
}

/// What the engine mounts in a cluster, or why it cannot serve there.
fn mounts(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    definition: &Definition,
    cluster: &str,
) -> Result<Vec<EngineMount>, String> {
    if let Some(other) = status.engine_in(cluster) {
        return Err(format!("{} already serves the dataset in {cluster}", other.name));
    }
    let dataset = inputs.dataset;
    let mut mounts = EngineMount::of(inputs.dataset);
    if let (Sources::Own(_), Some(cutover)) = (&definition.sources, dataset.cutover()) {
        return Err(format!(
            "{} reads the sources in the spec, but the dataset was cut over to {}: undo the cutover to use it",
            definition.name, cutover.source.mount_point
        ));
    }
    // This engine reads the same locations as Fluvial, so it mounts a source or copy that the cluster would reach
    // without any engine.
    if let Sources::Native(_) = definition.sources {
        let mut without_engines = Dataset { status: Some(status.clone()), ..dataset.clone() };
        let plain_status = without_engines.status.get_or_insert_default();
        plain_status.engines.clear();
        plain_status.source_cluster.get_or_insert_with(|| cluster.to_owned());
        let sources = route::sources(&without_engines, inputs.storages);
        let is_readable = dataset.spec.unsupported_mount().is_none();
        // The dataset's own sources are last in `sources`, so the search runs backwards. They are preferred to copies,
        // so that a migration does not change the engine's mounts and empty its cache.
        let source = sources.iter().rev().find(|source| match source.root {
            // An engine can read only a copy's own files, and not a version whose files are set aside.
            Some(_) => source.reached_by(cluster) && source.endpoints.iter().all(|endpoint| endpoint.version.is_none()),
            None => is_readable && (source.reached_by(cluster) || (source.maybe_shared && sources.len() == 1)),
        });
        let source = source.ok_or_else(|| {
            format!(
                "{} in {cluster} cannot read the mounts: migrate the dataset to a Storage that it reaches",
                definition.name
            )
        })?;
        let is_read_only =
            |index: usize| source.root.is_some() || !is_writable(inputs) || dataset.sources()[index].read_only;
        mounts = (0..)
            .zip(&source.endpoints)
            .map(|(index, endpoint)| EngineMount::native(endpoint, is_read_only(index)))
            .collect();
    }
    definition.check(&mounts).map(|()| mounts)
}

fn is_writable(inputs: &Inputs<'_>) -> bool {
    writes::access(&inputs.dataset.spec.access_modes) != WriteAccess::None
}

/// Assigns a runtime's engine to a cluster, and adds the engine's status from its last report.
fn assign(
    inputs: &Inputs<'_>,
    next: &mut Plan,
    cluster: &str,
    runtime: &Runtime,
    definition: &Definition,
    mounts: Vec<EngineMount>,
) {
    let dataset = inputs.dataset;
    let platform = inputs.clusters.get(cluster).and_then(|cluster| Some(cluster.status.as_ref()?.platform.as_str()));
    let in_pods = platform == Some("kubernetes");
    let honours_field =
        |field: &str| if in_pods { definition.honours_in_pods(field) } else { (definition.honours)(field) };
    let is_own_cluster = registration::cluster_of(dataset) == Some(cluster);
    let mut work = EngineWork {
        dataset: dataset.work_key(),
        engine: runtime.engine.clone().unwrap_or_default(),
        runtime: runtime.name.clone(),
        settings: runtime.settings.honoured(honours_field),
        writable: is_writable(inputs) && mounts.iter().any(|mount| !mount.read_only),
        mounts,
        worker_nodes: if is_own_cluster { Limits::of(&dataset.spec).worker_nodes } else { None },
        free_request: dataset.metadata.annotations.get(FREE_REQUESTED).cloned().unwrap_or_default(),
        topology: None,
    };
    let engine_report = match report(inputs, cluster, &Work::Engine(work.clone())) {
        Some(Report::Engine(report)) => Some(report),
        _ => None,
    };
    work.topology = engine_report.and_then(|report| report.topology.clone());
    let mut status = engines::status(cluster, &work, engine_report);
    status.ignored_fields = runtime.settings.ignored(honours_field);
    next.status.engines.push(status);
    next.assignments.insert((cluster.to_owned(), WorkById(Work::Engine(work))));
}

/// The engine assigned to a cluster, with the way that applications reach it.
pub(crate) fn assigned<'a>(next: &'a Plan, cluster: &str) -> Option<(&'a EngineWork, Access)> {
    next.status.engine_in(cluster)?;
    next.assignments.iter().find_map(|(assigned, work)| match &work.0 {
        Work::Engine(work) if assigned == cluster => Some((work, engines::definition(&work.engine)?.access)),
        _ => None,
    })
}

/// Whether the dataset consists of objects in an engine's memory, not of files.
pub(crate) fn holds_objects(status: &DatasetStatus) -> bool {
    status.engines.iter().any(|engine| engines::holds_objects(&engine.name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
    use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterStatus};
    use serde_json::{Value, from_value, json};

    use super::*;

    /// Reconciles with a JuiceFSRuntime, which the clusters `b` and `c` have enabled. Returns where it runs.
    fn reconcile(dataset: &mut Dataset, only: Option<&str>, mounted_in: &[&str]) -> Vec<String> {
        let runtime = Runtime { cluster: only.map(str::to_owned), ..Runtime::new("JuiceFSRuntime", "d", &json!({})) };
        reconcile_with(dataset, &runtime, mounted_in, &json!([]))
    }

    fn reconcile_with(dataset: &mut Dataset, runtime: &Runtime, mounted_in: &[&str], grants: &Value) -> Vec<String> {
        let loans = Arc::new(fluvial_kinds::sources::loans::Loans {
            grants: from_value(grants.clone()).unwrap(),
            ..Default::default()
        });
        let cluster = |name: &str| {
            let engines = if name == "a" { Vec::new() } else { vec!["juicefs".to_owned(), "vineyard".to_owned()] };
            let loans = Some(loans.clone());
            let status = Some(ClusterStatus { state: ClusterState::Ready, engines, loans, ..ClusterStatus::default() });
            let mut cluster = Cluster { status, ..Cluster::new("", name, Default::default()) };
            cluster.metadata.labels.extend((name == "c").then(|| (engines::tenant::LABEL.into(), "team".into())));
            (name.to_owned(), cluster)
        };
        let mount = |cluster: &&str| {
            let spec = json!({ "dataset": "d", "cluster": cluster, "directory": "/m" });
            DatasetMount::new("n", cluster, from_value(spec).unwrap())
        };
        let mounts: Vec<_> = mounted_in.iter().map(mount).collect();
        let next = crate::datasets::dataset_controller::plan(&Inputs {
            dataset,
            storages: &BTreeMap::new(),
            clusters: &["a", "b", "c"].map(cluster).into(),
            placements: &[],
            jobs: &[],
            reports: &BTreeMap::new(),
            migrations: &[],
            mounts: &mounts.iter().collect::<Vec<_>>(),
            runtimes: &[runtime],
            now: jiff::Timestamp::UNIX_EPOCH,
            deletion_time: jiff::Timestamp::UNIX_EPOCH,
            syncs: &[],
            followers: &[],
            active: &[],
            paused: &[],
            registry: Box::leak(Box::default()),
            links: &BTreeMap::new(),
        });
        dataset.status.insert(next.status).engines.iter().map(|engine| engine.cluster.clone()).collect()
    }

    #[test]
    fn a_thin_runtime_gets_mounts_with_the_scheme_of_a_backend_as_they_are_written() {
        let status = ClusterStatus { state: ClusterState::Ready, engines: vec!["thin".into()], ..Default::default() };
        let clusters =
            [("a".to_owned(), Cluster { status: Some(status), ..Cluster::new("", "a", Default::default()) })];
        let runtime = Runtime { engine: Some("thin".into()), ..Runtime::new("ThinRuntime", "d", &json!({})) };
        for point in ["sftp://ann@host/a/", "sftp://host:a", "cos://bucket/", "obs://B", "abfs://box@host/", "hf://a/b"]
        {
            let spec = json!({ "mounts": [{ "mountPoint": point, "options": { "own": "1" } }] });
            let next = crate::datasets::dataset_controller::plan(&Inputs {
                dataset: &Dataset::new("n", "d", from_value(spec).unwrap()),
                storages: &BTreeMap::new(),
                clusters: &clusters.clone().into(),
                placements: &[],
                jobs: &[],
                reports: &BTreeMap::new(),
                migrations: &[],
                mounts: &[],
                runtimes: &[&runtime],
                now: jiff::Timestamp::UNIX_EPOCH,
                deletion_time: jiff::Timestamp::UNIX_EPOCH,
                syncs: &[],
                followers: &[],
                active: &[],
                paused: &[],
                registry: Box::leak(Box::default()),
                links: &BTreeMap::new(),
            });
            let mount = &assigned(&next, "a").unwrap().0.mounts[0];
            assert_eq!((mount.mount_point.as_str(), mount.endpoint.options["own"].as_str()), (point, "1"));
            for (_, WorkById(work)) in &next.assignments {
                assert!(work.endpoints().all(|endpoint| endpoint.uri.is_engine()), "{point}");
            }
        }
    }

    // A cluster that lends its identity runs only trusted jobs and engines, and those of namespaces whose grant has
    // `--programs`.
    #[test]
    fn a_users_engine_runs_where_no_identity_is_lent_or_a_grant_allows_it() {
        let spec = json!({ "mounts": [{ "mountPoint": "juicefs:///", "options": { "metaurl": "redis://r" } }] });
        let dataset = &mut Dataset::new("n", "d", from_value(spec).unwrap());
        let users = Runtime::new("JuiceFSRuntime", "d", &json!({}));
        let lent_on = |cluster: &str| json!({ "clusters": [cluster], "storages": ["s"] });
        assert_eq!(reconcile_with(dataset, &users, &["b"], &json!([lent_on("b")])), ["c"]);
        assert!(reconcile_with(dataset, &users, &[], &json!([lent_on("*")])).is_empty());
        let conditions = json!(dataset.status)["conditions"].to_string();
        assert!(conditions.contains("--namespace n --programs"), "{conditions}");
        let allowed = json!({ "clusters": ["c"], "namespaces": ["n"], "programs": true });
        assert_eq!(reconcile_with(dataset, &users, &["b"], &json!([lent_on("*"), allowed])), ["c"]);
        let trusted = Runtime { is_trusted: true, ..users };
        assert_eq!(reconcile_with(dataset, &trusted, &["b"], &json!([lent_on("*")])), ["c", "b"]);
    }

    // Promise: security/one-namespace
    #[test]
    fn an_engine_without_authentication_starts_for_one_namespace_in_each_cluster() {
        let runtime = Runtime::new("VineyardRuntime", "d", &json!({}));
        let runs_in = |dataset: &mut Dataset| reconcile_with(dataset, &runtime, &["b", "c"], &json!([]));
        let [mut default, mut team, mut other] =
            ["default", "team", "other"].map(|namespace| Dataset::new(namespace, "d", Default::default()));
        assert_eq!(runs_in(&mut default), ["b"]);
        assert_eq!(runs_in(&mut team), ["c"]);
        assert!(runs_in(&mut other).is_empty());
        let conditions = json!(other.status)["conditions"].to_string();
        assert!(conditions.contains("cluster label b fluvial.io/engine-namespace=other"), "{conditions}");
        other.status = team.status;
        assert_eq!(runs_in(&mut other), ["c"], "an engine that runs already is not stopped");
    }

    #[test]
    fn engine_keeps_its_primary_cluster_and_follows_mounts() {
        let spec = json!({ "mounts": [{ "mountPoint": "juicefs:///", "options": { "metaurl": "redis://r" } }] });
        let dataset = &mut Dataset::new("n", "d", from_value(spec).unwrap());
        assert_eq!(reconcile(dataset, None, &["a", "c"]), ["c"]);
        assert_eq!(reconcile(dataset, None, &["b"]), ["c", "b"]);
        assert_eq!(reconcile(dataset, None, &[]), ["c"]);
        assert_eq!(reconcile(dataset, Some("b"), &["c"]), ["b"]);
        assert!(reconcile(dataset, Some("a"), &[]).is_empty());
        let conditions = json!(dataset.status)["conditions"].to_string();
        assert!(conditions.contains("juicefs is not enabled in cluster a"), "{conditions}");
        dataset.metadata.labels.insert(registration::CLUSTER_LABEL.to_owned(), "b".to_owned());
        assert_eq!(reconcile(dataset, None, &["b"]), ["c"], "the hub's runtime does not serve a cluster's own Dataset");
    }
}
