//! Tests of rendering and planning an engine's pods.

use std::sync::LazyLock;

use fluvial_base::cache::DatasetKey;
use fluvial_model::engines::{ComponentReport, NodeReport, Role, Settings, Topology};
use jiff::Timestamp;

use super::*;

fn images(image: &str) -> Source {
    Source::Images(Images { image: image.into(), master_image: Some("etcd".into()) })
}

fn work(engine: &str, source: &Source) -> EngineWork {
    EngineWork {
        dataset: DatasetKey { namespace: "team".into(), name: "set".into(), uid: "uid".into() },
        engine: engine.into(),
        runtime: "set".into(),
        settings: Settings::flatten(&json!({ "fuse": { "resources": { "limits": { "memory": "1Gi" } } } })),
        topology: Some(Topology { workers: vec!["one".into()], template: source.template(), ..Topology::default() }),
        ..EngineWork::default()
    }
}

fn node(work: &EngineWork, role: Role) -> NodeReport {
    let components = vec![ComponentReport { role, revision: "1".into(), ready: true }];
    NodeReport {
        node: "one".into(),
        revision: work.revision(),
        directory: "/e".into(),
        components,
        ..Default::default()
    }
}

fn renderer<'a>(work: &'a EngineWork, source: &'a Source) -> Renderer<'a> {
    static SETTINGS: LazyLock<PodSettings> = LazyLock::new(|| PodSettings {
        priority_class: "system-node-critical".into(),
        pull_secrets: vec![json!({ "name": "registry" })],
        env: Vec::new(),
    });
    Renderer { work, source, service_domain: "svc.example", settings: &SETTINGS }
}

fn render(engine: &str, source: &Source, role: Role) -> Result<Value, String> {
    let work = work(engine, source);
    let node = node(&work, role);
    renderer(&work, source).pod(&node, &node.components[0])
}

#[test]
fn only_fuse_clients_are_privileged() {
    for (engine, role, image, is_privileged) in [
        ("juicefs", Role::Client, "image", true),
        ("alluxio", Role::Worker, "image", false),
        ("vineyard", Role::Client, "image", false),
        ("vineyard", Role::Master, "etcd", false),
    ] {
        let pod = render(engine, &images("image"), role).unwrap();
        let container = &pod["spec"]["containers"][0];
        assert_eq!(container["image"], image);
        assert_eq!(container["command"], json!(["sh", format!("/e/{}.sh", role.as_str())]));
        assert_eq!(container["securityContext"]["privileged"] == true, is_privileged, "{engine}");
        assert_eq!(container["volumeMounts"][0]["mountPropagation"] == "Bidirectional", is_privileged);
        assert_eq!(container["resources"]["limits"]["memory"] == "1Gi", role == Role::Client);
        assert_eq!(pod["spec"]["dnsConfig"]["searches"], json!(["team.svc.example"]));
    }
}

#[test]
fn the_charts_variables_reach_an_engines_container() {
    let source = images("image");
    let variable = json!({ "name": "TEAM", "value": "ml" });
    let work = work("juicefs", &source);
    let settings = PodSettings { env: vec![variable.clone()], ..Default::default() };
    let node = node(&work, Role::Client);
    let pod = Renderer { settings: &settings, ..renderer(&work, &source) }.pod(&node, &node.components[0]).unwrap();
    assert!(pod["spec"]["containers"][0]["env"].as_array().unwrap().contains(&variable), "{pod}");
}

#[test]
fn pods_have_requests_pull_secrets_and_a_priority_that_no_runtime_can_evict_others_with() {
    let source = images("image");
    for (resources, requests, is_critical) in [
        (json!({}), json!({ "cpu": "25m", "memory": "128Mi" }), true),
        (json!({ "limits": { "memory": "64Mi" } }), json!({ "cpu": "25m" }), true),
        (json!({ "limits": { "memory": "5Gi" } }), json!({ "cpu": "25m" }), false),
        (
            json!({ "requests": { "cpu": "1500m" }, "limits": { "cpu": 8 } }),
            json!({ "cpu": "1500m", "memory": "128Mi" }),
            true,
        ),
        (json!({ "requests": { "cpu": 3 } }), json!({ "cpu": "3", "memory": "128Mi" }), false),
    ] {
        let settings = Settings::flatten(&json!({ "fuse": { "resources": resources } }));
        let work = EngineWork { settings, ..work("juicefs", &source) };
        let node = node(&work, Role::Client);
        let spec = &renderer(&work, &source).pod(&node, &node.components[0]).unwrap()["spec"];
        assert_eq!(spec["containers"][0]["resources"]["requests"], requests);
        assert_eq!(spec["priorityClassName"] == "system-node-critical", is_critical, "{resources}");
        assert_eq!(spec["imagePullSecrets"], json!([{ "name": "registry" }]));
    }
}

#[test]
fn profile_without_a_command_runs_its_entry_point() {
    let profile = |fuse: Value| {
        Source::Template(json!({ "kind": "ThinRuntimeProfile", "metadata": { "name": "p" }, "spec": { "fuse": fuse } }))
    };
    let source = profile(json!({ "image": "nfs", "imageTag": "1", "env": [{ "name": "KEY", "value": "private" }] }));
    assert!(!json!(source.template().unwrap()).to_string().contains("private"));
    let pod = render("thin/p", &source, Role::Client).unwrap();
    let container = &pod["spec"]["containers"][0];
    assert_eq!((&container["image"], &container["command"]), (&json!("nfs:1"), &Value::Null));
    for text in ["/e/mount", "private", "/etc/fluid/config.json", "/etc/fluid/secrets"] {
        assert!(container.to_string().contains(text), "{text}: {container}");
    }
    assert!(render("thin/p", &profile(json!({})), Role::Client).unwrap_err().contains("names no image"));
}

#[test]
fn class_pods_have_host_names_and_their_own_config_maps() {
    let source = Source::Template(json!({
        "kind": "CacheRuntimeClass", "metadata": { "name": "c" },
        "extraResources": { "configMaps": [{ "name": "extra", "data": { "a": "b" } }] },
        "topology": { "master": {
            "service": { "headless": {} },
            "dependencies": { "extraResources": { "configMaps": [{ "name": "extra", "mountPath": "/extra" }] } },
            "template": { "spec": { "initContainers": [{}], "containers": [{ "image": "i", "command": ["run"] }] } },
        } },
    }));
    let pod = render("cache/c", &source, Role::Master).unwrap();
    let work = work("cache/c", &source);
    let spec = &pod["spec"];
    let renderer = renderer(&work, &source);
    assert_eq!(spec["hostname"], work.component_name("master") + "-0");
    assert_eq!(spec["subdomain"], renderer.services()[0]["metadata"]["name"]);
    assert_eq!(spec["volumes"][1]["configMap"]["name"], renderer.config_maps()[0]["metadata"]["name"]);
    assert_eq!(spec["containers"][0]["command"], json!(["sh", "/e/master.sh", "run"]));
    assert_eq!(spec["initContainers"][0]["env"], spec["containers"][0]["env"]);
}

/// Plans an engine whose only client pod has `status`. Returns how many pods the plan creates and deletes, and the
/// engine's report.
fn planned(image: &str, status: Option<&Value>, edit: fn(&mut Vec<NodeReport>)) -> ([usize; 2], EngineReport) {
    let mut pod = render("juicefs", &images("old"), Role::Client).unwrap();
    pod["status"] = json!(status);
    let pod = status.map(|_| Arc::new(serde_json::from_value(pod).unwrap()));
    let source = images(image);
    let work = work("juicefs", &source);
    let nodes = vec![node(&work, Role::Client)];
    let mut report = EngineReport { topology: work.topology.clone(), nodes, ..EngineReport::default() };
    edit(&mut report.nodes);
    let changes = plan::plan(&renderer(&work, &source), pod.as_slice(), &mut report, &["hunter2"], Timestamp::MAX);
    ([changes.create.len(), changes.delete.len()], report)
}

#[test]
fn pods_are_replaced_only_when_they_changed_or_ended() {
    let running = json!({ "containerStatuses": [{ "ready": true }] });
    let running = Some(&running);
    assert_eq!(planned("old", None, |_| ()).0, [1, 0]);
    assert_eq!(planned("old", running, |_| ()).0, [0, 0]);
    assert_eq!(planned("old", running, |_| ()).1.ready_workers(), 1);
    assert_eq!(planned("new", running, |_| ()).0, [0, 1]);
    assert_eq!(planned("new", running, |_| ()).1.ready_workers(), 0);
    assert_eq!(planned("old", running, |nodes| nodes[0].components[0].revision.clear()).0, [0, 1]);
    assert_eq!(planned("old", running, |nodes| nodes[0].components.clear()).0, [0, 1]);
    assert_eq!(planned("new", running, |nodes| nodes[0].revision.clear()).0, [0, 0], "the node lags");
    assert_eq!(planned("new", running, Vec::clear).0, [0, 0], "the node is disconnected");
    assert_eq!(planned("old", Some(&json!({ "phase": "Failed" })), |_| ()).0, [0, 1]);
}

#[test]
fn pod_problems_are_reported_without_secrets() {
    let pull = json!({ "state": { "waiting": { "reason": "ImagePullBackOff", "message": "no such image" } } });
    let crash =
        json!({ "lastState": { "terminated": { "exitCode": 3, "message": "up\nbad key hunter2\n\tat main\n" } } });
    for (container, expected) in [
        (pull, "cannot start: ImagePullBackOff: no such image"),
        (crash, "exited with code 3 (Error); its last log line: bad key [secret]"),
    ] {
        let (_, report) = planned("old", Some(&json!({ "containerStatuses": [container] })), |_| ());
        assert!(report.nodes[0].problem.as_ref().unwrap().ends_with(expected), "{report:?}");
    }
}

#[test]
fn invalid_engine_values_are_rejected() {
    assert!(r#"{"profiles":true,"juicefs":{"image":"j"}}"#.parse::<Config>().unwrap().profiles);
    for json in [r#"{"thin":{"image":"j"}}"#, r#"{"juicefs":{"image":""}}"#, r#"{"juicefs":{"img":"j"}}"#] {
        assert!(json.parse::<Config>().is_err(), "{json}");
    }
}
