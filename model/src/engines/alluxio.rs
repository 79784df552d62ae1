//! Alluxio 2.9: a master, workers that each cache a part of the dataset, and a FUSE client on each node.
//!
//! Writes go through to the sources, so the journal is as disposable as the cache, and no job service is needed.

// `properties` may set sizes, thread counts, timeouts and metadata caching. `jvmOptions` may set memory sizes and the
// garbage collector; any other prevents the start.

use std::collections::BTreeMap;

use fluvial_base::helpers::quoting::shell_quoted;

use super::definition::{Access, Definition, Sources, Usage};
use super::plan::{Component, Node, Plan, Probe};
use super::script::{Script, command, wait_for_master};
use super::settings::Settings;
use super::topology::Role;
use super::work::{EngineMount, EngineWork};

pub(super) const ENGINE: Definition = Definition {
    name: "alluxio",
    kind: "AlluxioRuntime",
    template_field: None,
    program: "/opt/alluxio",
    access: Access::Direct,
    sources: Sources::Native(check),
    distributed: true,
    honours,
    render,
    usage,
};

// Offsets from a node's first port. The first port itself is the master's RPC port.
const MASTER_WEB: u16 = 1;
const WORKER_RPC: u16 = 2;
const WORKER_WEB: u16 = 3;

const FIELDS: &[&str] = &[
    "replicas",
    "worker.replicas",
    "tieredstore.levels[].quota*",
    "tieredstore.levels[].high",
    "tieredstore.levels[].low",
];
/// The properties that a runtime may set. None names a path, an address or a class.
const PROPERTIES: &[&str] = &[
    "alluxio.user.block.size.bytes.default",
    "alluxio.user.file.metadata.*",
    "alluxio.user.file.passive.cache.enabled",
    "alluxio.user.file.readtype.default",
    "alluxio.user.metadata.cache.*",
    "alluxio.user.streaming.*",
    "alluxio.*.bytes",
    "alluxio.*.buffer.size",
    "alluxio.*.threads",
    "alluxio.*.threads.max",
    "alluxio.*.timeout",
];
/// The JVM options that a runtime may set. Others can run programs or write files.
const JVM_OPTIONS: &[&str] = &[
    "-Xm*",
    "-Xss*",
    "-XX:MaxDirectMemorySize=*",
    "-XX:ActiveProcessorCount=*",
    "-XX:TieredStopAtLevel=*",
    "-XX:+Use*GC",
    "-XX:+UnlockExperimentalVMOptions",
];
const DEFAULTS: [(&str, &str); 17] = [
    // The embedded journal would listen on every address.
    ("alluxio.master.journal.type", "UFS"),
    ("alluxio.master.journal.tailer.shutdown.quiet.wait.time", "100ms"),
    ("alluxio.master.journal.tailer.sleep.time", "100ms"),
    ("alluxio.master.worker.connect.wait.time", "500ms"),
    ("alluxio.user.rpc.retry.max.sleep", "500ms"),
    ("alluxio.master.worker.timeout", "30s"),
    ("alluxio.master.lost.worker.detection.interval", "2s"),
    ("alluxio.master.update.check.enabled", "false"),
    ("alluxio.fuse.update.check.enabled", "false"),
    // Alluxio's permission checks are off, because Fluvial's mount checks permissions itself.
    ("alluxio.security.authorization.permission.enabled", "false"),
    ("alluxio.user.file.writetype.default", "CACHE_THROUGH"),
    ("alluxio.user.file.metadata.sync.interval", "5s"),
    ("alluxio.user.file.passive.cache.enabled", "false"),
    ("alluxio.user.short.circuit.enabled", "false"),
    ("alluxio.user.block.size.bytes.default", "16MB"),
    ("alluxio.worker.tieredstore.level0.alias", "SSD"),
    ("alluxio.worker.tieredstore.level0.dirs.mediumtype", "SSD"),
];
const KEYS: [(&str, &str); 3] = [
    ("access_key_id", "AWS_ACCESS_KEY_ID"),
    ("secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("session_token", "AWS_SESSION_TOKEN"),
];
/// Shell code that chooses an installed UTF-8 locale. In any other locale, Java leaves out files whose names are not
/// ASCII.
const CHOOSE_LOCALE: &str = r#"command -v java >/dev/null || { echo 'java is not in PATH' >&2; exit 1; }
for LC_ALL in C.UTF-8 en_US.UTF-8 $(locale -a 2>/dev/null | grep -i 'utf-*8') none; do
  [ "$LC_ALL" != none ] || { echo 'Alluxio needs a UTF-8 locale, such as C.UTF-8, and there is none' >&2; exit 1; }
  export LC_ALL
  case $(java -Xmx32m -XshowSettings:properties -version 2>&1) in *'sun.jnu.encoding = UTF-8'*) break ;; esac
done"#;
const LOGGING: &str = "log4j.rootLogger=WARN, console\nlog4j.appender.console=org.apache.log4j.ConsoleAppender\n\
    log4j.appender.console.layout=org.apache.log4j.SimpleLayout\n";

type Properties = BTreeMap<String, String>;

/// Whether a field of an AlluxioRuntime has an effect. JVM options and allowed properties may also be set for one
/// component.
fn honours(field: &str) -> bool {
    let shared = ["master.", "worker.", "fuse."].iter().find_map(|part| field.strip_prefix(part)).unwrap_or(field);
    shared == "jvmOptions[]"
        || shared
            .strip_prefix("properties.")
            .is_some_and(|name| !name.contains('=') && Settings::matches(PROPERTIES, name))
        || Settings::matches(FIELDS, field)
}

fn buckets(mounts: &[EngineMount]) -> impl Iterator<Item = &EngineMount> {
    mounts.iter().filter(|mount| mount.scheme() == "s3")
}

/// Checks that Alluxio can mount these sources: only folders and S3, with one set of access keys and no S3 options
/// other than `endpoint` and `region`.
fn check(mounts: &[EngineMount]) -> Result<(), String> {
    if mounts.iter().any(|mount| !["file", "s3"].contains(&mount.scheme())) {
        return Err("Alluxio is set up for folders and S3 only".to_owned());
    }
    // All mounts must share one set of access keys, because the keys are passed in environment variables. Alluxio would
    // reveal keys in its properties or mount options to every client.
    let keys = buckets(mounts).next().map(|first| &first.endpoint.secrets);
    if buckets(mounts).any(|mount| mount.endpoint.secrets.is_empty() || Some(&mount.endpoint.secrets) != keys) {
        return Err("Alluxio needs access keys for S3, and the same for all mounts".to_owned());
    }
    let mut options = buckets(mounts).flat_map(|mount| mount.endpoint.options.keys());
    match options.find(|option| !["endpoint", "region"].contains(&option.as_str())) {
        Some(option) => Err(format!("Alluxio does not take the S3 option \"{option}\"")),
        None => Ok(()),
    }
}

/// A source's address and options, as Alluxio names them.
fn under_store(mount: &EngineMount) -> (String, Properties) {
    if mount.scheme() == "file" {
        return (mount.endpoint.uri.path().to_owned(), Properties::new());
    }
    let source_options = &mount.endpoint.options;
    let region = source_options.get("region").map_or("us-east-1", String::as_str);
    let mut options = vec![("inherit.acl", "false"), ("default.mode", "0755"), ("region", region)];
    if let Some(endpoint) = source_options.get("endpoint") {
        options.extend([("endpoint", endpoint.as_str()), ("endpoint.region", region), ("disable.dns.buckets", "true")]);
    }
    let options = options.into_iter().map(|(name, value)| (format!("alluxio.underfs.s3.{name}"), value.to_owned()));
    (format!("{}/", mount.mount_point), options.collect())
}

struct Renderer<'a> {
    work: &'a EngineWork,
    node: &'a Node<'a>,
    script: Script,
}

impl Renderer<'_> {
    /// The command line that starts a JVM for one `part` of the runtime, such as `master`, without the class name.
    ///
    /// The properties in `component_properties` override all others. Fails if the runtime sets a JVM option that is not
    /// allowed.
    fn java(&self, part: &str, component_properties: &[(&str, String)]) -> Result<String, String> {
        let Self { work, node, .. } = self;
        // Collect the JVM options for all parts and for this part.
        let key_prefixes = ["jvmOptions[".to_owned(), format!("{part}.jvmOptions[")];
        let options = key_prefixes
            .iter()
            .flat_map(|prefix| work.settings.0.iter().filter(move |(key, _)| key.starts_with(prefix)));
        let options: Vec<&str> = options.flat_map(|(_, option)| option.split_whitespace()).collect();
        if let Some(option) = options.iter().find(|option| !Settings::matches(JVM_OPTIONS, option)) {
            return Err(format!("JVM option {option} is not allowed: use {}", JVM_OPTIONS.join(", ")));
        }

        // Later properties override earlier ones: the defaults, the runtime's, the fixed ones, and the component's.
        let home = node.program;
        let directory = node.directory;
        let fixed_properties = [
            ("alluxio.home", home.to_owned()),
            ("alluxio.conf.dir", format!("{directory}/config")),
            ("alluxio.site.conf.dir", format!("{directory}/config")),
            ("alluxio.work.dir", node.cache(work)),
            ("java.io.tmpdir", node.cache(work)),
            ("user.home", directory.to_owned()),
            ("alluxio.master.hostname", node.topology.master_host.clone()),
            ("alluxio.master.rpc.port", node.topology.master_port.to_string()),
            ("alluxio.user.hostname", node.host.to_owned()),
            ("alluxio.locality.node", node.name.to_owned()),
        ];
        let part_prefix = format!("{part}.properties");
        let mut properties = BTreeMap::from(DEFAULTS);
        properties.extend(work.settings.below("properties").chain(work.settings.below(&part_prefix)));
        properties
            .extend(fixed_properties.iter().chain(component_properties).map(|(name, value)| (*name, value.as_str())));
        let property_flags = command(properties.iter().map(|(name, value)| format!("-D{name}={value}")));
        let class_path = shell_quoted(&format!("{directory}/config:{home}/assembly/*:{home}/integration/fuse/*"));
        Ok(format!("java -Xmx2g {} -cp {class_path} {property_flags}", command(options)))
    }

    fn port(&self, offset: u16) -> String {
        self.node.port.saturating_add(offset).to_string()
    }

    /// The master's component. Its script formats the journal once, and mounts the sources below the root in the
    /// background once the master is ready.
    fn master(&self) -> Result<Component, String> {
        let node = self.node;
        let cache = self.node.cache(self.work);
        // Alluxio's root is the source at `/`, or else a local directory below which the sources are mounted.
        let root_mount = self.work.mounts.iter().find(|mount| mount.endpoint.path.is_empty());
        let (store, options) = root_mount.map_or_else(|| (format!("{cache}/root"), Properties::new()), under_store);
        let root_option_names: Vec<_> =
            options.keys().map(|name| format!("alluxio.master.mount.table.root.option.{name}")).collect();
        let mut component_properties = vec![
            ("alluxio.master.bind.host", node.host.to_owned()),
            ("alluxio.master.web.bind.host", node.host.to_owned()),
            ("alluxio.master.web.port", self.port(MASTER_WEB)),
            ("alluxio.master.mount.table.root.ufs", store),
            ("alluxio.master.mount.table.root.readonly", root_mount.is_some_and(|mount| mount.read_only).to_string()),
        ];
        component_properties.extend(root_option_names.iter().map(String::as_str).zip(options.into_values()));
        let java = self.java("master", &component_properties)?;
        let mut script = self.script.clone().line(&command(["cd", &cache])).line("mkdir -p root journal");
        script = script.line(&format!("[ -e formatted ] || {{ {java} alluxio.cli.Format MASTER; : >formatted; }}"));

        // Mount each of the other sources, retrying until it succeeds. A marker file keeps a restart from repeating it.
        let shell = self.java("shell", &[])? + " -XX:TieredStopAtLevel=1 alluxio.cli.fs.FileSystemShell";
        let mut mount_commands = vec![wait_for_master(node)];
        let nested_mounts = if root_mount.is_none() { &self.work.mounts[..] } else { &[] };
        for (index, mount) in nested_mounts.iter().enumerate() {
            let path = &mount.endpoint.path;
            let mut find_parent = String::new();
            if let Some((parent, _)) = path.rsplit_once('/') {
                script = script.line(&command(["mkdir", "-p", &format!("root/{parent}")]));
                find_parent = format!("{shell} {} &&", command(["ls", &format!("/{parent}")]));
            }
            let (store, options) = under_store(mount);
            let options = options.iter().flat_map(|(name, value)| ["--option".to_owned(), format!("{name}={value}")]);
            let flags = options.chain(mount.read_only.then(|| "--readonly".to_owned()));
            let arguments = command(flags.chain([format!("/{path}"), store]));
            mount_commands.push(format!(
                "until [ -e mounted-{index} ] || {{ {find_parent} {shell} mount {arguments}; }}; do sleep 5; done; \
                 : >mounted-{index};"
            ));
        }
        let script = script.line(&format!("( {} : ) &", mount_commands.join(" ")));
        let readiness = Some(Probe::Connect(node.address(MASTER_WEB)));
        Ok(script.exec(Role::Master, &format!("{java} alluxio.master.AlluxioMaster"), readiness))
    }

    /// The worker's component, with one cache tier in the node's cache directory. It waits for the master.
    fn worker(&self) -> Result<Component, String> {
        let Self { work, node, .. } = self;
        let watermark = |name, default| work.settings.get(name).unwrap_or(default).to_owned();
        let component_properties = [
            ("alluxio.worker.hostname", node.host.to_owned()),
            ("alluxio.worker.bind.host", node.host.to_owned()),
            ("alluxio.worker.web.bind.host", node.host.to_owned()),
            ("alluxio.worker.rpc.port", self.port(WORKER_RPC)),
            ("alluxio.worker.web.port", self.port(WORKER_WEB)),
            ("alluxio.worker.tieredstore.level0.dirs.path", node.cache(work)),
            ("alluxio.worker.tieredstore.level0.dirs.quota", work.settings.quota_bytes("tieredstore").to_string()),
            ("alluxio.worker.tieredstore.level0.watermark.high.ratio", watermark("tieredstore.levels[0].high", "0.95")),
            ("alluxio.worker.tieredstore.level0.watermark.low.ratio", watermark("tieredstore.levels[0].low", "0.7")),
        ];
        let worker_command = self.java("worker", &component_properties)? + " alluxio.worker.AlluxioWorker";
        Ok(self.script.clone().line(&wait_for_master(node)).exec(
            Role::Worker,
            &worker_command,
            Some(Probe::Connect(node.address(WORKER_WEB))),
        ))
    }

    /// The FUSE client's component, which waits for the master and then mounts Alluxio's root.
    fn client(&self) -> Result<Component, String> {
        let arguments = command(["alluxio.fuse.AlluxioFuse", "-m", &self.node.mount_point(), "-a", "/", "-c", "false"]);
        let code = format!("{} {arguments}", self.java("fuse", &[])?);
        Ok(Script::inside(self.node).line(CHOOSE_LOCALE).line(&wait_for_master(self.node)).exec(
            Role::Client,
            &code,
            Some(Probe::Mounted(1)),
        ))
    }
}

/// The components that Alluxio runs on one node, and the probes for their readiness and usage.
fn render(work: &EngineWork, node: &Node<'_>) -> Result<Plan, String> {
    check(&work.mounts)?;
    let options = buckets(&work.mounts).next().map(|mount| node.options(mount)).transpose()?.unwrap_or_default();
    let credentials = KEYS.iter().filter_map(|(option, variable)| Some((variable, options.get(*option)?.trim())));
    // Disable the EC2 metadata service, so that Alluxio cannot obtain the machine's cloud credentials.
    let script = Script::inside(node).env(credentials).env([("AWS_EC2_METADATA_DISABLED", "true")]).line(CHOOSE_LOCALE);
    let renderer = Renderer { work, node, script };
    let mut components = vec![renderer.master()?, renderer.worker()?, renderer.client()?];
    components.retain(|component| node.runs(component.role));

    let master_probe = Probe::Http(format!("http://{}/api/v1/master/info", node.master_address(MASTER_WEB)));
    let worker_probe = Probe::Http(format!("http://{}/api/v1/worker/info", node.address(WORKER_WEB)));
    // The node begins to serve once the master lists every mount and at least one worker.
    let mount_markers =
        work.mounts.iter().map(|mount| format!("{}:", serde_json::json!(format!("/{}", mount.endpoint.path))));
    let folders = work.mounts.iter().filter(|mount| mount.scheme() == "file");
    Ok(Plan {
        components,
        files: BTreeMap::from([("config/log4j.properties".to_owned(), LOGGING.to_owned())]),
        folders: folders.map(|mount| mount.endpoint.uri.path().to_owned()).collect(),
        master: Some(master_probe.clone()),
        startup: mount_markers.chain([r#""workers":[{"#.to_owned()]).map(|text| (master_probe.clone(), text)).collect(),
        usage: node.runs(Role::Worker).then_some(worker_probe).into_iter().collect(),
        control_file: None,
    })
}

/// Reads the version and the cache's usage from a worker's answer to `/api/v1/worker/info`.
fn usage(answers: &[String]) -> Option<Usage> {
    let info: serde_json::Value = serde_json::from_str(answers.first()?).ok()?;
    Some(Usage {
        version: info["version"].as_str()?.to_owned(),
        cached_bytes: info["capacity"]["used"].as_u64()?,
        capacity_bytes: info["capacity"]["total"].as_u64()?,
        objects: None,
    })
}
