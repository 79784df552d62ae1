//! Renders an engine's pods, and the Services and ConfigMaps of a CacheRuntimeClass. Pure.

use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::parts::embedded::Quantity;
use fluvial_model::engines::definition::{Access, Sources};
use fluvial_model::engines::{self, ComponentReport, EngineWork, NodeReport, Role, Template, contract_env};
use serde_json::{Value, json};

use super::config::{Images, PodSettings};
use crate::dataset::{MANAGED_BY, MANAGER};

/// Labels: the dataset's uid on the hub, and the component's role.
pub(super) const DATASET_UID: &str = "fluvial.io/dataset-uid";
pub(super) const ROLE: &str = "fluvial.io/role";
/// The annotation that changes whenever a pod must be replaced.
pub(super) const REVISION: &str = "fluvial.io/revision";
const GRACE_SECONDS: u32 = 10;
/// The default resource requests, for a container that states neither a request nor a limit for the resource.
const REQUESTS: [(&str, &str); 2] = [("cpu", "25m"), ("memory", "128Mi")];
/// The most CPUs and memory that a runtime may request for a pod with a system priority class. The kubelet evicts other
/// pods to make room for such a pod.
const MAX_CRITICAL_CPUS: f64 = 2.0;
const MAX_CRITICAL_MEMORY: u64 = 4 << 30;
const SHELL: &str = "/bin/sh";
/// The fields of a profile's `fuse` section that are copied into the container.
const CONTAINER_FIELDS: [&str; 9] = [
    "command",
    "args",
    "env",
    "imagePullPolicy",
    "resources",
    "volumeMounts",
    "livenessProbe",
    "readinessProbe",
    "lifecycle",
];

/// What defines an engine's pods: the images of a built-in engine, or an administrator's profile or class.
pub(super) enum Source {
    Images(Images),
    /// A ThinRuntimeProfile or CacheRuntimeClass.
    Template(Value),
}

impl Source {
    /// The template that is sent to the nodes. The components' arguments and variables are removed: they go directly
    /// into the pod, and may hold secrets.
    pub(super) fn template(&self) -> Option<Template> {
        let (_, mut template) = Template::read(self.object())?;
        for command in template.components.values_mut() {
            command.env.clear();
            command.arguments.clear();
        }
        Some(template)
    }

    /// The profile or class as JSON, or null for a built-in engine.
    fn object(&self) -> &Value {
        match self {
            Self::Images(_) => &Value::Null,
            Self::Template(object) => object,
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn items_mut<'a>(object: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Inserts items at the start of a JSON list. A value that is not a list counts as empty.
fn prepend(list: &mut Value, first: impl IntoIterator<Item = Value>) {
    *list = first.into_iter().chain(items(list).cloned()).collect();
}

/// Adds a volume, and mounts it in every container.
fn add_volume(spec: &mut Value, name: &str, mut volume: Value, mut mount: Value) {
    volume["name"] = name.into();
    mount["name"] = name.into();
    prepend(&mut spec["volumes"], [volume]);
    for list in ["initContainers", "containers"] {
        items_mut(spec, list).for_each(|container| prepend(&mut container["volumeMounts"], [mount.clone()]));
    }
}

fn script_path(directory: &str, role: Role) -> String {
    format!("{directory}/{}.sh", role.as_str())
}

fn host_path(path: &str, kind: &str) -> Value {
    json!({ "hostPath": { "path": path, "type": kind } })
}

/// Renders the objects of one dataset's engine.
pub(super) struct Renderer<'a> {
    pub work: &'a EngineWork,
    pub source: &'a Source,
    pub service_domain: &'a str,
    pub settings: &'a PodSettings,
}

impl Renderer<'_> {
    /// The definition of the component with this role in the engine's CacheRuntimeClass. Null if the engine has no
    /// class.
    fn class_component(&self, role: Role) -> &Value {
        &self.source.object()["topology"][role.as_str()]
    }

    /// The name of the headless Service for a role, if the engine's class asks for one.
    fn service_name(&self, role: Role) -> Option<String> {
        let is_headless = self.class_component(role)["service"]["headless"].is_object();
        is_headless.then(|| format!("svc-{}", self.work.component_name(role.as_str())))
    }

    /// The metadata of one of the engine's objects: its name, and the labels that identify its dataset.
    fn metadata(&self, name: &str) -> Value {
        // A label value has at most 63 characters, and must not end with `-` or `.`.
        let dataset: String = self.work.runtime.chars().take(63).collect();
        json!({ "name": name, "labels": {
            MANAGED_BY: MANAGER, "app.kubernetes.io/name": "fluvial-engine", DATASET_UID: self.work.dataset.uid,
            "fluvial.io/dataset": dataset.trim_end_matches(['-', '.']),
            "fluvial.io/dataset-namespace": self.work.dataset.namespace,
        } })
    }

    /// The headless Services that the engine's class asks for, one for each such role.
    pub(super) fn services(&self) -> Vec<Value> {
        let service = |role: Role| {
            let selector = json!({ DATASET_UID: self.work.dataset.uid, ROLE: role });
            Some(json!({
                "apiVersion": "v1", "kind": "Service", "metadata": self.metadata(&self.service_name(role)?),
                "spec": { "clusterIP": "None", "publishNotReadyAddresses": true, "selector": selector },
            }))
        };
        Role::ALL.into_iter().filter_map(service).collect()
    }

    fn class_config_maps(&self) -> impl Iterator<Item = (&str, &Value)> {
        let maps = items(&self.source.object()["extraResources"]["configMaps"]);
        maps.filter_map(|map| Some((map["name"].as_str()?, &map["data"])))
    }

    /// This dataset's copies of the ConfigMaps that the engine's class defines.
    pub(super) fn config_maps(&self) -> Vec<Value> {
        let copy = |(name, data): (&str, &Value)| {
            let metadata = self.metadata(&self.work.component_name(name));
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data })
        };
        self.class_config_maps().map(copy).collect()
    }

    /// The name of a component's pod. The masters and workers of a class are numbered like the pods of a StatefulSet,
    /// because they address each other by such names.
    fn pod_name(&self, node: &str, role: Role) -> String {
        let rank = self.work.topology.iter().flat_map(|topology| &topology.workers).position(|worker| worker == node);
        let suffix = match rank {
            Some(rank) if role != Role::Client && self.class_component(role).is_object() => rank.to_string(),
            _ => short_hash(node, 10),
        };
        format!("{}-{suffix}", self.work.component_name(role.as_str()))
    }

    /// The initial pod spec for a role, built from what defines the engine: a built-in engine's image, a
    /// ThinRuntimeProfile's `fuse` section, or a CacheRuntimeClass's pod template.
    fn base_spec(&self, role: Role) -> Value {
        let profile = match self.source {
            Source::Images(Images { image, master_image }) => {
                let image = match master_image {
                    Some(master_image) if role == Role::Master => master_image,
                    _ => image,
                };
                return json!({ "containers": [{ "name": role, "image": image }] });
            }
            Source::Template(object) if object["kind"] == "ThinRuntimeProfile" => &object["spec"],
            Source::Template(_) => return self.class_component(role)["template"]["spec"].clone(),
        };
        let fuse = &profile["fuse"];
        let mut container: Value =
            CONTAINER_FIELDS.into_iter().filter_map(|field| Some((field, fuse.get(field)?.clone()))).collect();
        container["name"] = role.as_str().into();
        container["image"] = match (fuse["image"].as_str(), fuse["imageTag"].as_str()) {
            (Some(image), Some(tag)) if !tag.is_empty() => format!("{image}:{tag}").into(),
            (image, _) => image.into(),
        };
        let secrets: Value =
            items(&profile["imagePullSecrets"]).chain(items(&fuse["imagePullSecrets"])).cloned().collect();
        json!({ "containers": [container], "volumes": profile["volumes"], "imagePullSecrets": secrets })
    }

    /// Adds the variables and files that Fluid gives the containers of a profile or class.
    fn add_contract(&self, spec: &mut Value, template: &Template, role: Role, directory: &str) {
        // Escape `$`, so that the kubelet does not expand variable references in a runtime's options.
        let variable = |(name, value): (String, String)| json!({ "name": name, "value": value.replace('$', "$$") });
        let env: Vec<Value> = contract_env(self.work, template, role, directory).into_iter().map(variable).collect();
        for list in ["initContainers", "containers"] {
            items_mut(spec, list).for_each(|container| prepend(&mut container["env"], env.clone()));
        }
        for (name, path, kind, at) in [
            ("fluvial-config", "config", "Directory", "/etc/fluid/config"),
            ("fluvial-config-file", "config/config.json", "File", "/etc/fluid/config.json"),
            ("fluvial-secrets", "secrets", "Directory", "/etc/fluid/secrets"),
        ] {
            let mount = json!({ "mountPath": at, "readOnly": true });
            add_volume(spec, name, host_path(&format!("{directory}/{path}"), kind), mount);
        }
        let maps = items(&self.class_component(role)["dependencies"]["extraResources"]["configMaps"]);
        for (index, map) in maps.enumerate() {
            let volume = json!({ "configMap": { "name": map["name"] } });
            add_volume(spec, &format!("fluvial-extra-{index}"), volume, json!({ "mountPath": map["mountPath"] }));
        }
        // Point the volumes that name one of the class's ConfigMaps to this dataset's copy.
        for name in items_mut(spec, "volumes").filter_map(|volume| volume.pointer_mut("/configMap/name")) {
            if let Some((own, _)) = self.class_config_maps().find(|(own, _)| name == own) {
                *name = self.work.component_name(own).into();
            }
        }
    }

    /// Adds the launch script, security context, variables and resources to a component's main container. The
    /// container's first volume mount must be the engine's directory.
    fn complete_container(&self, container: &mut Value, role: Role, directory: &str) {
        if matches!(self.source, Source::Images(_)) || items(&container["command"]).next().is_some() {
            let script = script_path(directory, role);
            prepend(&mut container["command"], [SHELL.into(), script.into()]);
        }
        let has_files = engines::definition(&self.work.engine).is_some_and(|engine| engine.access != Access::Socket);
        // A FUSE client must be privileged, and its mount must propagate to the host.
        if role == Role::Client && has_files {
            container["securityContext"]["privileged"] = true.into();
            container["volumeMounts"][0]["mountPropagation"] = "Bidirectional".into();
        } else if container["securityContext"].is_null() {
            // Drop `NET_RAW`, because the pod uses the host's network, and raw sockets would see the node's traffic.
            container["securityContext"] =
                json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["NET_RAW", "MKNOD"] } });
        }
        if !self.settings.env.is_empty() {
            prepend(&mut container["env"], self.settings.env.clone());
        }
        for (bound, resource, quantity) in self.resources(role) {
            container["resources"][bound][resource] = quantity.into();
        }
    }

    /// The resource requests and limits that the runtime sets for a component, such as `("limits", "memory", "2Gi")`.
    fn resources(&self, role: Role) -> impl Iterator<Item = (&str, &str, &str)> {
        self.work.settings.0.iter().filter_map(move |(field, quantity)| {
            let [part, "resources", bound, resource] = field.split('.').collect::<Vec<_>>()[..] else { return None };
            let is_for_role = part == role.as_str() || (part, role) == ("fuse", Role::Client);
            is_for_role.then_some((bound, resource, quantity.as_str()))
        })
    }

    /// Whether the runtime's requests are small enough for a system priority class. If there is no request, the limit
    /// counts.
    fn fits_system_priority(&self, role: Role) -> bool {
        let requested_quantity = |resource: &str| {
            let setting = |bound: &str| self.resources(role).find(|&(kind, name, _)| (kind, name) == (bound, resource));
            setting("requests").or_else(|| setting("limits")).map(|(_, _, quantity)| quantity)
        };
        let cpus = |text: &str| match text.strip_suffix('m') {
            Some(thousandths) => thousandths.parse::<f64>().map(|number| number / 1000.0),
            None => text.parse(),
        };
        let bytes = |text: &str| Quantity::Text(text.to_owned()).bytes();
        requested_quantity("cpu").is_none_or(|text| cpus(text).is_ok_and(|cpus| cpus <= MAX_CRITICAL_CPUS))
            && requested_quantity("memory")
                .is_none_or(|text| bytes(text).is_some_and(|bytes| bytes <= MAX_CRITICAL_MEMORY))
    }

    /// Adds the default priority class, resource requests and shell.
    ///
    /// They are not part of the pod's revision hash, so a change of these defaults replaces no running pod, and an
    /// upgrade loses no open files or objects.
    fn add_defaults(&self, spec: &mut Value, role: Role, directory: &str) {
        let class = &self.settings.priority_class;
        let is_class_allowed = !class.starts_with("system-") || self.fits_system_priority(role);
        if spec["priorityClassName"].is_null() && !class.is_empty() && is_class_allowed {
            spec["priorityClassName"] = class.as_str().into();
        }
        let container = &mut spec["containers"][0];
        for (resource, quantity) in REQUESTS {
            if ["requests", "limits"].iter().all(|bound| container["resources"][bound].get(resource).is_none()) {
                container["resources"]["requests"][resource] = quantity.into();
            }
        }
        // Find the shell through `PATH`, because minimal images may not have it at `/bin/sh`.
        let runs_script =
            items(&container["command"]).nth(1).is_some_and(|argument| *argument == script_path(directory, role));
        if runs_script && items(&container["env"]).all(|variable| variable["name"] != "PATH") {
            container["command"][0] = "sh".into();
        }
    }

    /// Renders the pod for one component on one node. The error says why the engine's profile or class cannot run it.
    pub(super) fn pod(&self, node: &NodeReport, component: &ComponentReport) -> Result<Value, String> {
        let role = component.role;
        let directory = &node.directory;
        let engine = &self.work.engine;
        let mut spec = self.base_spec(role);
        let name = self.pod_name(&node.node, role);
        if spec["containers"][0]["image"].as_str().is_none_or(str::is_empty) {
            return Err(format!(
                "{engine} names no image for its {}, and a runtime's image is not used",
                role.as_str()
            ));
        }
        if let Some(template) = self.source.template() {
            let has_command = items(&spec["containers"][0]["command"]).next().is_some();
            if role == Role::Master && !has_command && !template.mount_sources.is_empty() {
                return Err(format!("the master of {engine} needs a `command`, because `mountUFS` runs beside it"));
            }
            self.add_contract(&mut spec, &template, role, directory);
        }
        // Add what every engine pod needs: the engine's directory, its node, pull secrets and a DNS name.
        let mount = json!({ "mountPath": directory, "mountPropagation": "HostToContainer" });
        add_volume(&mut spec, "fluvial-engine", host_path(directory, "Directory"), mount);
        self.complete_container(&mut spec["containers"][0], role, directory);
        for list in ["initContainers", "containers"] {
            items_mut(&mut spec, list)
                .for_each(|container| container["terminationMessagePolicy"] = "FallbackToLogsOnError".into());
        }
        self.bind_to_node(&mut spec, &node.node);
        if !self.settings.pull_secrets.is_empty() {
            let template_secrets =
                items(&spec["imagePullSecrets"]).filter(|secret| !self.settings.pull_secrets.contains(secret));
            spec["imagePullSecrets"] = template_secrets.chain(&self.settings.pull_secrets).cloned().collect();
        }
        if let Some(service) = self.service_name(role) {
            spec["hostname"] = name.as_str().into();
            spec["subdomain"] = service.into();
        }
        let mut metadata = self.metadata(&name);
        metadata["labels"][ROLE] = role.as_str().into();
        // Compute the revision before the folders' volumes are added. The component's own revision covers the folders,
        // and a node that has just restarted may not report them yet.
        let revision = json!([component.revision, name, spec, self.config_maps()]).to_string();
        metadata["annotations"] = json!({ REVISION: short_hash(&revision, 16) });
        self.add_defaults(&mut spec, role, directory);
        // Mount the node's folders. Sources are read-only and must exist; other folders are created if missing.
        let folders_are_sources =
            engines::definition(engine).is_some_and(|engine| matches!(engine.sources, Sources::Native(_)));
        let folders: std::collections::BTreeSet<_> =
            node.folders.iter().map(|folder| folder.trim_end_matches('/')).collect();
        for (index, folder) in folders.into_iter().enumerate() {
            let volume = host_path(folder, if folders_are_sources { "Directory" } else { "DirectoryOrCreate" });
            let mount = json!({ "mountPath": folder, "readOnly": folders_are_sources });
            add_volume(&mut spec, &format!("fluvial-folder-{index}"), volume, mount);
        }
        Ok(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }))
    }

    /// Binds a pod to its node and the node's network.
    fn bind_to_node(&self, spec: &mut Value, node: &str) {
        let fixed = json!({
            "nodeName": node, "nodeSelector": null, "affinity": null, "tolerations": [{ "operator": "Exists" }],
            "hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet", "restartPolicy": "Always",
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            // Only root can read the engine's directory.
            "securityContext": { "runAsUser": 0 },
        });
        json_patch::merge(spec, &fixed);
        if spec["terminationGracePeriodSeconds"].is_null() {
            spec["terminationGracePeriodSeconds"] = GRACE_SECONDS.into();
        }
        // The pod runs in the agent's namespace, but a Dataset may refer to Services of its own namespace by their
        // short names. So add that namespace to the DNS search path.
        let search = format!("{}.{}", self.work.dataset.namespace, self.service_domain);
        prepend(&mut spec["dnsConfig"]["searches"], [search.into()]);
    }
}
