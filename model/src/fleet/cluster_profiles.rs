//! ③ Plans the writes that publish Clusters as SIG Multicluster's ClusterProfiles, and import other managers' profiles.
//!
//! Invariants: another manager's profile is never written; a Cluster is changed only if it was imported, and deleted
//! only if no agent ever joined it; every change is conditional on the version that was read.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::kinds::fleet::cluster::{Approval, Cluster, ClusterSpec, ClusterState, ClusterStatus};
use fluvial_kinds::meta::{Condition, ConditionStatus, ObjectMeta, set_condition};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::selector::LabelSelector;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The standard label with a profile's manager.
const MANAGER_LABEL: &str = "x-k8s.io/cluster-manager";
/// The annotation of an imported Cluster: its profile, as `NAMESPACE/NAME`.
const IMPORTED_FROM: &str = "fluvial.io/cluster-profile";
/// The annotation with the keys of the copied labels, so that they are removed with their originals.
const COPIED_LABELS: &str = "fluvial.io/copied-labels";
/// The suffix of the names of the profile properties that Fluvial writes.
const PROPERTY_SUFFIX: &str = ".fluvial.io";
/// The API's limit for a property's value.
const MAX_PROPERTY_CHARS: usize = 1024;

type Labels = BTreeMap<String, String>;

/// A ClusterProfile of any API version.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Profile {
    pub metadata: ObjectMeta,
    spec: Value,
    status: Value,
}

impl Profile {
    fn manager(&self) -> &str {
        self.spec["clusterManager"]["name"].as_str().unwrap_or_default()
    }

    fn path(&self) -> String {
        format!("{}/{}", self.metadata.namespace, self.metadata.name)
    }
}

/// A request to the API server that changes one object.
#[derive(Debug, Clone, PartialEq)]
pub enum Write {
    /// Creates this object, which has no `apiVersion` and `kind` yet.
    Create(Value),
    /// A merge patch.
    Patch(Value),
    /// A merge patch of the status.
    PatchStatus(Value),
    /// Deletes the object if it still has this resource version.
    Delete(String),
}

/// The writes to make, and messages about the objects that cannot be written.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// The write for each object, by the object's name.
    pub writes: BTreeMap<String, Write>,
    pub problems: BTreeSet<String>,
}

fn imported_from(cluster: &Cluster) -> Option<&String> {
    cluster.metadata.annotations.get(IMPORTED_FROM)
}

/// Whether an agent has ever joined the cluster: it was approved, has redeemed a join token (which sets the platform),
/// or has been seen by a hub.
fn has_joined(cluster: &Cluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| {
        let is_admitted = status.applicant.is_some() && cluster.spec.approval == Some(Approval::Approved);
        is_admitted || !status.platform.is_empty() || status.last_seen.is_some()
    })
}

/// The keys of `labels`, joined by commas, as the annotation `COPIED_LABELS` stores them.
fn keys(labels: &Labels) -> String {
    labels.keys().map(String::as_str).collect::<Vec<_>>().join(",")
}

/// The patch that sets an object's copied labels to `labels`, and leaves its other labels unchanged. `None` if they are
/// up to date.
fn relabel(meta: &ObjectMeta, labels: &Labels) -> Option<Write> {
    let copied = meta.annotations.get(COPIED_LABELS).map_or("", String::as_str);
    if copied == keys(labels) && labels.iter().all(|(key, value)| meta.labels.get(key) == Some(value)) {
        return None;
    }
    let removed = copied.split_terminator(',').map(|key| (key.to_owned(), Value::Null));
    let patch: Map<String, Value> =
        removed.chain(labels.iter().map(|(key, value)| (key.clone(), json!(value)))).collect();
    let annotations = json!({ COPIED_LABELS: keys(labels) });
    let metadata = json!({ "resourceVersion": meta.resource_version, "labels": patch, "annotations": annotations });
    Some(Write::Patch(json!({ "metadata": metadata })))
}

/// The conditions that a cluster's profile should have.
fn conditions(profile: &Profile, cluster: &Cluster, now: Timestamp) -> [Condition; 3] {
    use ConditionStatus::{False, True, Unknown};
    let state = cluster.state();
    let status = cluster.status.clone().unwrap_or_default();
    let (joined, joined_reason, joined_message) = if has_joined(cluster) {
        (True, "AgentJoined", "an agent has joined the hub")
    } else {
        (False, "NoAgent", "no agent has joined the hub yet")
    };
    let (connected, connected_message) = match state {
        ClusterState::Ready => (True, "the hub hears from the agent"),
        ClusterState::NeedsUpgrade => (True, "the hub hears from the agent, but they use different protocols"),
        ClusterState::Suspect => (Unknown, "the hub has not heard from the agent for 10 s"),
        ClusterState::Unreachable => (False, "the hub has not heard from the agent for 30 s"),
        ClusterState::Pending => (False, "the agent has not connected yet"),
        ClusterState::Leaving => (False, "the cluster is being removed"),
    };
    // The agent's heartbeat says nothing about the API server, so its health comes from the agent's probe.
    let (healthy, health_reason, health_message) = match status.control_plane {
        _ if !matches!(state, ClusterState::Ready | ClusterState::NeedsUpgrade) => {
            (Unknown, "AgentNotConnected", "only the agent can probe the API server")
        }
        None if status.platform == "host" => (Unknown, "NotKubernetes", "the cluster has no API server"),
        None => (Unknown, "NotProbed", "the agent has not reported on the API server"),
        Some(control_plane) if control_plane.healthy => (True, "ApiServerReady", "the API server's /readyz succeeds"),
        Some(_) => (False, "ApiServerNotReady", "the API server's /readyz fails or does not answer"),
    };
    let condition = |kind: &str, status: ConditionStatus, reason: &str, message: &str| Condition {
        kind: kind.to_owned(),
        status,
        observed_generation: profile.metadata.generation,
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: now,
    };
    [
        condition("ControlPlaneHealthy", healthy, health_reason, health_message),
        condition("Joined", joined, joined_reason, joined_message),
        condition("AgentConnected", connected, state.as_str(), connected_message),
    ]
}

/// The profile properties that describe a cluster; none until its agent has reported. Empty values and those that are
/// too long for the API are left out.
fn properties(status: &ClusterStatus) -> Vec<Value> {
    if status.agent_version.is_empty() {
        return Vec::new();
    }
    let all = [
        ("platform", status.platform.clone()),
        ("agent-version", status.agent_version.clone()),
        ("engines", status.engines.join(",")),
        ("cache-nodes", status.nodes.len().to_string()),
        ("cache-capacity-bytes", status.capacity_bytes.to_string()),
        ("cache-used-bytes", status.used_bytes.to_string()),
    ];
    let valid = all.into_iter().filter(|(_, value)| (1..=MAX_PROPERTY_CHARS).contains(&value.len()));
    valid.map(|(name, value)| json!({ "name": format!("{name}{PROPERTY_SUFFIX}"), "value": value })).collect()
}

/// The patch that brings a profile's status up to date; `None` if it already is. Conditions and properties from other
/// writers are kept.
fn status_patch(profile: &Profile, cluster: &Cluster, now: Timestamp) -> Option<Write> {
    let old_conditions: Vec<Condition> =
        serde_json::from_value(profile.status["conditions"].clone()).unwrap_or_default();
    let mut new_conditions = old_conditions.clone();
    for condition in conditions(profile, cluster, now) {
        set_condition(&mut new_conditions, condition);
    }
    let status = cluster.status.clone().unwrap_or_default();
    let old_properties = profile.status["properties"].as_array().into_iter().flatten().cloned();
    let (own_properties, foreign_properties): (Vec<Value>, Vec<Value>) = old_properties
        .partition(|property| property["name"].as_str().is_some_and(|name| name.ends_with(PROPERTY_SUFFIX)));
    let properties = properties(&status);
    let version = status.control_plane.map(|control_plane| control_plane.version);
    // The known Kubernetes version is kept if the agent reports none, as it does just after it has started.
    let recorded_version = &profile.status["version"]["kubernetes"];
    let version = version.filter(|version| !version.is_empty()).map_or_else(|| recorded_version.clone(), Value::from);
    (new_conditions != old_conditions || properties != own_properties || version != *recorded_version).then(|| {
        let properties = [properties, foreign_properties].concat();
        Write::PatchStatus(json!({
            "metadata": { "resourceVersion": profile.metadata.resource_version },
            "status": { "conditions": new_conditions, "properties": properties, "version": { "kubernetes": version } },
        }))
    })
}

/// Plans the writes that publish each of the hub's `clusters` as a ClusterProfile of `manager`, and delete its obsolete
/// profiles.
///
/// `profiles` are those that exist in the namespace. A profile gets one write at a time, its labels before its status.
pub fn publish(manager: &str, clusters: &[Cluster], profiles: &[Profile], now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let mut profiles: BTreeMap<&String, &Profile> =
        profiles.iter().map(|profile| (&profile.metadata.name, profile)).collect();
    // Imported clusters are published only once an agent has joined. Otherwise two hubs that import each other's
    // profiles would keep a deleted cluster alive.
    for cluster in clusters.iter().filter(|cluster| imported_from(cluster).is_none() || has_joined(cluster)) {
        let name = &cluster.metadata.name;
        let mut labels = cluster.labels().clone();
        labels.insert(MANAGER_LABEL.to_owned(), manager.to_owned());
        let write = match profiles.remove(name) {
            None => Some(Write::Create(json!({
                "metadata": { "name": name, "labels": labels, "annotations": { COPIED_LABELS: keys(&labels) } },
                "spec": { "displayName": name, "clusterManager": { "name": manager } },
            }))),
            Some(profile) if profile.manager() == manager => {
                relabel(&profile.metadata, &labels).or_else(|| status_patch(profile, cluster, now))
            }
            Some(profile) => {
                if imported_from(cluster) != Some(&profile.path()) {
                    let path = profile.path();
                    let other = profile.manager();
                    plan.problems
                        .insert(format!("cluster {name} is not published: ClusterProfile {path} belongs to {other}"));
                }
                None
            }
        };
        plan.writes.extend(write.map(|write| (name.clone(), write)));
    }
    // The profiles that are left have no cluster to publish, so those of this manager are deleted.
    for (name, profile) in profiles {
        if profile.manager() == manager && profile.metadata.deletion_timestamp.is_none() {
            plan.writes.insert(name.clone(), Write::Delete(profile.metadata.resource_version.clone()));
        }
    }
    plan
}

/// Which profiles to import.
#[derive(Debug, Clone, Copy)]
pub struct Import<'a> {
    /// This hub's manager name. The profiles that it manages are not imported.
    pub manager: &'a str,
    pub namespaces: &'a [String],
    pub selector: Option<&'a LabelSelector>,
}

/// Plans the writes that import other managers' ClusterProfiles as Clusters of the hub: creates or relabels a Cluster
/// for each selected profile, and deletes unused Clusters whose profiles are gone.
///
/// `profiles` must be all profiles of the watched namespaces.
pub fn import(settings: Import<'_>, clusters: &[Cluster], profiles: &[Profile]) -> Plan {
    let mut plan = Plan::default();
    let is_selected = |profile: &&Profile| {
        profile.manager() != settings.manager
            && settings.selector.is_none_or(|selector| selector.matches(&profile.metadata.labels))
    };
    let clusters_by_name: BTreeMap<&String, &Cluster> =
        clusters.iter().map(|cluster| (&cluster.metadata.name, cluster)).collect();
    let mut selected_paths = BTreeSet::new();
    for profile in profiles.iter().filter(is_selected) {
        let ObjectMeta { name, labels, .. } = &profile.metadata;
        let path = profile.path();
        let write = match (clusters_by_name.get(name), Cluster::INFO.name_rule.problem(name)) {
            (_, Some(problem)) => Err(format!("a Cluster's name {problem}")),
            (None, None) if plan.writes.contains_key(name) => Err("another profile has the same name".to_owned()),
            (None, None) => {
                let annotations = json!({ IMPORTED_FROM: path, COPIED_LABELS: keys(labels) });
                let metadata = json!({ "name": name, "labels": labels, "annotations": annotations });
                Ok(Some(Write::Create(json!({ "metadata": metadata, "spec": {} }))))
            }
            (Some(cluster), None) if imported_from(cluster) == Some(&path) => Ok(relabel(&cluster.metadata, labels)),
            (Some(_), None) => {
                Err(format!("Cluster {name} exists; to link the two, annotate it with {IMPORTED_FROM}={path}"))
            }
        };
        match write {
            Ok(write) => plan.writes.extend(write.map(|write| (name.clone(), write))),
            Err(why) => {
                plan.problems.insert(format!("ClusterProfile {path} is not imported: {why}"));
            }
        }
        selected_paths.insert(path);
    }
    // Handle the imported Clusters whose profiles are gone, or are no longer selected.
    for cluster in clusters.iter().filter(|cluster| cluster.metadata.deletion_timestamp.is_none()) {
        let is_watched = |path: &&String| {
            settings.namespaces.iter().any(|namespace| path.split('/').next() == Some(namespace.as_str()))
        };
        let Some(path) = imported_from(cluster).filter(is_watched).filter(|path| !selected_paths.contains(*path))
        else {
            continue;
        };
        let name = &cluster.metadata.name;
        if has_joined(cluster) || cluster.spec != ClusterSpec::default() {
            plan.problems.insert(format!(
                "ClusterProfile {path} is gone, but its Cluster has an agent or settings and stays: run `fluvial cluster \
                 remove {name}`, or delete its annotation {IMPORTED_FROM}"
            ));
        } else {
            plan.writes.insert(name.clone(), Write::Delete(cluster.metadata.resource_version.clone()));
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::fleet::cluster::ControlPlane;

    use super::*;

    fn profile(namespace: &str, name: &str, manager: &str) -> Profile {
        let metadata = json!({ "namespace": namespace, "name": name });
        serde_json::from_value(json!({ "metadata": metadata, "spec": { "clusterManager": { "name": manager } } }))
            .unwrap()
    }

    fn imported(name: &str, from: &str, platform: &str) -> Cluster {
        let mut cluster = Cluster::new("", name, ClusterSpec::default());
        cluster.metadata.annotations.insert(IMPORTED_FROM.into(), format!("{from}/{name}"));
        cluster.status = Some(ClusterStatus { platform: platform.into(), ..ClusterStatus::default() });
        cluster
    }

    #[test]
    fn control_plane_is_healthy_only_on_the_word_of_a_connected_agent() {
        use ConditionStatus::{False, True, Unknown};
        for (state, healthy, expected) in [
            (ClusterState::Ready, Some(true), True),
            (ClusterState::Ready, Some(false), False),
            (ClusterState::Ready, None, Unknown),
            (ClusterState::Unreachable, Some(true), Unknown),
        ] {
            let mut cluster = Cluster::new("", "a", ClusterSpec::default());
            let control_plane = healthy.map(|healthy| ControlPlane { healthy, ..ControlPlane::default() });
            cluster.status = Some(ClusterStatus { state, control_plane, ..ClusterStatus::default() });
            let [health, ..] = conditions(&Profile::default(), &cluster, Timestamp::UNIX_EPOCH);
            assert_eq!(health.status, expected, "{state:?} {healthy:?}");
        }
    }

    #[test]
    fn a_current_status_is_not_written_again() {
        let cluster = imported("a", "n", "host");
        let mut profile = profile("n", "a", "us");
        profile.status = json!({ "properties": [{ "name": "owner.example.com", "value": "x" }] });
        let Some(Write::PatchStatus(patch)) = status_patch(&profile, &cluster, Timestamp::UNIX_EPOCH) else { panic!() };
        assert_eq!(patch["status"]["properties"], profile.status["properties"]);
        profile.status = patch["status"].clone();
        assert_eq!(status_patch(&profile, &cluster, Timestamp::MAX), None);
    }

    #[test]
    fn a_lost_profile_deletes_only_an_untouched_cluster_of_a_watched_namespace() {
        let mut drained = imported("drained", "n", "");
        drained.spec.drain = true;
        let clusters =
            [imported("new", "n", ""), imported("joined", "n", "unknown"), imported("far", "m", ""), drained];
        let plan = import(Import { manager: "us", namespaces: &["n".into()], selector: None }, &clusters, &[]);
        assert_eq!(plan.writes, [("new".to_owned(), Write::Delete(String::new()))].into());
        assert_eq!(plan.problems.len(), 2, "{plan:?}");
        assert!(publish("us", &clusters, &[], Timestamp::UNIX_EPOCH).writes.keys().eq(["joined"]));
    }

    #[test]
    fn own_profiles_invalid_names_and_duplicates_are_not_imported() {
        let profiles =
            [profile("n", "own", "us"), profile("n", "a.b", "x"), profile("n", "a", "x"), profile("m", "a", "x")];
        let plan = import(Import { manager: "us", namespaces: &[], selector: None }, &[], &profiles);
        assert!(plan.writes.keys().eq(["a"]) && plan.problems.len() == 2, "{plan:?}");
    }

    #[test]
    fn profiles_of_another_manager_are_neither_changed_nor_deleted() {
        let clusters = [Cluster::new("", "taken", ClusterSpec::default())];
        let profiles = [profile("n", "taken", "them"), profile("n", "theirs", "them"), profile("n", "stale", "us")];
        let plan = publish("us", &clusters, &profiles, Timestamp::UNIX_EPOCH);
        assert_eq!(plan.writes, [("stale".to_owned(), Write::Delete(String::new()))].into());
        assert_eq!(plan.problems.len(), 1, "{plan:?}");
    }
}
