//! Tests of engine selection, rendering and status.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::Dataset;
use serde_json::{Value, json};

use super::*;

fn work(kind: &str, spec: &Value, mount: &Value) -> EngineWork {
    let dataset = Dataset::new("team", "set", serde_json::from_value(json!({ "mounts": [mount] })).unwrap());
    let Runtime { engine, settings, .. } = Runtime::new(kind, "set", spec);
    let engine = engine.unwrap();
    let settings = settings.honoured(definition(&engine).unwrap().honours);
    EngineWork { engine, settings, runtime: "set".into(), mounts: EngineMount::of(&dataset), ..EngineWork::default() }
}

/// Renders the engine's plan for the node `name`, in a cluster whose workers are `first` and `second`.
fn render(work: &EngineWork, name: &str, template: Option<&Template>) -> Result<Plan, String> {
    let topology = &Topology { workers: vec!["first".into(), "second".into()], ..Topology::default() };
    let secrets = &BTreeMap::from([("team/keys/id".to_owned(), "hidden".to_owned())]);
    let node = Node {
        name,
        host: "::1",
        has_peers: true,
        port: 20_000,
        directory: "/e",
        program: "p",
        template,
        topology,
        secrets,
    };
    (definition(&work.engine).unwrap().render)(work, &node)
}

#[test]
fn runtime_cannot_choose_programs_paths_or_classes() {
    let spec = json!({
        "replicas": 2, "alluxioVersion": { "image": "mine" }, "worker": { "env": { "LD_PRELOAD": "x" } },
        "properties": { "alluxio.home": "/", "alluxio.home=/x.timeout": "", "alluxio.user.block.size.bytes.default": "1MB" },
    });
    let folder = json!({ "mountPoint": "file:///data" });
    let honoured = work("AlluxioRuntime", &spec, &folder).settings.0;
    assert_eq!(honoured.keys().collect::<Vec<_>>(), ["properties.alluxio.user.block.size.bytes.default", "replicas"]);
    let work = work("AlluxioRuntime", &json!({ "fuse": { "jvmOptions": ["-Xmx1g -XX:OnError=id"] } }), &folder);
    assert!(render(&work, "first", None).err().unwrap().starts_with("JVM option -XX:OnError=id is not allowed"));
}

#[test]
fn components_follow_the_topology() {
    let work = work("AlluxioRuntime", &json!({}), &json!({ "mountPoint": "file:///data" }));
    for (node, first_role) in [("first", 0), ("second", 1), ("reader", 2)] {
        let roles: Vec<_> =
            render(&work, node, None).unwrap().components.iter().map(|component| component.role).collect();
        assert_eq!(roles, Role::ALL[first_role..]);
    }
}

#[test]
fn juicefs_refuses_what_would_not_work() {
    for (options, node, expected) in [
        (json!({ "token": "t" }), "first", "Enterprise"),
        (json!({}), "first", "needs the option \"metaurl\""),
        (json!({ "metaurl": "redis://r", "buckett": "b" }), "first", "\"buckett\" is not one of"),
        (json!({ "metaurl": "sqlite3://meta.db" }), "first", "absolute path"),
        (json!({ "metaurl": "sqlite3:///data/meta.db" }), "second", "serves one node"),
        (json!({ "metaurl": "postgres://db/x?password=p" }), "first", "USER:PASSWORD@HOST"),
        (json!({ "metaurl": "mysql://u:p@(db)/x?allowAllFiles=true" }), "first", "only these parameters"),
        (json!({ "metaurl": "mysql://u:p@unix(/run/db)/x" }), "first", "must name a server"),
        (json!({ "metaurl": "etcd://db/x?key=/etc/key" }), "first", "only these parameters"),
        (json!({ "metaurl": "etcd://u:p@db/x" }), "first", "cannot have a user"),
        (json!({ "metaurl": "badger:///x" }), "first", "must begin with"),
        (json!({ "metaurl": "redis://r", "bucket": "http://store/b" }), "first", "absolute directory"),
    ] {
        let work = work("JuiceFSRuntime", &json!({}), &json!({ "mountPoint": "juicefs:///", "options": options }));
        let refusal = render(&work, node, None).err().unwrap();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn juicefs_takes_mysql_tikv_and_etcd() {
    for (given, argument) in [
        ("mysql://ann:p%40ss@(db:3306)/x?tls=true", "mysql://ann:@(db:3306)/x?tls=true"),
        ("tikv://a:2379,b:2379/x", "tikv://a:2379,b:2379/x"),
        ("etcd://a/x", "etcd://a/x"),
    ] {
        let mount = json!({ "mountPoint": "juicefs:///", "options": { "metaurl": given } });
        let script =
            render(&work("JuiceFSRuntime", &json!({}), &mount), "second", None).unwrap().components.remove(0).script;
        assert!(script.contains(&format!("'{argument}' '/e/mount'")), "{script}");
        assert_eq!(script.contains("META_PASSWORD='p@ss'"), given.contains('@'));
    }
}

#[test]
fn only_a_later_exit_is_new() {
    let work = EngineWork { engine: "vineyard".into(), ..EngineWork::default() };
    let after = |second: i64| {
        let time = jiff::Timestamp::from_second(second).unwrap();
        let exits = Some(Exits { count: 2, time, role: Role::Worker, cause: "killed".into() });
        let nodes = vec![NodeReport { node: "n".into(), exits, ..NodeReport::default() }];
        [status("a", &work, Some(&EngineReport { engine: work.engine.clone(), nodes, ..EngineReport::default() }))]
    };
    let first = after(9);
    let second = after(10);
    let text = "1970-01-01T00:00:10Z: the worker of vineyard on node n exited and lost its objects; killed";
    assert_eq!((new_exit(&first, &second), second[0].restarts), (Some(text), Some(2)));
    assert_eq!([new_exit(&second, &second), new_exit(&second, &first)], [None; 2]);
}

#[test]
fn thin_runtime_gets_fluids_configuration_and_quoted_variables() {
    let fuse =
        json!({ "command": ["mount", "$(MOUNT_POINT)"], "args": ["$$(MOUNT_POINT) $(id)"], "options": { "a": "1" } });
    let profile = json!({ "kind": "ThinRuntimeProfile", "metadata": { "name": "nfs" }, "spec": { "fuse": fuse } });
    let (engine, template) = Template::read(&profile).unwrap();
    let key = json!({ "name": "key", "valueFrom": { "secretKeyRef": { "name": "keys", "key": "id", "namespace": "other" } } });
    let mount = json!({ "mountPoint": "host:/it's", "options": { "a;b": "$x" }, "encryptOptions": [key] });
    let work = work("ThinRuntime", &json!({ "profileName": "nfs", "fuse": { "options": { "b": "" } } }), &mount);
    assert_eq!(work.engine, engine);
    let plan = render(&work, "reader", Some(&template)).unwrap();
    let config: Value = serde_json::from_str(&plan.files["config/config.json"]).unwrap();
    assert_eq!(config["mounts"][0]["options"], json!({ "a;b": "$x", "key": "/e/secrets/keys/id" }));
    assert_eq!(plan.files["secrets/keys/id"], "hidden");
    assert_eq!(plan.components[0].arguments, ["mount", "/e/mount", "$(MOUNT_POINT) $(id)"]);
    for line in [r"MOUNT_SOURCE='host:/it'\''s'", "MOUNT_OPTION_A_B='$x'", "MOUNT_OPTIONS='ro,a=1,b'"] {
        assert!(plan.components[0].script.contains(line), "{line}");
    }
}

#[test]
fn workers_stay_until_they_are_gone_for_good() {
    let names = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
    let topology = Topology { workers: names("ab"), ..Topology::default() };
    for (eligible, away, replicas, expected) in
        [("cba", "", 2, "ab"), ("cba", "", 3, "abc"), ("cba", "", 1, "a"), ("cb", "a", 2, "ab"), ("cb", "", 2, "bc")]
    {
        assert_eq!(topology.next_workers(&names(eligible), |node| node == away, replicas), names(expected));
    }
}

#[test]
fn engine_is_not_ready_until_its_workers_have_applied_an_edit() {
    let mut work = work("AlluxioRuntime", &json!({}), &json!({ "mountPoint": "file:///data" }));
    work.topology = Some(Topology { workers: vec!["n".into()], ..Topology::default() });
    let nodes = vec![NodeReport { node: "n".into(), revision: work.revision(), ..NodeReport::default() }];
    let report = EngineReport { engine: work.engine.clone(), topology: work.topology.clone(), nodes, problem: None };
    assert_eq!(summary(&[status("a", &work, Some(&report))], &[]).message, "alluxio in a serves the dataset");
    work.free_request = "now".into();
    assert_eq!(status("a", &work, Some(&report)).message, "node n is applying the configuration");
}
