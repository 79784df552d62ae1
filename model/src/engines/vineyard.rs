//! Vineyard: objects in shared memory. etcd holds names and metadata, and each node runs a `vineyardd`.

// The `MEM` quota limits each worker's memory, and `fuse.options.size` that of other nodes. An `SSD` level lets objects
// spill to disk without limit. `master.endpoint.uri` names an existing etcd.
//
// Objects are lost when their `vineyardd` stops. That happens when its node becomes or ceases to be a worker, and when
// these settings or an upgrade change its arguments.

use serde_json::{Value, json};

use super::definition::{Access, Definition, Sources, Usage};
use super::plan::{Component, Node, Plan, Probe};
use super::script::{Script, command};
use super::settings::{Settings, bytes};
use super::topology::Role;
use super::work::EngineWork;

pub(super) const ENGINE: Definition = Definition {
    name: "vineyard",
    kind: "VineyardRuntime",
    template_field: None,
    program: "vineyardd",
    access: Access::Socket,
    sources: Sources::Nothing,
    distributed: true,
    honours: |field| Settings::matches(FIELDS, field),
    render,
    usage,
};

/// The name of the socket in a mount.
pub const SOCKET: &str = "vineyard.sock";

const FIELDS: &[&str] = &[
    "replicas",
    "worker.replicas",
    "master.endpoint.uri",
    "fuse.options.size",
    "tieredstore.levels[].mediumtype",
    "tieredstore.levels[].quota",
];
const ETCD_CLIENT: u16 = 0;
const ETCD_PEER: u16 = 1;
const RPC: u16 = 2;
/// The smallest memory size. With less, `vineyardd` does not start, and zero would mean all of the machine's memory.
const MIN_SIZE: u64 = 1 << 20;
/// The most object names that a usage query lists, which caps the reported number of objects.
const MAX_NAMES: u32 = 100_000;
/// Makes glibc fill allocated memory with zeros. `vineyardd` 0.24 leaves its etcd member ID uninitialized when it uses
/// an existing etcd. Unless that ID is zero, every instance replaces its etcd client when another instance joins, and
/// crashes if the client is in use.
const ZEROED_HEAP: (&str, &str) = ("GLIBC_TUNABLES", "glibc.malloc.perturb=255:glibc.malloc.tcache_count=0");

/// The master's component: a single etcd member, which holds Vineyard's names and metadata.
fn etcd(work: &EngineWork, node: &Node<'_>) -> Component {
    let client = format!("http://{}", node.address(ETCD_CLIENT));
    let peer = format!("http://127.0.0.1:{}", node.port.saturating_add(ETCD_PEER));
    let arguments = command([
        format!("--data-dir={}/etcd", node.cache(work)),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
    ]);
    // The metadata of a large object is written in one transaction.
    let code = format!("etcd --log-level=warn --max-txn-ops=102400 --auto-compaction-retention=1h {arguments}");
    Script::inside(node).exec(Role::Master, &code, Some(Probe::Connect(node.address(ETCD_CLIENT))))
}

/// The components for one node: a `vineyardd` and, on the first worker, etcd unless the runtime names an external one.
fn render(work: &EngineWork, node: &Node<'_>) -> Result<Plan, String> {
    ENGINE.check(&work.mounts)?;
    let settings = &work.settings;
    // The memory size is the quota of the `MEM` tier, unless this node is only a client and has its own size.
    let levels = || settings.0.iter().filter_map(|(field, medium)| Some((field.strip_suffix(".mediumtype")?, medium)));
    let memory_level = levels().find(|(_, medium)| *medium == "MEM").map_or("", |(level, _)| level);
    let role = if node.runs(Role::Worker) { Role::Worker } else { Role::Client };
    let client_size = if role == Role::Client { settings.get("fuse.options.size").and_then(bytes) } else { None };
    let size = client_size.unwrap_or_else(|| settings.quota_bytes(memory_level)).max(MIN_SIZE);

    // Build the command line of `vineyardd`.
    let external_etcd = settings.get("master.endpoint.uri");
    let etcd_endpoint = external_etcd.map_or_else(|| node.master_address(ETCD_CLIENT), str::to_owned);
    let cache = node.cache(work);
    let mut arguments = vec![
        node.program.to_owned(),
        // The path is relative, because a socket's path is limited to 107 bytes.
        format!("--socket=mount/{SOCKET}"),
        format!("--size={size}"),
        format!("--etcd_endpoint={}{etcd_endpoint}", if etcd_endpoint.contains("://") { "" } else { "http://" }),
        format!("--etcd_prefix=fluvial/{}/{}", work.dataset.uid, cache.rsplit('/').next().unwrap_or_default()),
        // The RPC port listens on every address, so it stays closed on a machine that has no peers.
        format!("--rpc={}", node.has_peers),
        format!("--rpc_socket_port={}", node.port.saturating_add(RPC)),
    ];
    let mut script = Script::inside(node).env([("MY_HOST_NAME", node.host), ("MY_NODE_NAME", node.name), ZEROED_HEAP]);
    // If there is a disk tier, a worker spills objects to a directory that is emptied at each start.
    if role == Role::Worker && levels().any(|(_, medium)| medium != "MEM") {
        let spill = format!("{cache}/spill");
        script = script.line(&command(["rm", "-rf", &spill])).line(&command(["mkdir", &spill]));
        arguments.push(format!("--spill_path={spill}"));
    }

    // Each probe registers with the server, and may then send one request.
    let socket_probe = |request: Option<Value>| {
        let register_request =
            json!({ "type": "register_request", "version": "0.24.0", "store_type": "Normal", "session_id": 0 });
        let messages = [register_request].iter().chain(&request).map(Value::to_string).collect();
        Probe::Socket { path: format!("{}/{SOCKET}", node.mount_point()), messages }
    };
    let status_request = json!({ "type": "instance_status_request" });
    let names_request = json!({ "type": "list_name_request", "pattern": "*", "regex": false, "limit": MAX_NAMES });
    // The umask opens the socket to everyone who can enter a mount of the dataset.
    let server = script.line("umask 0").exec(role, &command(arguments), Some(socket_probe(None)));
    let etcd_component = (external_etcd.is_none() && node.runs(Role::Master)).then(|| etcd(work, node));
    Ok(Plan {
        components: etcd_component.into_iter().chain([server]).collect(),
        usage: vec![socket_probe(None), socket_probe(Some(status_request)), socket_probe(Some(names_request))],
        ..Plan::default()
    })
}

/// Reads the usage from the replies of `vineyardd` to the registration, the status request and the listing of names.
fn usage(answers: &[String]) -> Option<Usage> {
    let answers: Vec<Value> = answers.iter().filter_map(|answer| serde_json::from_str(answer).ok()).collect();
    let [registered, status, names] = &answers[..] else { return None };
    Some(Usage {
        version: registered["version"].as_str()?.to_owned(),
        cached_bytes: status["meta"]["memory_usage"].as_u64()?,
        capacity_bytes: status["meta"]["memory_limit"].as_u64()?,
        objects: Some(names["size"].as_u64().unwrap_or(0)),
    })
}
