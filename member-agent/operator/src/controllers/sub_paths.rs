//! ⑤ Requests a scan when a pod waits for a `subPath` that its dataset lacks, and names the path on the Dataset if it
//! stays missing. `schedule` limits the scans.
//!
//! Only the pods that have a node and have not started are watched, because a cluster may have very many others.

mod schedule;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::text::printable;
use futures::StreamExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use serde::Deserialize as _;
use serde_json::json;
use tokio::time::Instant;

use self::schedule::Schedule;
use crate::agent::NamespacedName;
use crate::context::Context;
use crate::informer::{debounce, follow_part};
use crate::pods::mounts::{self, ClaimMount};

const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a path must be missing before its Dataset names it. The scan of a small source finds a new path sooner.
const GRACE: Duration = Duration::from_secs(10);

/// The mounts with a `subPath` that starting pods have of one claim, each with its pod's name.
type Mounts = Vec<(ClaimMount, String)>;

/// The outcome of looking up the paths that pods mount of a claim.
enum Lookup {
    NoneMissing,
    /// The version's manifest has not arrived yet.
    Unknown,
    Missing {
        paths: Vec<String>,
        /// The dataset's name on the hub, unless the claim has a fixed version, which no scan can change.
        to_scan: Option<NamespacedName>,
    },
}

#[derive(Default)]
struct Controller {
    /// By the dataset's name on the hub.
    schedules: HashMap<NamespacedName, Schedule>,
    /// For each claim with a missing path: since when, and the message for its Dataset.
    waits: HashMap<NamespacedName, (Instant, String)>,
}

/// Keeps comparing the `subPath`s of starting pods with the versions that their claims show.
pub(crate) async fn follow(context: Arc<Context>) {
    let kind = ApiResource::erase::<Pod>(&());
    let all_pods = Api::<DynamicObject>::all_with(context.client.clone(), &kind);
    let starting = watcher::Config::default().fields("status.phase=Pending,spec.nodeName!=");
    let keep_only_mounts = |pod: &mut DynamicObject| {
        pod.data = json!(mounts::of_claims(&pod.data["spec"]));
        pod.metadata.annotations = None;
    };
    let (pods, changes) = follow_part(all_pods, kind, starting, keep_only_mounts);
    let passes = async {
        let mut controller = Controller::default();
        loop {
            let started = Instant::now();
            let mounts = mounts_by_claim(&pods.state());
            controller.pass(&context, mounts).await;
            tokio::time::sleep(debounce(started, PASS_INTERVAL)).await;
        }
    };
    tokio::join!(changes.for_each(|_| std::future::ready(())), passes);
}

fn mounts_by_claim(pods: &[Arc<DynamicObject>]) -> BTreeMap<NamespacedName, Mounts> {
    let mut by_claim = BTreeMap::<NamespacedName, Mounts>::new();
    for pod in pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        let mounts = Vec::<ClaimMount>::deserialize(&pod.data).unwrap_or_default();
        for mount in mounts.into_iter().filter(|mount| !mount.path.is_empty()) {
            let claim = (pod.namespace().unwrap_or_default(), mount.claim.clone());
            by_claim.entry(claim).or_default().push((mount, pod.name_any()));
        }
    }
    by_claim
}

impl Controller {
    /// Looks up the paths, requests the scans that are due, and updates the Datasets whose message has changed.
    async fn pass(&mut self, context: &Context, mounts_by_claim: BTreeMap<NamespacedName, Mounts>) {
        let mut earlier_waits = std::mem::take(&mut self.waits);
        let mut missing_by_dataset = BTreeMap::<NamespacedName, BTreeSet<String>>::new();
        for (claim, mounts) in mounts_by_claim {
            let earlier = earlier_waits.remove(&claim);
            match look_up(context, &claim, &mounts).await {
                Lookup::NoneMissing => {}
                Lookup::Unknown => self.waits.extend(earlier.map(|wait| (claim, wait))),
                Lookup::Missing { paths, to_scan } => {
                    let since = earlier.map_or_else(Instant::now, |(since, _)| since);
                    self.waits.insert(claim, (since, describe(&paths, &mounts, to_scan.is_some())));
                    if let Some(dataset) = to_scan {
                        missing_by_dataset.entry(dataset).or_default().extend(paths);
                    }
                }
            }
        }
        self.request_scans(context, missing_by_dataset);
        for claim in self.publish_messages(context) {
            context.wake(&claim).await;
        }
    }

    fn request_scans(&mut self, context: &Context, missing_by_dataset: BTreeMap<NamespacedName, BTreeSet<String>>) {
        let states = context.dataset_states();
        let mut requests = context.scan_requests.locked();
        self.schedules.retain(|dataset, _| states.contains_key(dataset));
        requests.retain(|dataset, _| states.contains_key(dataset));
        for (dataset, paths) in missing_by_dataset {
            if self.schedules.entry(dataset.clone()).or_default().take_turn(&paths, Instant::now()) {
                let (namespace, name) = &dataset;
                let path = paths.first().map(|path| printable(path));
                tracing::info!(%namespace, %name, ?path, "requesting a scan for a pod's subPath");
                requests.insert(dataset, Timestamp::now());
                context.claims_changed.notify_one();
            }
        }
    }

    /// Stores the messages for the Datasets' statuses, and returns the Datasets whose message has changed.
    fn publish_messages(&self, context: &Context) -> BTreeSet<NamespacedName> {
        let overdue = self.waits.iter().filter(|(_, (since, _))| since.elapsed() >= GRACE);
        let messages = overdue.map(|(claim, (_, message))| (claim.clone(), message.clone())).collect();
        let mut published = context.missing_paths.locked();
        let earlier = std::mem::replace(&mut *published, messages);
        let claims = earlier.keys().chain(published.keys());
        claims.filter(|claim| earlier.get(*claim) != published.get(*claim)).cloned().collect()
    }
}

/// Looks up the paths of `mounts` in the version that a claim shows. An external engine has its own tree of files, and
/// in a writable volume the kubelet creates a missing path, so neither is checked.
async fn look_up(context: &Context, (namespace, claim): &NamespacedName, mounts: &Mounts) -> Lookup {
    let Some((dataset, version)) = context.shown_by_claim(namespace, claim) else { return Lookup::NoneMissing };
    let states = context.dataset_states();
    let cache = states.get(&dataset).and_then(|state| state.cache.as_ref());
    let Some(cache) = cache.filter(|cache| cache.external.is_none()) else { return Lookup::NoneMissing };
    let root = match &version {
        Some(reference) => cache.version(reference).map(|pinned| &pinned.root),
        None => (!cache.only_pinned).then_some(&cache.root),
    };
    let bound = context.claims.get(&ObjectRef::new(claim).within(namespace));
    let Some((root, bound)) = root.zip(bound) else { return Lookup::NoneMissing };
    let modes = bound.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    let is_writable =
        version.is_none() && !cache.write_targets.is_empty() && modes.iter().any(|mode| mode == "ReadWriteMany");
    let paths: BTreeSet<String> = mounts
        .iter()
        .filter(|(mount, _)| mount.is_read_only || !is_writable)
        .map(|(mount, _)| mount.path.clone())
        .collect();
    match context.agent.missing_paths(root, Vec::from_iter(paths)).await {
        None => Lookup::Unknown,
        Some(paths) if paths.is_empty() => Lookup::NoneMissing,
        Some(paths) => Lookup::Missing { paths, to_scan: version.is_none().then_some(dataset) },
    }
}

/// Names the first missing path and a pod that waits for it.
fn describe(paths: &[String], mounts: &Mounts, is_scanned: bool) -> String {
    let path = paths.first().map_or("", String::as_str);
    let pods = mounts.iter().filter(|(mount, _)| mount.path == path).map(|(_, pod)| pod.as_str());
    let pod = pods.min().unwrap_or_default();
    let path = printable(path);
    let others = if paths.len() > 1 { format!(" ({} paths are missing)", paths.len()) } else { String::new() };
    let (lacking, advice) = if is_scanned {
        ("the dataset", ", or add it to the source, which is scanned for it at growing intervals")
    } else {
        ("this version", "")
    };
    format!("pod {pod} waits for the subPath \"{path}\", which {lacking} lacks{others}: correct it{advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sub_path_of_any_length_gives_a_message_of_one_short_line() {
        let path = format!("v1\n{}", "x".repeat(100_000));
        let mount = ClaimMount { claim: "models".into(), path: path.clone(), is_read_only: true };
        let message = describe(&[path], &vec![(mount, "server".to_owned())], true);
        assert!(message.starts_with("pod server waits for the subPath \"v1"), "{message:.400}");
        assert!(message.len() < 400 && !message.contains('\n'), "{message:.400}");
    }
}
