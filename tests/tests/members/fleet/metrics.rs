//! `/metrics` of hubs and agents, and its reference page.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use fluvial_model::fleet::metrics::families::{AGENT, COMMON, DATASET, FLEET, HUB};
use fluvial_model::fleet::metrics::{Family, Kind};
use fluvial_tests::bed::free_port;
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::mount::Mounted;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

#[test]
fn the_reference_page_is_generated_from_the_code_and_names_follow_the_conventions() {
    const MARKER: &str = "<!-- Generated from model/src/fleet/metrics/families.rs; do not edit below. -->\n";
    const BOUNDED: &[&str] = &[
        "code",
        "dataset_uid",
        "engine",
        "from",
        "kind",
        "medium",
        "member",
        "phase",
        "protocol",
        "result",
        "role",
        "state",
        "storage",
        "version",
    ];
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/metrics.md");
    let page = fs::read_to_string(&path).unwrap();
    let mut expected = format!("{}{MARKER}", page.split_once(MARKER).unwrap().0);
    let sections = [
        ("Every process", COMMON),
        ("Hub", HUB),
        ("Fleet", FLEET),
        ("Agent and node", AGENT),
        ("Each cached dataset", DATASET),
    ];
    for (title, families) in sections {
        writeln!(expected, "\n### {title}\n| metric | type | labels | meaning |\n|---|---|---|---|").unwrap();
        for Family { name, kind, labels, help } in families {
            assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
            assert!(name.starts_with("fluvial_") || name.starts_with("process_"), "{name}");
            assert!(
                labels.iter().all(|label| BOUNDED.contains(label)),
                "a label of {name} may have unbounded cardinality"
            );
            writeln!(expected, "| `{name}` | {} | {} | {help} |", kind.as_str(), labels.join(", ")).unwrap();
        }
    }
    if std::env::var_os("FLUVIAL_UPDATE_DOCS").is_some() {
        return fs::write(path, expected).unwrap();
    }
    assert!(page == expected, "docs/reference/metrics.md is out of date: run this test with FLUVIAL_UPDATE_DOCS=1");
}

/// Waits for a scrape with every one of `families` and `lines`.
#[track_caller]
fn wait_for_metrics(scrape: impl Fn() -> Result<String, String>, families: &[Family], lines: &[&str]) {
    wait_for(DEADLINE, "the expected metrics", || {
        let text = scrape()?;
        assert!(!text.contains("photos"), "a dataset name appears in the metrics: {text}");
        let complete = families.iter().all(|family| text.matches(&format!("# TYPE {} ", family.name)).count() == 1)
            && lines.iter().all(|expected| text.lines().any(|line| line == *expected));
        if complete { Ok(()) } else { Err(text) }
    });
}

#[test]
fn hubs_and_agents_serve_metrics_to_authorized_callers() {
    let mut federation = Federation::start(1, &[]);
    let api = federation.api.clone();
    let folder = federation.folder().to_owned();
    let address = format!("127.0.0.1:{}", free_port());
    let token_file = folder.join("token");
    fs::write(&token_file, "first\n").unwrap();
    federation.member_arguments =
        vec![format!("--metrics-listen={address}"), format!("--metrics-token-file={}", token_file.display())];
    federation.add_member("a");
    api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    tree::make(&folder.join("source"), 1, 5, 100);
    api.path_dataset("photos", &folder.join("source"));
    api.path_storage("disk", "a", &folder.join("disk"));
    api.begin_migration("move-photos", "photos", "disk");
    api.fluvial(&["sync", "photos", "--to", "disk", "--follow"]).unwrap();
    // Create a mount that fails, because its directory is not empty.
    api.apply(&format!(
        "apiVersion: fluvial.io/v1alpha1\nkind: DatasetMount\nmetadata: {{name: photos}}\n\
         spec: {{dataset: photos, cluster: a, directory: {}}}",
        folder.join("source").display()
    ))
    .unwrap();

    let scraper = Api { kubeconfig: folder.join("scraper") };
    api.fluvial(&["user", "create", "prometheus", "-f", scraper.kubeconfig.to_str().unwrap()]).unwrap();
    let hub = || scraper.kubectl(&["get", "--raw", "/metrics"]);
    assert!(hub().unwrap_err().contains("Forbidden"));
    api.kubectl(&["create", "clusterrolebinding", "p", "--clusterrole=fluvial:metrics", "--user=prometheus"]).unwrap();
    let lines = [
        "fluvial_hub_is_leader 1",
        "fluvial_hub_catalog_up 1",
        r#"fluvial_clusters{state="Ready"} 1"#,
        r#"fluvial_operations{kind="DataMigrate",phase="Complete"} 1"#,
    ];
    wait_for_metrics(hub, &[COMMON, HUB, FLEET].concat(), &lines);
    assert!(scraper.kubectl(&["get", "datasets"]).unwrap_err().contains("Forbidden"));

    let agent = |token: &str| {
        let client = ureq::Agent::new_with_config(ureq::Agent::config_builder().proxy(None).build());
        let request =
            client.get(format!("http://{address}/metrics")).header("authorization", format!("Bearer {token}"));
        request.call().and_then(|mut response| response.body_mut().read_to_string()).map_err(|error| error.to_string())
    };
    let lines = [
        r#"fluvial_agent_connection_state{state="connected"} 1"#,
        r#"fluvial_agent_failing_assignments{kind="mount"} 1"#,
    ];
    // This agent runs no engine, so it does not export the metrics of engine restarts.
    let mut families = [COMMON, AGENT].concat();
    families.retain(|family| family.labels != ["engine"]);
    wait_for_metrics(|| agent("first"), &families, &lines);
    fs::write(&token_file, "second").unwrap();
    for wrong in ["", "first"] {
        assert!(agent(wrong).unwrap_err().contains("401"));
    }
    federation.kill_hub(1);
    wait_for_metrics(|| agent("second"), &families, &[r#"fluvial_agent_connection_state{state="connected"} 0"#]);
}

#[test]
fn a_dataset_has_metrics_under_its_uid_for_as_long_as_it_is_cached() {
    let mut federation = Federation::start(1, &[]);
    let api = federation.api.clone();
    let folder = federation.folder().to_owned();
    let address = format!("127.0.0.1:{}", free_port());
    federation.member_arguments = vec![format!("--metrics-listen={address}")];
    federation.add_member("a");
    let source = folder.join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), tree::bytes(1, 1_500_000)).unwrap();
    api.fluvial(&["dataset", "create", "photos", "--wait", "--mount", source.to_str().unwrap()]).unwrap();
    let dataset = api.get("dataset", "photos").unwrap();
    let uid = dataset["metadata"]["uid"].as_str().unwrap();
    let scrape = || {
        let client = ureq::Agent::new_with_config(ureq::Agent::config_builder().proxy(None).build());
        let request = client.get(format!("http://{address}/metrics"));
        request.call().and_then(|mut response| response.body_mut().read_to_string()).map_err(|error| error.to_string())
    };

    // One mount alone might answer the second open from a file that it still holds.
    let mounts = ["first", "second"].map(|name| Mounted::new(&api, "photos", folder.join(name)));
    for (hits, mount) in mounts.iter().enumerate() {
        fs::read(mount.directory.join("file")).unwrap();
        let lines = [
            format!(r#"fluvial_agent_dataset_opens_total{{dataset_uid="{uid}",result="hit"}} {hits}"#),
            format!(r#"fluvial_agent_dataset_opens_total{{dataset_uid="{uid}",result="miss"}} 1"#),
            format!(r#"fluvial_agent_dataset_source_bytes_total{{dataset_uid="{uid}"}} 1500000"#),
            format!(r#"fluvial_agent_dataset_unused_bytes_total{{dataset_uid="{uid}"}} 0"#),
        ];
        wait_for_metrics(scrape, DATASET, &lines.each_ref().map(String::as_str));
    }

    for mount in mounts {
        mount.end(&api);
    }
    api.fluvial(&["dataset", "delete", "photos"]).unwrap();
    wait_for(DEADLINE, "the end of the dataset's series", || match scrape() {
        Ok(text) if !text.contains(uid) => Ok(()),
        other => Err(other),
    });
}
