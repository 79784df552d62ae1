//! The Helm chart passes `helm lint` and renders the same objects as `fluvial member manifest`.

use std::collections::BTreeMap;
use std::process::Command;

use fluvial_tests::bed::{bed_bin, fluvial_bin};
use fluvial_tests::federation::stdout_of;
use fluvial_tests::kubernetes::deployed;
use serde::Deserialize as _;
use serde_json::{Value, json};

const NAMESPACE: &str = "--namespace=somewhere";

fn run(command: &mut Command) -> String {
    stdout_of(command.output().unwrap()).unwrap()
}

/// The objects of a manifest, by kind and name; without the namespace, which Helm makes by itself.
fn objects(yaml: &str) -> BTreeMap<String, Value> {
    let objects = serde_yaml_ng::Deserializer::from_str(yaml).map(|one| Value::deserialize(one).unwrap());
    let objects = objects.filter(|object| !object.is_null() && object["kind"] != "Namespace");
    objects.map(|object| (format!("{} {}", object["kind"], object["metadata"]["name"]), object)).collect()
}

#[test]
fn helm_template_matches_member_manifest() {
    let chart = deployed("chart");
    let values = [
        "hub=https://hub.example:7461",
        "token=a-token",
        "folder=/mnt/fluvial",
        "tier=SSD=/mnt/fluvial/cache",
        "limits.memory=1Gi",
    ];
    let values = values.map(|value| format!("--set-string={value}"));
    run(Command::new(bed_bin("helm")).args(["lint", "--strict", &chart, NAMESPACE]).args(&values));
    let mut helm = Command::new(bed_bin("helm"));
    let by_helm = run(helm.args(["template", "fluvial", &chart, "--include-crds", NAMESPACE]).args(&values));
    let mut manifest = Command::new(fluvial_bin());
    manifest.args(["member", "manifest", "--hub=https://hub.example:7461", "--token=a-token", "--folder=/mnt/fluvial"]);
    let by_helm = objects(&by_helm);
    let ours = objects(&run(manifest.args([NAMESPACE, "--memory-limit=1Gi"])));
    assert!(ours.len() > 30, "{:?}", ours.keys());
    assert!(by_helm.keys().eq(ours.keys()), "{:?}\n{:?}", by_helm.keys(), ours.keys());
    for (name, object) in &ours {
        assert_eq!(&by_helm[name], object, "{name}");
    }
}

#[test]
fn engines_and_their_permissions_are_rendered_only_when_enabled() {
    let manifest = |options: &[&str]| {
        let common = ["member", "manifest", "--hub=h", "--token=t", NAMESPACE];
        objects(&run(Command::new(fluvial_bin()).args(common).args(options)))
    };
    let values = "hub=h,token=t,engines.profiles=true,engines.vineyard.image=v,engines.vineyard.masterImage=e,\
                  imagePullSecrets[0].name=registry,readAllSecrets=true";
    let by_helm = run(Command::new(bed_bin("helm")).args(["template", &deployed("chart"), NAMESPACE, "--set", values]));
    let engines = ["--engine-image=vineyard.master=e", "--engine-image=vineyard=v", "--engine-profiles"];
    let enabled = manifest(&[&engines[..], &["--image-pull-secret=registry", "--read-all-secrets"]].concat());
    assert!(objects(&by_helm).contains_key(r#""ClusterRole" "fluvial-member""#));
    for (name, object) in objects(&by_helm) {
        assert_eq!(object, enabled[&name], "{name}");
    }
    let may_create_pods =
        |all: &BTreeMap<String, Value>| all[r#""Role" "fluvial-member""#].to_string().contains(r#""pods""#);
    assert!(may_create_pods(&enabled) && !may_create_pods(&manifest(&[])));
}

#[test]
fn one_value_exposes_the_agent_and_gives_its_address() {
    let values = "hub=h,token=t,publicAddress=a.example.com:443";
    let by_helm = run(Command::new(bed_bin("helm")).args(["template", &deployed("chart"), NAMESPACE, "--set", values]));
    let flags = ["member", "manifest", "--hub=h", "--token=t", NAMESPACE, "--public-address=a.example.com:443"];
    let ours = objects(&run(Command::new(fluvial_bin()).args(flags)));
    let service = r#""Service" "fluvial-member-public""#;
    let agent = r#""Deployment" "fluvial-member""#;
    for name in [service, agent] {
        assert_eq!(objects(&by_helm)[name], ours[name], "{name}");
    }
    assert_eq!(ours[service]["spec"]["ports"][0]["port"], 443);
    assert!(ours[agent].to_string().contains("a.example.com:443"));
}

#[test]
fn the_hubs_relay_limit_survives_the_types_of_yaml() {
    for (value, expected) in [("false", "false"), ("10485760", "10485760"), (r#""20Mi""#, "20Mi")] {
        let value = format!("--set-json=relayLimit={value}");
        let rendered = run(Command::new(bed_bin("helm")).args(["template", &deployed("hub-chart"), &value]));
        assert!(rendered.contains(&format!("\"--relay-limit={expected}\"")), "{rendered}");
    }
}

#[test]
fn the_chart_refuses_a_relay_limit_with_which_no_hub_would_start() {
    let render = |limit: &str| {
        let value = format!("--set=relayLimit={limit}");
        stdout_of(Command::new(bed_bin("helm")).args(["template", &deployed("hub-chart"), &value]).output().unwrap())
    };
    for limit in ["512Ki", "1M", "1000kB/s", "1048575", "0Gi"] {
        let refusal = format!("{:?}", render(limit).unwrap_err());
        assert!(refusal.contains("at least 1Mi"), "{limit}: {refusal}");
    }
    for limit in ["1024Ki", "2M", "1MiB/s", "1048576", "1G", "unlimited"] {
        assert!(render(limit).unwrap().contains(&format!("--relay-limit={limit}")), "{limit}");
    }
}

#[test]
fn the_charts_refuse_other_values_with_which_the_program_would_not_start() {
    let render = |chart: &str, value: &str| {
        let arguments = [
            "template",
            &deployed(chart),
            "--set=hub=h,token=t,snapshots.claim=c,snapshots.passwordSecret=p",
            "--set",
            value,
        ];
        stdout_of(Command::new(bed_bin("helm")).args(arguments).output().unwrap())
    };
    for (chart, key, wrong, right) in [
        (
            "chart",
            "tier",
            &["/cache", "NVME=/c", "SSD=/c:20Gbit", "SSD=/c:0"][..],
            &["MEM=/c:1Gi", "SSD=/c:20G", "SSD=/c:1.5TiB", "HDD=/a:b:5:95-90"][..],
        ),
        ("chart", "adopt", &["yes", "1"], &["true"]),
        ("chart", "s3Url", &["s3.example.com"], &["https://s3.example.com"]),
        ("chart", "publicAddress", &["a.example.com", "a:70000", "http://a:1"], &["[::1]:443"]),
        ("hub-chart", "trustDomain", &["Example.com", "spiffe://a"], &["example.com"]),
        ("hub-chart", "publicAddresses", &["{hub.example.com}"], &["{hub.example.com:443}"]),
        ("hub-chart", "names", &["{hub:7461}", "{https://hub}"], &["{hub.example.com,10.0.0.1,fd00::1}"]),
        ("hub-chart", "snapshots.keep", &["0"], &["1"]),
    ] {
        for value in wrong {
            let refusal = render(chart, &format!("{key}={value}")).expect_err(value);
            assert!(refusal.contains(key), "{key}={value}: {refusal}");
        }
        for value in right {
            render(chart, &format!("{key}={value}")).unwrap();
        }
    }
}

#[test]
fn workload_identity_reaches_both_service_accounts_and_their_pods() {
    let values = r"hub=h,token=t,serviceAccount.annotations.example\.com/role=arn:aws:iam::1:role/r,podLabels.use=true";
    let by_helm = run(Command::new(bed_bin("helm")).args(["template", &deployed("chart"), NAMESPACE, "--set", values]));
    let flags = ["--service-account-annotation=example.com/role=arn:aws:iam::1:role/r", "--pod-label=use=true"];
    let ours = objects(&run(Command::new(fluvial_bin())
        .args(["member", "manifest", "--hub=h", "--token=t", NAMESPACE])
        .args(flags)));
    for (name, object) in objects(&by_helm) {
        assert_eq!(object, ours[&name], "{name}");
    }
    for (kind, name) in [("Deployment", "fluvial-member"), ("DaemonSet", "fluvial-node")] {
        let account = &ours[&format!(r#""ServiceAccount" "{name}""#)];
        assert_eq!(account["metadata"]["annotations"]["example.com/role"], "arn:aws:iam::1:role/r");
        assert_eq!(ours[&format!("{kind:?} {name:?}")]["spec"]["template"]["metadata"]["labels"]["use"], "true");
    }
}

// An entry of `noProxy` can be a host with its subdomains, an address, a network such as `10.0.0.0/8`, or a host with a
// port.
#[test]
fn a_proxy_and_an_architecture_reach_both_workloads_and_the_password_only_a_secret() {
    let values = "hub=h,token=t,httpsProxy=http://team:password@proxy:3128,noProxy=.example,architectures={arm64}";
    let by_helm = run(Command::new(bed_bin("helm")).args(["template", &deployed("chart"), NAMESPACE, "--set", values]));
    let flags = ["--https-proxy=http://team:password@proxy:3128", "--no-proxy=.example", "--architecture=arm64"];
    let manifest = ["member", "manifest", "--hub=h", "--token=t", NAMESPACE];
    let ours = objects(&run(Command::new(fluvial_bin()).args(manifest).args(flags)));
    for (name, object) in objects(&by_helm) {
        assert_eq!(object, ours[&name], "{name}");
        assert_eq!(object.to_string().contains("team:password"), name == r#""Secret" "fluvial-proxy""#, "{name}");
    }
    for name in [r#""Deployment" "fluvial-member""#, r#""DaemonSet" "fluvial-node""#] {
        let pod = ours[name]["spec"]["template"]["spec"].to_string();
        assert!(
            ["HTTPS_PROXY", ".example", r#"["arm64"]"#, r#"["linux"]"#].iter().all(|expected| pod.contains(expected)),
            "{pod}"
        );
    }
}

#[test]
fn the_usual_values_reach_the_agents_pods() {
    let term = json!({ "matchExpressions": [{ "key": "zone", "operator": "Exists" }] });
    let placement = |pool: &str| {
        json!({
            "nodeSelector": { "pool": pool }, "tolerations": [{ "key": pool, "operator": "Exists" }],
            "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } } },
            "resources": { "limits": { "memory": format!("{}Gi", pool.len()) } },
        })
    };
    let mut values = placement("system");
    values["node"] = placement("gpu");
    values["env"] = json!([{ "name": "TEAM", "value": "ml" }]);
    values["priorityClassName"] = json!("high");
    let template = ["template", &deployed("chart"), "--set=hub=h,token=t", &format!("--set-json={values}")];
    let rendered = objects(&run(Command::new(bed_bin("helm")).args(template)));
    for (name, pool) in [(r#""Deployment" "fluvial-member""#, "system"), (r#""DaemonSet" "fluvial-node""#, "gpu")] {
        let pod = &rendered[name]["spec"]["template"]["spec"];
        let wanted = placement(pool);
        let has = |list: &Value, item: &Value| list.as_array().unwrap().contains(item);
        assert_eq!((&pod["nodeSelector"]["pool"], &pod["priorityClassName"]), (&json!(pool), &json!("high")));
        assert!(
            has(&pod["tolerations"], &wanted["tolerations"][0]) && has(&pod["containers"][0]["env"], &values["env"][0])
        );
        assert_eq!(pod["containers"][0]["resources"]["limits"], wanted["resources"]["limits"]);
        // A user's node affinity term narrows the chart's own term, and does not replace it.
        let terms =
            &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
        let rules = terms[0]["matchExpressions"].to_string();
        assert!(rules.contains("zone") && rules.contains("kubernetes.io/arch"), "{terms}");
    }
}

#[test]
fn kueue_permissions_are_rendered_only_when_enabled() {
    let manifest = ["member", "manifest", "--hub=h", "--token=t", NAMESPACE];
    assert!(!objects(&run(Command::new(fluvial_bin()).args(manifest))).keys().any(|name| name.contains("kueue")));
    let ours = objects(&run(Command::new(fluvial_bin()).args(manifest).arg("--kueue")));
    let template = ["template", &deployed("chart"), NAMESPACE, "--set=hub=h,token=t,kueue=true"];
    let by_helm = objects(&run(Command::new(bed_bin("helm")).args(template)));
    for name in [r#""ClusterRole" "fluvial-kueue""#, r#""ClusterRoleBinding" "fluvial-kueue""#] {
        assert_eq!(by_helm[name], ours[name]);
    }
}

#[test]
fn charts_take_an_image_tag_refuse_what_cannot_work_and_name_unknown_values() {
    let folder = tempfile::tempdir().unwrap();
    for (name, prefix) in [("chart", "fluvial"), ("hub-chart", "hub"), ("multicluster", "multicluster")] {
        // Only an installation prints the notes, so a copy of the chart renders their warnings as an object.
        let chart = folder.path().join(name);
        run(Command::new("cp").args(["-rL", &deployed(name)]).arg(&chart));
        let notes = format!("{{kind: Notes, text: {{{{ include \"{prefix}.unknownValues\" . | quote }}}}}}");
        std::fs::write(chart.join("templates/notes.yaml"), notes).unwrap();
        let render = |values: &[&str]| {
            let mut helm = Command::new(bed_bin("helm"));
            helm.arg("template").arg(&chart).args(values);
            helm.args((name == "multicluster").then_some("--set=dispatcher.enabled=true"));
            stdout_of(helm.output().unwrap())
        };
        let text = render(&["--set=image.tag=1,replica=5,image.tga=2"]).unwrap();
        assert!(text.contains("image: \"fluvial:1\"") && !text.contains("map["), "{text}");
        let unknown: Vec<_> =
            text.split("the value ").skip(1).filter_map(|rest| rest.split_once(" is ignored")).collect();
        assert_eq!(unknown.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["replica", "image.tga"], "{name}");
        let refused = render(&[r#"--set-json=image={"tag":1.10}"#]).unwrap_err();
        assert!(refused.contains("tag"), "{refused}");
    }
}

#[test]
fn openshift_chooses_the_user_unless_the_values_do() {
    let openshift = "--api-versions=security.openshift.io/v1";
    let snapshots = "--set=snapshots.claim=c,snapshots.passwordSecret=p";
    let render = |chart: &str, options: &[&str]| {
        run(Command::new(bed_bin("helm")).args(["template", &deployed(chart)]).args(options))
    };
    for (chart, values) in [("hub-chart", snapshots), ("multicluster", "--set=dispatcher.enabled=true")] {
        assert!(render(chart, &[values]).contains("65532"), "{chart}");
        let adapted = render(chart, &[values, openshift]);
        assert!(adapted.contains("runAsNonRoot") && !adapted.contains("65532"), "{adapted}");
    }
    for (values, user) in [
        ("--set=podSecurityContext.runAsUser=1000", 1000),
        (r"--set=podAnnotations.openshift\.io/required-scc=nonroot-v2", 65532),
    ] {
        assert!(render("hub-chart", &[values, openshift]).contains(&format!(r#""runAsUser":{user}"#)), "{values}");
    }
}

// If the agent's node dies, this volume is detached only after six minutes, or when the node gets the taint
// `node.kubernetes.io/out-of-service`.
#[test]
fn a_size_gives_the_agent_a_claim_for_its_data() {
    let values = "hub=h,token=t,storage.size=100Gi,storage.className=fast";
    let rendered =
        run(Command::new(bed_bin("helm")).args(["template", &deployed("chart"), NAMESPACE, "--set", values]));
    let objects = objects(&rendered);
    let claim = &objects[r#""PersistentVolumeClaim" "fluvial-member""#]["spec"];
    assert_eq!(
        (&claim["resources"]["requests"]["storage"], &claim["storageClassName"]),
        (&json!("100Gi"), &json!("fast"))
    );
    let volumes =
        objects[r#""Deployment" "fluvial-member""#]["spec"]["template"]["spec"]["volumes"].as_array().unwrap();
    assert!(volumes.contains(&json!({ "name": "data", "persistentVolumeClaim": { "claimName": "fluvial-member" } })));
}
