//! The files of `deploy/monitoring` in a real Prometheus, while a cluster, a disk and two hubs fail.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use fluvial_model::fleet::metrics::families::{AGENT, COMMON, FLEET, HUB};
use fluvial_tests::bed::{bed_bin, free_port};
use fluvial_tests::federation::{Federation, Process, stdout_of};
use fluvial_tests::kubernetes::deployed;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const LONG: Duration = Duration::from_secs(100);

fn read(file: &str) -> String {
    fs::read_to_string(deployed(&format!("monitoring/{file}"))).unwrap()
}

/// The values of every field `expr`.
fn expressions(value: &Value) -> Vec<String> {
    match value {
        Value::Array(items) => items.iter().flat_map(expressions).collect(),
        Value::Object(fields) => match fields.get("expr") {
            Some(expression) => vec![expression.as_str().unwrap().replace("$__rate_interval", "1m")],
            None => fields.values().flat_map(expressions).collect(),
        },
        _ => Vec::new(),
    }
}

fn all_expressions() -> Vec<String> {
    let files = ["alerts.yaml", "fluvial-fleet.json", "fluvial-agents.json"];
    files.iter().flat_map(|file| expressions(&serde_yaml_ng::from_str(&read(file)).unwrap())).collect()
}

#[test]
fn rules_and_dashboards_name_only_metrics_and_labels_that_exist() {
    let promtool = bed_bin("prometheus").canonicalize().unwrap().with_file_name("promtool");
    let checked = Command::new(promtool).args(["check", "rules", &deployed("monitoring/alerts.yaml")]).output();
    assert!(stdout_of(checked.unwrap()).unwrap().contains("SUCCESS"));
    let families = [COMMON, HUB, FLEET, AGENT].concat();
    let all = all_expressions();
    assert!(all.len() > 30);
    for expression in all {
        let words = expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let mut labels = vec!["job", "instance", "le"];
        for name in words.filter(|word| word.starts_with("fluvial_") || word.starts_with("process_")) {
            let family = families.iter().find(|family| family.name == name.trim_end_matches("_bucket"));
            labels.extend(family.unwrap_or_else(|| panic!("there is no metric {name}")).labels);
        }
        let lists = |open: &'static str, close: char| {
            expression.split(open).skip(1).map(move |rest| rest.split(close).next().unwrap())
        };
        for term in lists("{", '}').chain(lists("by (", ')')).flat_map(|list| list.split(',')) {
            assert!(labels.contains(&term.trim().split(['=', '!']).next().unwrap()), "{term} in {expression}");
        }
    }
}

// Backups of etcd do not count as hub snapshots, nor do snapshots that were saved without a majority or with
// `--data-dir`.
#[test]
fn alerts_about_the_data_fire_only_for_series_that_show_a_fault() {
    // Each case has an alert, its time series, a healthy value, and a value that must fire the alert. The rules are
    // evaluated 40 days after the Unix epoch.
    let cases = [
        ("FluvialDatasetsAtRisk", "fluvial_datasets_at_risk", 0, 6),
        ("FluvialTagsAtRisk", "fluvial_tags_at_risk", 0, 1),
        ("FluvialStorageUnreachable", r#"fluvial_storages{state="Unreachable"}"#, 0, 1),
        ("FluvialCopyDamaged", r#"fluvial_copies{state="Missing"}"#, 0, 1),
        ("FluvialOperationStuck", r#"fluvial_stuck_operations{kind="DataMigrate"}"#, 0, 1),
        ("FluvialScheduleFailing", r#"fluvial_failing_schedules{kind="DataBackup"}"#, 0, 1),
        ("FluvialHubSnapshotOld", "fluvial_last_hub_snapshot_timestamp_seconds", 3_400_000, 0),
        ("FluvialBackupOld", "fluvial_last_backup_timestamp_seconds", 0, 1),
        ("FluvialCheckOld", "fluvial_last_check_timestamp_seconds", 0, 1),
    ];
    let tests = [0, 1].map(|firing| {
        let series = cases.map(|(_, series, sound, faulty)| {
            json!({ "series": series, "values": format!("{}+0x10", if firing == 0 { sound } else { faulty }) })
        });
        let expected = cases.map(|(alert, ..)| {
            let expr = format!(r#"count(ALERTS{{alertname="{alert}",alertstate="firing"}}) or vector(0)"#);
            json!({ "expr": expr, "eval_time": "40d", "exp_samples": [{ "labels": "{}", "value": firing }] })
        });
        json!({ "interval": "4d", "input_series": series, "promql_expr_test": expected })
    });
    let all =
        json!({ "rule_files": [deployed("monitoring/alerts.yaml")], "evaluation_interval": "4d", "tests": tests });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, all.to_string()).unwrap();
    let promtool = bed_bin("prometheus").canonicalize().unwrap().with_file_name("promtool");
    stdout_of(Command::new(promtool).args(["test", "rules"]).arg(file.path()).output().unwrap()).unwrap();
}

#[test]
fn alerts_fire_for_a_lost_cluster_a_full_disk_and_two_stopped_hubs() {
    let mut fleet = Federation::start_on_disks(3);
    let api = fleet.api.clone();
    let folder = fleet.folder().to_owned();
    let agent = format!("127.0.0.1:{}", free_port());
    fleet.member_arguments = vec![format!("--metrics-listen={agent}")];
    fleet.add_member("a");
    api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    tree::make(&folder.join("source"), 1, 5, 100);
    api.path_dataset("photos", &folder.join("source"));
    api.path_storage("disk", "a", &folder.join("disk"));
    api.fluvial(&["sync", "photos", "--to", "disk", "--wait"]).unwrap();
    let scraper: Value =
        serde_yaml_ng::from_str(&api.fluvial(&["user", "create", "prometheus", "--token"]).unwrap()).unwrap();
    api.kubectl(&["create", "clusterrolebinding", "p", "--clusterrole=fluvial:metrics", "--user=prometheus"]).unwrap();

    // Use the shipped alert rules without their `for:` delays, so that alerts fire immediately.
    let rules: String =
        read("alerts.yaml").lines().filter(|line| !line.contains("  for: ")).map(|line| format!("{line}\n")).collect();
    fs::write(folder.join("alerts.yaml"), rules).unwrap();
    let hubs: Vec<_> = fleet.urls.iter().map(|url| url.replace("https://", "")).collect();
    let settings = json!({
        "global": { "scrape_interval": "3s", "evaluation_interval": "1s" },
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [
            {
                "job_name": "fluvial-hubs", "scheme": "https", "tls_config": { "ca_file": fleet.hub_dir(1).join("ca.pem") },
                "authorization": { "credentials": scraper["users"][0]["user"]["token"] }, "static_configs": [{ "targets": hubs }],
            },
            { "job_name": "fluvial-agents", "static_configs": [{ "targets": [agent] }] },
        ],
    });
    fs::write(folder.join("prometheus.yaml"), settings.to_string()).unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let mut server = Command::new(bed_bin("prometheus"));
    server.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=series", "--web.listen-address", &address]);
    let _server = Process::start(server.current_dir(&folder), &folder.join("prometheus.log"));
    let client = ureq::Agent::new_with_config(ureq::Agent::config_builder().proxy(None).build());
    let query = |expression: &str| {
        let answer = client.get(format!("http://{address}/api/v1/query")).query("query", expression).call();
        let answer = answer
            .and_then(|mut answer| answer.body_mut().read_to_string())
            .map_err(|e| format!("{expression}: {e}"))?;
        Ok::<_, String>(serde_json::from_str::<Value>(&answer).unwrap()["data"]["result"].as_array().unwrap().clone())
    };
    // Ignore the agent's disk alerts: it uses this machine's disk, which may really be nearly full.
    let firing = || {
        let alerts =
            query(r#"ALERTS{alertstate="firing"} unless ALERTS{alertname=~"FluvialDisk.*",job="fluvial-agents"}"#)?;
        Ok::<BTreeSet<_>, String>(
            alerts.iter().map(|alert| alert["metric"]["alertname"].as_str().unwrap().to_owned()).collect(),
        )
    };
    let until_firing = |expected: &[&str]| {
        wait_for(LONG, &format!("the alerts {expected:?}"), || {
            let firing = firing()?;
            if expected.iter().all(|name| firing.contains(*name)) { Ok(()) } else { Err(format!("{firing:?}")) }
        });
    };
    until_firing(&["FluvialHubSnapshotOld"]);
    let file = folder.join("hubs.snapshot");
    let password = folder.join("password");
    fs::write(&password, "correct horse battery").unwrap();
    let password = format!("file:{}", password.display());
    api.fluvial(&["hub", "snapshot", "save", file.to_str().unwrap(), "--password", &password]).unwrap();
    wait_for(LONG, "a sound fleet to raise no alert", || {
        let up = query("up == 1")?.len();
        let firing = firing()?;
        if up == 4 && firing.is_empty() {
            Ok(())
        } else {
            Err(format!("{up} targets, {firing:?}: {}", fleet.log("prometheus")))
        }
    });
    for expression in all_expressions() {
        query(&expression).unwrap();
    }
    let diagnosis = || String::from_utf8(api.command().arg("doctor").output().unwrap().stdout).unwrap();

    fleet.kill_member("a");
    fleet.disks[0].leave(8);
    until_firing(&["FluvialClusterUnreachable", "FluvialAgentDown", "FluvialDiskAlmostFull"]);
    until_firing(&["FluvialHubLowOnSpace", "FluvialHubRefusesWrites"]);
    until_firing(&["FluvialStorageUnreachable", "FluvialDatasetsAtRisk"]);
    let said = diagnosis();
    assert!(said.contains("Storage disk: ") && said.contains("dataset default/photos: no copy"), "{said}");
    assert!(said.contains("cluster a: it is Unreachable") && said.contains("hub-1: the disk of"), "{said}");

    fleet.kill_hub(2);
    fleet.kill_hub(3);
    until_firing(&["FluvialHubDown", "FluvialNoLeader"]);
    let said = diagnosis();
    assert!(said.contains("there is no leader") && said.contains("fluvial hub remove hub-3"), "{said}");
}
