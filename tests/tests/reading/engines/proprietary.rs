//! The classes for JindoCache, GooseFS and EFC, whose servers are not available. Their scripts run up to the vendor's
//! entry point, which here prints its arguments and configuration files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::engines::{
    self, EngineMount, EngineReport, EngineWork, Node, NodeReport, Runtime, Template, Topology,
};
use fluvial_tests::bed::repo_root;
use fluvial_tests::engines::object;
use fluvial_tests::federation::stdout_of;
use serde_json::{Value, json};

const ENTRY_POINT: &str = "#!/bin/sh\necho \"run $*\"; cat *.cfg opt/goosefs/conf/* etc/efc/* 2>/dev/null; :";
const REPORT: &str = "#!/bin/sh\necho '  Total Capacity: 4096.00MB'; echo '  Used Disk Capacity: 1.50GB'";

/// Runs the master, worker, client and usage report of a runtime's class, and returns what they print.
fn run(kind: &str, mount: &Value, property: &str) -> Result<String, String> {
    let spec =
        json!({ "tieredstore": { "levels": [{ "quota": "2Gi" }] }, "fuse": { "properties": { "p": property } } });
    let Runtime { engine, settings, .. } = Runtime::new(kind, "set", &spec);
    let file = format!("{}.yaml", engine.unwrap().replace("cache", "deploy/engines/proprietary"));
    let class: Value = serde_yaml_ng::from_str(&fs::read_to_string(repo_root().join(file)).unwrap()).unwrap();
    let (engine, mut template) = Template::read(&class).unwrap();
    // Take the scripts for usage reports and source mounts out of the template, or they would loop in the background.
    let summary = std::mem::take(&mut template.report_summary);
    template.mount_sources.clear();

    let image = tempfile::tempdir().unwrap();
    let directory = image.path().to_str().unwrap();
    fs::create_dir_all(image.path().join("opt/goosefs/conf")).unwrap();
    for (name, text) in [("entrypoint.sh", ENTRY_POINT), ("goosefs", REPORT), ("jindocache", REPORT)] {
        fs::write(image.path().join(name), text).unwrap();
        fs::set_permissions(image.path().join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let name = "n";
    let host = "127.0.0.1";
    let port = 20_000;
    let topology =
        Topology { workers: vec![name.into()], master_host: host.into(), master_port: port, ..Topology::default() };
    let nodes = vec![NodeReport { node: name.into(), host: host.into(), port, ..NodeReport::default() }];
    let mut report = EngineReport { engine: engine.clone(), topology: Some(topology), nodes, problem: None };
    report.update_worker_addresses();
    let topology = &report.topology.unwrap();
    let secrets = &BTreeMap::new();
    let node = Node {
        name,
        host,
        has_peers: false,
        port,
        directory,
        program: "",
        template: Some(&template),
        topology,
        secrets,
    };
    let definition = engines::definition(&engine).unwrap();
    let mounts =
        EngineMount::of(&Dataset::from_value(&object("Dataset", "set", &json!({ "mounts": [mount] }))).unwrap());
    let work = EngineWork { engine, mounts, settings: settings.honoured(definition.honours), ..EngineWork::default() };
    assert!(engines::summary(&[engines::status("a", &work, None)], &[]).message.contains("never tested"));

    let scripts = (definition.render)(&work, &node)?
        .components
        .into_iter()
        .map(|component| (component.script, component.arguments));
    let execute = |(script, arguments): (String, Vec<String>)| {
        let mut shell = Command::new("/bin/sh");
        shell.env("IMAGE_ROOT", directory).env("PATH", format!("{directory}:/usr/bin:/bin"));
        stdout_of(shell.args(["-c", &script, "sh"]).args(arguments).output().unwrap())
    };
    scripts.chain([("\"$@\"".to_owned(), summary)]).map(execute).collect()
}

// A plain machine needs a class of the same name with its own commands. A runtime can set `replicas`, the quota, and
// `properties` that are numbers, sizes, durations or booleans.
#[test]
fn classes_follow_fluids_contract_without_the_real_servers() {
    let usage = r#"{"cached": 1610612736, "cacheCapacity": 4294967296}"#;
    let oss = json!({ "fs.oss.endpoint": "store", "fs.oss.accessKeyId": "id", "fs.oss.accessKeySecret": "key" });
    let cos =
        json!({ "fs.cosn.bucket.region": "r", "fs.cosn.userinfo.secretId": "id", "fs.cosn.userinfo.secretKey": "key" });
    let jindo =
        ["run worker", "run -oro", "jindocache.oss.accessKeySecret = key", "capacities = 2048m", "p = 8MB", usage];
    let goosefs =
        ["run master-only", "run fuse --fuse-opts=ro", "secretKey=key", "worker.rpc.port=20001", "p=8MB", usage];
    let efc = [
        "run master nas:/share/ /efc/efc-master protocol=nfs3",
        "run fuse nas:/share/",
        "server_port=20001",
        "cache_capacity_gb=2",
        ",p=8MB,",
        r#"{"containerendpoints":["127.0.0.1:20001"]}"#,
    ];
    for (kind, point, options, expected) in [
        ("JindoRuntime", "oss://bucket", oss, jindo),
        ("GooseFSRuntime", "cosn://bucket", cos, goosefs),
        ("EFCRuntime", "cpfs://nas:/share", json!({}), efc),
    ] {
        let mount = json!({ "mountPoint": point, "options": options });
        let output = run(kind, &mount, "8MB").unwrap();
        for text in expected {
            assert!(output.contains(text), "{kind} lacks {text}:\n{output}");
        }
        assert!(run(kind, &mount, "/path").unwrap_err().contains("must be numbers"));
        assert!(run(kind, &json!({ "mountPoint": "other://x" }), "1").unwrap_err().contains("exactly one mount"));
    }
}
