//! Engines that are defined in YAML: a ThinRuntimeProfile (any mount program) or a CacheRuntimeClass (any cache).
//!
//! Their programs get the same configuration file and variables as under Fluid, so Fluid's add-ons work with them.

// A CacheRuntimeClass, such as `tests/tests/reading/engines/class.yaml`, has a client, and optionally a master and
// workers. Once the master is ready, its `executionEntries.mountUFS` is repeated until it succeeds, and until any
// `{"mounted": [PATH, …]}` that it prints has every mount. Its `reportSummary` prints JSON with `cached`, and
// optionally `cacheCapacity` and `version`.
//
// Profiles and classes get Fluid's variables, and these:
//
// - `MOUNT_POINT` (profile), `FLUID_RUNTIME_MOUNT_PATH` (class): the mount point
// - `FLUID_RUNTIME_CONFIG_PATH`: Fluid's JSON configuration: all mounts, with secret options as paths of files
// - `MOUNT_OPTIONS` (profile): `fuse.options` of profile and runtime, as `ro,a=1,b`
// - `MOUNT_SOURCE`, `MOUNT_OPTION_NAME`: if there is one mount: its `mountPoint`, and each of its options and secrets
// - `MOUNT_READ_ONLY`: `true` or `false`
// - `ENGINE_ADDRESS`, `ENGINE_MASTER_ADDRESS`: a free `HOST:PORT` for this component, and the master's; `PORT` + 3 is
//   free too
// - `ENGINE_OPTIONS` (class): the component's `options` and `properties`, one `NAME=VALUE` on each line
// - `ENGINE_WORKER_ADDRESSES` (class `efc`): each worker's `HOST:PORT`, separated by commas
// - `ENGINE_CACHE_DIR`, `ENGINE_CACHE_BYTES`: a directory that is emptied when the cache is freed, and its quota

use std::collections::BTreeMap;

use fluvial_base::helpers::quoting::shell_quoted;
use fluvial_kinds::kinds::data::dataset::Dataset;
use serde_json::{Value, json};

use super::definition::{Access, Definition, Sources, Usage};
use super::plan::{Component, Node, Plan, Probe, address};
use super::script::{Script, command, wait_for_master};
use super::settings::{Settings, bytes};
use super::topology::{Command, Role, Template};
use super::work::{EngineMount, EngineWork};

pub(super) const THIN: Definition = Definition {
    name: "thin",
    kind: "ThinRuntime",
    template_field: Some("profileName"),
    program: "",
    access: Access::Cached,
    sources: Sources::Own(check),
    distributed: false,
    honours: |field| Settings::matches(&["profileName", "fuse.options.*"], field),
    render,
    usage,
};

pub(super) const CACHE: Definition = Definition {
    name: "cache",
    kind: "CacheRuntime",
    template_field: Some("runtimeClassName"),
    access: Access::Direct,
    distributed: true,
    honours: |field| Settings::matches(CACHE_FIELDS, field),
    ..THIN
};

const CACHE_FIELDS: &[&str] = &[
    "runtimeClassName",
    "replicas",
    "worker.replicas",
    "options.*",
    "properties.*",
    "master.properties.*",
    "worker.properties.*",
    "fuse.properties.*",
    "master.options.*",
    "worker.options.*",
    "client.options.*",
    "master.disabled",
    "worker.disabled",
    "*.quota",
    "*.quotas[]",
];
const CONFIG: &str = "config/config.json";

impl Template {
    /// Reads a ThinRuntimeProfile or CacheRuntimeClass. Returns it with its engine name, or `None` for other objects.
    pub fn read(object: &Value) -> Option<(String, Self)> {
        let mut template = Self::default();
        let engine = match object["kind"].as_str()? {
            "ThinRuntimeProfile" => {
                let fuse = &object["spec"]["fuse"];
                template.components.insert(Role::Client, read_command(fuse, &fuse["options"]));
                THIN.name
            }
            "CacheRuntimeClass" => {
                for role in Role::ALL {
                    let part = &object["topology"][role.as_str()];
                    let Some(container) = part.pointer("/template/spec/containers/0") else { continue };
                    template.components.insert(role, read_command(container, &part["options"]));
                }
                let entries = &object["topology"]["master"]["executionEntries"];
                template.mount_sources = strings(&entries["mountUFS"]["command"]);
                template.report_summary = strings(&entries["reportSummary"]["command"]);
                if !template.mount_sources.is_empty() {
                    let master = &object["topology"]["master"]["template"]["spec"]["containers"][0];
                    template.master_port = probed_port(master);
                    template.master_check = strings(&master["readinessProbe"]["exec"]["command"]);
                }
                CACHE.name
            }
            _ => return None,
        };
        Some((format!("{engine}/{}", object["metadata"]["name"].as_str()?), template))
    }
}

fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The port of a container's readiness probe, which may give it by name.
fn probed_port(container: &Value) -> Option<u16> {
    let port = ["tcpSocket", "httpGet"].iter().find_map(|kind| container["readinessProbe"][kind].get("port"))?;
    let named = container["ports"].as_array().into_iter().flatten().find(|known| known["name"] == *port);
    named.map_or(port, |named| &named["containerPort"]).as_u64()?.try_into().ok()
}

/// Whether a ThinRuntime's mount program would show the dataset's only source at the root, while the native cache shows
/// it in a directory with the source's name.
pub fn mounts_at_root(dataset: &Dataset) -> bool {
    matches!(&dataset.spec.mounts[..], [only] if only.path.is_empty() && !only.tree_path().is_empty())
        && THIN.check_dataset(dataset).is_ok()
}

/// Reads a container's command and its literal environment variables. Without `command`, `args` is ignored too.
fn read_command(container: &Value, options: &Value) -> Command {
    let mut arguments = strings(&container["command"]);
    if !arguments.is_empty() {
        arguments.extend(strings(&container["args"]));
    }
    let variable = |item: &Value| Some((item["name"].as_str()?.to_owned(), item["value"].as_str()?.to_owned()));
    let env = container["env"].as_array().into_iter().flatten().filter_map(variable).collect();
    Command { arguments, env, options: Settings::flatten(options).0 }
}

/// Rejects folders and PersistentVolumeClaims as sources, because they need no mount program.
fn check(mounts: &[EngineMount]) -> Result<(), String> {
    if mounts.iter().any(|mount| ["file", "local", "pvc"].contains(&mount.scheme())) {
        return Err("folders and claims need no mount program".to_owned());
    }
    Ok(())
}

fn is_thin(work: &EngineWork) -> bool {
    work.engine.starts_with(THIN.name)
}

/// A component's options: the template's, overridden by the runtime's.
fn options(work: &EngineWork, template: &Template, role: Role) -> BTreeMap<String, String> {
    let mut options = template.components.get(&role).map(|command| command.options.clone()).unwrap_or_default();
    let own_properties = format!("{}.properties", if role == Role::Client { "fuse" } else { role.as_str() });
    for map in ["properties", &own_properties, "options", "fuse.options", &format!("{}.options", role.as_str())] {
        options.extend(work.settings.below(map).map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    options
}

/// The variables that Fluid's contract gives a component whose engine is in `directory`. None is secret.
pub fn contract_env(work: &EngineWork, template: &Template, role: Role, directory: &str) -> Vec<(String, String)> {
    let namespace = work.dataset.namespace.clone();
    let name = work.runtime.clone();
    let target = format!("{directory}/mount");
    let variables = if is_thin(work) {
        let options = options(work, template, role).into_iter();
        let options = options.map(|(name, value)| if value.is_empty() { name } else { format!("{name}={value}") });
        let options: Vec<_> = (!work.writable).then(|| "ro".to_owned()).into_iter().chain(options).collect();
        [
            ("FLUID_RUNTIME_TYPE", THIN.name.to_owned()),
            ("FLUID_RUNTIME_NS", namespace),
            ("FLUID_RUNTIME_NAME", name),
            ("MOUNT_POINT", target),
            ("MOUNT_OPTIONS", options.join(",")),
        ]
    } else {
        [
            ("FLUID_RUNTIME_COMPONENT_TYPE", role.as_str().to_owned()),
            ("FLUID_RUNTIME_COMPONENT_SVC_NAME", format!("svc-{}", work.component_name(role.as_str()))),
            ("FLUID_DATASET_NAMESPACE", namespace),
            ("FLUID_DATASET_NAME", name),
            ("FLUID_RUNTIME_MOUNT_PATH", target),
        ]
    };
    let config = ("FLUID_RUNTIME_CONFIG_PATH", format!("{directory}/{CONFIG}"));
    variables.into_iter().chain([config]).map(|(name, value)| (name.to_owned(), value)).collect()
}

/// A component's cache size: from the runtime's `tieredstore` if it has one, and otherwise from the component's own
/// section.
fn quota_bytes(work: &EngineWork, role: Role) -> u64 {
    let has_shared_tiers = work.settings.below("tieredstore").next().is_some();
    work.settings.quota_bytes(if has_shared_tiers { "tieredstore" } else { role.as_str() })
}

fn is_enabled(work: &EngineWork, role: Role) -> bool {
    work.settings.get(&format!("{}.disabled", role.as_str())) != Some("true")
}

/// The files that a template's components read, by their path in the engine's directory: Fluid's JSON configuration,
/// and one file for each secret option.
fn files(work: &EngineWork, node: &Node<'_>, template: &Template) -> Result<BTreeMap<String, String>, String> {
    let mut files = BTreeMap::new();
    // Describe each mount. The configuration names the file of a secret option, and not its value.
    let mut mounts = Vec::new();
    for mount in &work.mounts {
        let values = node.options(mount)?;
        let mut secrets = BTreeMap::new();
        for (option, reference) in &mount.endpoint.secrets {
            let file = format!("secrets/{}/{}", reference.name, reference.key);
            secrets.insert(option.clone(), format!("{}/{file}", node.directory));
            files.insert(file, values[option].clone());
        }
        let mut entry = json!({
            "mountPoint": mount.mount_point, "name": mount.name, "path": format!("/{}", mount.endpoint.path),
            "options": mount.endpoint.options, "readOnly": mount.read_only,
        });
        for (option, file) in secrets {
            entry[if is_thin(work) { "options" } else { "encryptOptions" }][option] = file.into();
        }
        mounts.push(entry);
    }

    // Add the options of each component. A CacheRuntime also gets its replicas and cache tier.
    let mode = if work.writable { "ReadWriteMany" } else { "ReadOnlyMany" };
    let mut config = json!({ "mounts": mounts, "targetPath": node.mount_point(), "accessModes": [mode] });
    for &role in template.components.keys() {
        let name = work.component_name(role.as_str());
        let options = options(work, template, role);
        if is_thin(work) {
            config["runtimeOptions"] = json!(options);
            continue;
        }
        let quota = format!("{}Mi", quota_bytes(work, role) >> 20);
        config[role.as_str()] = json!({
            "enabled": is_enabled(work, role), "name": name, "service": { "name": format!("svc-{name}") },
            "options": options, "replicas": if role == Role::Worker { work.replicas() } else { 1 },
            "tieredStoreLevels": [{ "mediumType": "SSD", "mountPaths": [node.cache(work)], "quotas": [quota] }],
        });
    }
    files.insert(CONFIG.to_owned(), config.to_string());
    Ok(files)
}

/// Replaces `$(NAME)` as Kubernetes does in a container's command and environment.
fn expand(text: &str, env: &[(String, String)]) -> String {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        let reference = after.strip_prefix('(').and_then(|inside| inside.split_once(')'));
        let substitution = reference
            .and_then(|(name, after)| Some((env.iter().rfind(|(variable, _)| variable == name)?.1.as_str(), after)));
        // `$$` is an escaped `$`, and an unknown reference stays as it is.
        let (value, after) = substitution.unwrap_or(("$", after.strip_prefix('$').unwrap_or(after)));
        expanded.extend([before, value]);
        rest = after;
    }
    expanded + rest
}

/// Shell code that repeats the command `mountUFS` in the background until it succeeds, once the master is ready.
///
/// If the command prints Fluid's list `mounted`, success also requires every path in that list, because Fluid's own
/// sample exits with zero after a failed mount.
fn mount_sources(work: &EngineWork, node: &Node<'_>, template: &Template) -> String {
    let mount_command = command(&template.mount_sources);
    let marker_file = shell_quoted(&format!("{}/mounted", node.cache(work)));
    let paths = command(work.mounts.iter().map(|mount| json!(format!("/{}", mount.endpoint.path)).to_string()));
    let wait_command = match (template.master_port, &template.master_check[..]) {
        (Some(_), _) => wait_for_master(node),
        (None, []) => "sleep 1;".to_owned(),
        (None, check) => format!("until {} >/dev/null 2>&1; do sleep 1; done;", command(check)),
    };
    format!(
        r#"mount_sources() {{
  answer=$({mount_command}) || {{ echo "$answer"; return 1; }}
  case $answer in *'"mounted"'*) ;; *) return 0 ;; esac
  for path in {paths}; do
    case ${{answer##*'"mounted"'}} in *"$path"*) ;; *) echo "mountUFS has not mounted $path"; return 1 ;; esac
  done
}}
rm -f {marker_file}
( {wait_command} until mount_sources; do sleep 2; done; : >{marker_file} ) &"#
    )
}

/// Builds one component of a template: a script that exports the variables and then runs the template's command. The
/// master also mounts the sources and reports its usage in the background.
fn component(work: &EngineWork, node: &Node<'_>, template: &Template, role: Role) -> Result<Component, String> {
    // Start with Fluid's variables and the template's, which the template's command may refer to.
    let mut env = contract_env(work, template, role, node.directory);
    for (name, value) in &template.components[&role].env {
        env.push((name.clone(), expand(value, &env)));
    }
    let arguments = template.components[&role].arguments.iter().map(|word| expand(word, &env)).collect();

    // Add Fluvial's own variables. A role's discriminant is the offset of its port from the node's first port.
    let mut script = Script::new().env(env).env([
        ("ENGINE_ADDRESS", node.address(role as u16)),
        ("ENGINE_MASTER_ADDRESS", node.master_address(Role::Master as u16)),
        ("ENGINE_CACHE_DIR", node.cache(work)),
        ("ENGINE_CACHE_BYTES", quota_bytes(work, role).to_string()),
        ("MOUNT_READ_ONLY", (!work.writable).to_string()),
    ]);
    let option_lines: Vec<_> =
        options(work, template, role).iter().map(|(name, value)| format!("{name}={value}")).collect();
    if !is_thin(work) && !option_lines.is_empty() {
        script = script.env([("ENGINE_OPTIONS", option_lines.join("\n"))]);
    }
    let worker_addresses: Vec<_> = node.topology.worker_addresses.values().map(String::as_str).collect();
    if role != Role::Worker && !worker_addresses.is_empty() {
        script = script.env([("ENGINE_WORKER_ADDRESSES", worker_addresses.join(","))]);
    }
    // A single mount is also passed in variables, so that the command need not parse the JSON configuration.
    if let [mount] = &work.mounts[..] {
        let options = node.options(mount)?.into_iter();
        let options = options.map(|(name, value)| (format!("MOUNT_OPTION_{}", name.to_ascii_uppercase()), value));
        script = script.env([("MOUNT_SOURCE", &mount.mount_point)]).env(options);
    }
    if role == Role::Master && !template.mount_sources.is_empty() {
        script = script.line(&mount_sources(work, node, template));
    }
    if role == Role::Master && !template.report_summary.is_empty() {
        let report = command(&template.report_summary);
        let file = shell_quoted(&format!("{}/summary", node.cache(work)));
        script = script.line(&format!("while sleep 3; do {report} >{file}.new && mv {file}.new {file} || :; done &"));
    }
    let readiness = (role == Role::Client).then_some(Probe::Mounted(work.mounts.len()));
    Ok(Component { arguments, ..script.exec(role, "\"$@\"", readiness) })
}

/// The enabled components of a profile or class that run on one node, with their files and probes.
fn render(work: &EngineWork, node: &Node<'_>) -> Result<Plan, String> {
    check(&work.mounts)?;
    let template = node.template.filter(|template| template.components.contains_key(&Role::Client));
    let template = template.ok_or_else(|| format!("engine {} defines no client", work.engine))?;
    let runs_here = |role: &Role| node.runs(*role) && is_enabled(work, *role);
    let roles = template.components.keys().copied().filter(runs_here);
    // A probe for the file that a background command of the master writes, if that command exists and runs here.
    let output_probe = |background_command: &[String], file: &str| {
        (runs_here(&Role::Master) && !background_command.is_empty())
            .then(|| Probe::File(format!("{}/{file}", node.cache(work))))
    };
    Ok(Plan {
        components: roles.map(|role| component(work, node, template, role)).collect::<Result<_, _>>()?,
        files: files(work, node, template)?,
        master: match template.master_port {
            Some(port) if runs_here(&Role::Master) => Some(Probe::Connect(address(node.host, port))),
            _ => None,
        },
        startup: output_probe(&template.mount_sources, "mounted")
            .into_iter()
            .map(|probe| (probe, String::new()))
            .collect(),
        usage: output_probe(&template.report_summary, "summary").into_iter().collect(),
        ..Plan::default()
    })
}

/// Reads the cache's usage from the JSON that the class's command `reportSummary` has printed.
fn usage(answers: &[String]) -> Option<Usage> {
    let summary = Settings::flatten(&serde_json::from_str(answers.first()?).ok()?);
    Some(Usage {
        version: summary.get("version").unwrap_or_default().to_owned(),
        cached_bytes: bytes(summary.get("cached")?)?,
        capacity_bytes: summary.get("cacheCapacity").and_then(bytes).unwrap_or(0),
        objects: None,
    })
}
