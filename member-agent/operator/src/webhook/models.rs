//! ⑤ Gives a pod the models that its annotation names, as a cache of Hugging Face's libraries.
//!
//! Each model is an ordinary claim of the pod's namespace, which is mounted at its snapshot's path. Its revisions come
//! from an annotation of the pod, through the downward API. The rest of the webhook treats those claims like any other,
//! and so does Kueue's admission check.
//!
//! Invariant: a pod that lacks one of its models is refused. Volumes cannot be added later, so it would fail for good,
//! whereas its controller tries a refused pod again.

// How a pod's models are found:
// - A model without `@` needs no Placement if it is a Dataset of the cluster. Each pod then keeps the version that is
//   current when it starts.
// - A pod finds only the Datasets of its namespace, and those that are shared with it.
// - A pod is refused until its models are `Bound`, and its controller tries again. `kubectl get events` says why.
//
// A program may ask for the revision `main`, the tag after the `@`, or the commit at which Fluvial scanned an `hf://`
// source.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::DatasetPhase;
use fluvial_kinds::kinds::data::dataset::models::{Request, Snapshot};
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use kube::runtime::reflector::ObjectRef;
use serde_json::{Value, json};

use super::affinity::extend;
use crate::agent::{DatasetState, NamespacedName};
use crate::context::Context;
use crate::dataset::PIN_VERSION;

/// The pod's annotation with its models, such as `org/name@v3,org/other`.
pub(super) const ANNOTATION: &str = "fluvial.io/models";
/// Where containers see the cache.
const CACHE: &str = "/var/cache/fluvial/models";
/// The prefix of the volumes with the models' revisions, by which a pod that has its models already is recognized.
const REFS_VOLUME: &str = "fluvial-refs-";

/// A claim through which pods can get a version of a model.
#[derive(Debug, Clone)]
struct Offer {
    claim: String,
    model: String,
    /// The numbers, tags and roots by which the version is placed. Empty if the claim has the current version.
    references: Vec<String>,
    root: String,
    commit: Option<String>,
    /// Whether a pod keeps this version when the dataset gets a new one.
    is_pinned: bool,
}

/// Returns the pod, or pod template, with the models that it names, or the reason to refuse it.
pub(crate) fn add(context: &Context, namespace: &str, pod: &Value) -> Result<Value, String> {
    let offers = || {
        let states = context.dataset_states();
        let datasets = context.datasets.state();
        let own = datasets.iter().filter(|dataset| dataset.metadata.namespace.as_deref() == Some(namespace));
        own.filter_map(|dataset| offer(context, &states, namespace, dataset)).collect()
    };
    with_models(pod, offers).map_err(|why| format!("annotation {ANNOTATION}: {why}"))
}

/// The model that pods get through a Dataset's claim, if they can mount it now.
fn offer(
    context: &Context,
    states: &BTreeMap<NamespacedName, DatasetState>,
    namespace: &str,
    dataset: &DynamicObject,
) -> Option<Offer> {
    let claim = dataset.name_any();
    let referenced = context.source_of(namespace, &claim);
    let mount_point = dataset.data["spec"]["mounts"][0]["mountPoint"].as_str().filter(|_| referenced.is_some());
    let version = mount_point.and_then(|point| split_reference(point.trim_end_matches('/')).1);
    let (owner, name) = referenced.unwrap_or_else(|| (namespace.to_owned(), claim.clone()));
    let hub_name = context.hub_name_of(&owner, &name)?;
    let cache = states.get(&(owner, hub_name))?.cache.as_ref()?;
    let model = cache.model.as_deref()?;
    let (root, references) = match version {
        Some(version) => cache.version(version).map(|pinned| (&pinned.root, pinned.references.clone()))?,
        None if cache.only_pinned => return None,
        None => (&cache.root, Vec::new()),
    };
    // A Dataset whose last scan has failed still has a usable claim.
    let is_usable = dataset.data["status"]["phase"] != DatasetPhase::NotBound.as_str()
        && context.has_claim(namespace, &claim)
        && context.claims.get(&ObjectRef::new(&claim).within(namespace)).is_some();
    let is_pinned = version.is_some() || context.pins_pods(namespace, &claim);
    let commit = model.commits.get(root).cloned();
    is_usable.then(|| Offer { claim, model: model.name.clone(), references, root: root.clone(), commit, is_pinned })
}

/// Chooses the claim for a request. Among pinned claims with the same files, the first by name is taken. That is usually
/// `NAME.NUMBER`, which leaves `NAME.TAG` free to follow its tag.
fn choose<'a>(request: &Request<'_>, offers: &'a [Offer]) -> Result<&'a Offer, String> {
    let name = request.name;
    let mut matching: Vec<&Offer> = offers.iter().filter(|offer| offer.model == name).collect();
    matching.retain(|offer| match request.reference {
        Some(wanted) => offer.references.iter().any(|reference| reference == wanted),
        None => offer.references.is_empty(),
    });
    matching.sort_by(|one, other| (!one.is_pinned, &one.claim).cmp(&(!other.is_pinned, &other.claim)));
    let Some(&first) = matching.first() else {
        return Err(match request.reference {
            _ if offers.iter().all(|offer| offer.model != name) => {
                format!("no Bound Dataset of this namespace holds the model {name}: {}", request.naming_advice())
            }
            Some(version) => format!("{name}@{version} is not in this cluster: create a Placement for it on the hub"),
            None => format!("this cluster has only placed versions of {name}: name one after an @"),
        });
    };
    match matching.iter().find(|other| other.root != first.root) {
        Some(other) => Err(request.ambiguity(&first.claim, &other.claim)),
        None if first.is_pinned => Ok(first),
        None => Err(format!(
            "{name} could change under the pod: name a version after an @, or annotate the Dataset {} with \
             {PIN_VERSION}=true",
            first.claim
        )),
    }
}

fn volumes(pod: &Value) -> impl Iterator<Item = &Value> {
    pod["spec"]["volumes"].as_array().into_iter().flatten()
}

/// Adds a pod's models to all of its containers. `offers` is called only if there is something to add.
fn with_models(pod: &Value, offers: impl FnOnce() -> Vec<Offer>) -> Result<Value, String> {
    let requests = Request::parse_list(pod["metadata"]["annotations"][ANNOTATION].as_str().unwrap_or_default())?;
    let has_models =
        volumes(pod).filter_map(|volume| volume["name"].as_str()).any(|name| name.starts_with(REFS_VOLUME));
    let mut pod = pod.clone();
    if requests.is_empty() || has_models {
        return Ok(pod);
    }
    let offers = offers();
    let mut mounts = Vec::new();
    for (index, request) in requests.iter().enumerate() {
        let Offer { claim, root, commit, .. } = choose(request, &offers)?;
        mounts.extend(add_volumes(&mut pod, index, claim, &request.snapshot(root, commit.as_deref())));
    }
    for list in ["initContainers", "containers"] {
        for container in pod["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            extend(&mut container["volumeMounts"], mounts.clone());
            set_variables(container);
        }
    }
    Ok(pod)
}

/// Adds the volumes with a model's files and its revisions, and returns the mounts that containers need for them.
fn add_volumes(pod: &mut Value, index: usize, claim: &str, snapshot: &Snapshot) -> [Value; 2] {
    // The kubelet may never start a pod that has two volumes of one claim, so use the pod's own if it has one.
    let own_volume = volumes(pod).find(|volume| volume["persistentVolumeClaim"]["claimName"] == claim);
    let files_volume = own_volume.map(|volume| volume["name"].clone()).unwrap_or_else(|| {
        let name = json!(format!("fluvial-model-{index}"));
        let source = json!({ "claimName": claim, "readOnly": true });
        extend(&mut pod["spec"]["volumes"], [json!({ "name": name, "persistentVolumeClaim": source })]);
        name
    });

    let annotation = format!("fluvial.io/model-commit-{index}");
    let field = json!({ "fieldPath": format!("metadata.annotations['{annotation}']") });
    let files: Vec<Value> = snapshot.revisions.iter().map(|name| json!({ "path": name, "fieldRef": field })).collect();
    let refs_volume = json!(format!("{REFS_VOLUME}{index}"));
    extend(&mut pod["spec"]["volumes"], [json!({ "name": refs_volume, "downwardAPI": { "items": files } })]);
    pod["metadata"]["annotations"][annotation] = snapshot.commit.as_str().into();

    [(files_volume, snapshot.files_path()), (refs_volume, snapshot.refs_path())]
        .map(|(name, path)| json!({ "name": name, "mountPath": format!("{CACHE}/{path}"), "readOnly": true }))
}

/// Points a container's libraries at the cache, and keeps them offline unless the container says otherwise. Online,
/// they would ask the Hub for its newest commit, and download that.
fn set_variables(container: &mut Value) {
    let own = container["env"].as_array().into_iter().flatten();
    let own: Vec<Value> = own.filter(|variable| variable["name"] != "HF_HUB_CACHE").cloned().collect();
    let mut variables = vec![json!({ "name": "HF_HUB_CACHE", "value": CACHE })];
    if own.iter().all(|variable| variable["name"] != "HF_HUB_OFFLINE") {
        variables.push(json!({ "name": "HF_HUB_OFFLINE", "value": "1" }));
    }
    variables.extend(own);
    container["env"] = variables.into();
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::agent::Sidecar;
    use crate::webhook::sidecar;

    fn offers() -> Vec<Offer> {
        let offer = |claim: &str, model: &str, references: &[&str], digit: &str| Offer {
            claim: claim.into(),
            model: model.into(),
            references: references.iter().map(|reference| (*reference).to_owned()).collect(),
            root: digit.repeat(64),
            commit: None,
            is_pinned: true,
        };
        vec![
            offer("a", "org/a", &[], "4"),
            offer("a.v3", "org/a", &["3", "v3"], "3"),
            offer("a.3", "org/a", &["3", "v3"], "3"),
            Offer { commit: Some("c".repeat(40)), ..offer("b", "org/b", &[], "1") },
            offer("placed.1", "org/placed", &["1"], "1"),
            Offer { is_pinned: false, ..offer("moving", "org/moving", &[], "1") },
            offer("one", "org/twice", &[], "1"),
            offer("two", "org/twice", &[], "2"),
        ]
    }

    fn pod(models: &str) -> Value {
        json!({ "metadata": { "annotations": { ANNOTATION: models } }, "spec": { "containers": [{ "name": "main" }] } })
    }

    #[test]
    fn a_pod_gets_the_claims_revisions_and_variables_of_its_models_once() {
        let patched = with_models(&pod("org/a@v3, org/b"), offers).unwrap();
        let spec = &patched["spec"];
        let claims = volumes(&patched).filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        assert_eq!(claims.collect::<Vec<_>>(), ["a.3", "b"]);
        let mount = |name: &str, path: &str| {
            let path = format!("{CACHE}/models--org--{path}");
            json!({ "name": name, "mountPath": path, "readOnly": true })
        };
        let mounts = [
            mount("fluvial-model-0", &format!("a/snapshots/{}", "3".repeat(40))),
            mount("fluvial-refs-0", "a/refs"),
            mount("fluvial-model-1", &format!("b/snapshots/{}", "c".repeat(40))),
            mount("fluvial-refs-1", "b/refs"),
        ];
        let env = json!([{ "name": "HF_HUB_CACHE", "value": CACHE }, { "name": "HF_HUB_OFFLINE", "value": "1" }]);
        assert_eq!(spec["containers"], json!([{ "name": "main", "volumeMounts": mounts, "env": env }]));
        assert_eq!(spec.get("initContainers"), None);
        let field = json!({ "fieldPath": "metadata.annotations['fluvial.io/model-commit-0']" });
        let files = ["main", "v3"].map(|name| json!({ "path": name, "fieldRef": field }));
        assert_eq!(spec["volumes"][1], json!({ "name": "fluvial-refs-0", "downwardAPI": { "items": files } }));
        assert_eq!(patched["metadata"]["annotations"]["fluvial.io/model-commit-0"], "3".repeat(40));
        assert_eq!(with_models(&patched, Vec::new).unwrap(), patched);
    }

    #[test]
    fn a_sidecar_serves_a_model_like_any_claim() {
        let mut patched = with_models(&pod("org/b"), offers).unwrap();
        let mounted = sidecar::mounted(&patched, &BTreeSet::from(["b"]));
        assert_eq!(mounted, [("fluvial-model-0".to_owned(), "b".to_owned())]);
        sidecar::add(&mut patched, "why", &mounted, &Sidecar::default());
        assert_eq!(with_models(&patched, offers).unwrap(), patched);
    }

    #[test]
    fn a_pod_keeps_its_own_volume_of_the_claim_and_its_choice_to_go_online() {
        let mut pod = pod("org/b");
        let online = json!({ "name": "HF_HUB_OFFLINE", "value": "0" });
        pod["spec"]["volumes"] = json!([{ "name": "own", "persistentVolumeClaim": { "claimName": "b" } }]);
        pod["spec"]["initContainers"] = json!([{ "env": [{ "name": "HF_HUB_CACHE", "value": "/other" }, online] }]);
        let patched = with_models(&pod, offers).unwrap();
        let first = &patched["spec"]["initContainers"][0];
        assert_eq!(volumes(&patched).count(), 2);
        assert_eq!(first["volumeMounts"][0]["name"], "own");
        assert_eq!(first["env"], json!([{ "name": "HF_HUB_CACHE", "value": CACHE }, online]));
    }

    #[test]
    fn only_a_pod_that_lacks_a_named_model_is_refused() {
        for pod in [json!({ "spec": {} }), pod(" ")] {
            assert_eq!(with_models(&pod, Vec::new).unwrap(), pod);
        }
        for (models, expected) in [
            ("org/a,org/none", "no Bound Dataset of this namespace holds the model org/none"),
            ("org/a@v4", "org/a@v4 is not in this cluster"),
            ("org/placed", "only placed versions"),
            ("org/moving", "could change under the pod"),
            ("org/twice", "\"one\" and \"two\" both hold"),
            ("org/a/b", "must be a model's name"),
        ] {
            let refusal = with_models(&pod(models), offers).unwrap_err();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}
