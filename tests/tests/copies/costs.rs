//! Tests cost limits and syncs to several targets, and compares transfer plans with the traffic that the servers count.

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::machines::proxy::Proxy;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options_at;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const FILE: usize = 100_000;
/// The total bytes of the ten test files. Their egress from a cloud costs 1.00.
const TOTAL: u64 = 1_000_000;

/// Runs a command that must exit with `code` and print `expected`.
#[track_caller]
fn run(api: &Api, line: &str, code: i32, expected: &str) -> String {
    let output = api.command().args(line.split(' ')).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && text.contains(expected), "`{line}`: {}\n{text}", output.status);
    text
}

fn apply(api: &Api, kind: &str, name: &str, spec: &Value) {
    let group = if kind == "DataMigrate" { "data.fluid.io" } else { "fluvial.io" };
    let object =
        json!({ "apiVersion": format!("{group}/v1alpha1"), "kind": kind, "metadata": { "name": name }, "spec": spec });
    api.apply(&object.to_string()).unwrap();
}

#[track_caller]
fn assert_close(counted: u64, planned: u64, what: &str) {
    // The tolerance covers what plans leave out: probe files and ownership records of a few hundred bytes each, and the
    // copy's description with its manifest.
    assert!(counted.abs_diff(planned) <= planned / 20 + 12_000, "{counted} counted, {planned} planned: {what}");
}

/// A fixture with two proxies that count traffic. The dataset `d` is behind `source`, and the Storages `one` and `two`
/// of the cluster `aws` are behind `target`.
struct Clouds {
    up: Up,
    minio: Minio,
    source: Proxy,
    target: Proxy,
}

impl Clouds {
    fn start() -> Self {
        let up = Up::start(1, &["aws", "gcp"]);
        let minio = Minio::start();
        let api = &up.api;
        let source = Proxy::start(&minio.endpoint);
        let target = Proxy::start(&minio.endpoint);
        for cloud in ["aws", "gcp"] {
            api.kubectl(&["label", "cluster", cloud, &format!("fluvial.io/cloud={cloud}")]).unwrap();
            apply(
                api,
                "Link",
                cloud,
                &json!({ "from": format!("cloud:{cloud}"), "to": "*", "egressPricePerGB": 1000 }),
            );
            minio.create_bucket(cloud);
        }
        (0..10).for_each(|n| minio.put_object("gcp", &format!("d/{n}"), &tree::bytes(n, FILE)));
        api.s3_dataset_at("d", "gcp/d", &minio, &source.endpoint);
        run(api, "dataset set-source d --cloud gcp --wait", 0, "");
        for name in ["one", "two"] {
            api.s3_storage_at(name, "aws", &format!("aws/{name}"), &minio, &target.endpoint);
        }
        Self { up, minio, source, target }
    }

    /// Plans and runs a command, and compares the plan with the servers' counts. `egress` bytes must leave the source.
    #[track_caller]
    fn as_planned(&self, line: &str, egress: u64) -> Value {
        let plan: Value =
            serde_json::from_str(&run(&self.up.api, &format!("{line} --dry-run -o json"), 0, "")).unwrap();
        let planned = |kinds: &[&str], cloud: &str| {
            let is_meant =
                |leg: &&Value| kinds.iter().any(|kind| leg["kind"] == *kind) && leg["from"]["cloud"] == cloud;
            plan["legs"].as_array().unwrap().iter().filter(is_meant).map(|leg| leg["bytes"].as_u64().unwrap()).sum()
        };
        self.source.take_requests();
        self.target.take_requests();
        run(&self.up.api, &format!("{line} --wait"), 0, "");
        self.up.api.until_described("d");
        let what = format!("{line}: {plan:#}");
        assert_eq!(planned(&["read"], "gcp"), egress, "{what}");
        assert_close(self.source.take_bytes(), egress, &what);
        assert_close(self.target.take_uploaded(), planned(&["write"], "aws"), &what);
        assert_close(self.target.take_bytes(), planned(&["read", "read-back"], "aws"), &what);
        plan
    }

    fn change(&self, seed: u64) -> Vec<u8> {
        let bytes = tree::bytes(seed, FILE);
        self.minio.put_object("gcp", "d/3", &bytes);
        bytes
    }
}

// The legs are `read` for files that are copied or compared, `relay` between agents, `write` for added and changed
// files, `read-back` to compare existing files and to verify without a store's checksums, and `server-side` if the
// store copies the objects itself.
// Limits: a plan also leaves out the storage of restored objects, and retrieval fees for verifications, for the target
// and through a relay. Nor does it count work that only shows during the copy: reading back from a store that ignores
// checksums, copying after a refused server-side copy, and writing a file that a comparison finds different.
#[test]
fn plans_have_the_bytes_and_requests_that_the_servers_count() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    let create = "storage create three --uri s3://aws/three --cluster aws --region north --price-per-thousand-writes 1000 --no-check";
    api.fluvial_with(&Vec::from_iter(create.split(' ')), &s3_options_at(&clouds.minio, &clouds.target.endpoint))
        .unwrap();
    api.until_checked("three");
    run(api, "migrate d --to three --dry-run", 0, "Costs:      13.00");
    let places = api
        .query("select cloud, region from storages where name = 'three' union all select cloud, region from sources");
    assert_eq!(places.unwrap(), json!([{ "cloud": "aws", "region": "north" }, { "cloud": "gcp", "region": null }]));

    (0..90).for_each(|n| clouds.minio.put_object("gcp", &format!("d/small/{n}"), b"x"));
    let plan = clouds.as_planned("migrate d --to one --verify read-back", TOTAL + 90);
    for (planned, server) in plan["requests"].as_array().unwrap().iter().zip([&clouds.source, &clouds.target]) {
        let planned = planned["reads"].as_u64().unwrap() + planned["writes"].as_u64().unwrap();
        let counted = server.take_requests();
        assert!(counted.abs_diff(planned) <= 13, "{counted} requests, {planned} planned");
    }
    assert_eq!(clouds.as_planned("migrate d --to two --max-cost 0", 0)["route"], "server-side");
    clouds.change(100);
    clouds.as_planned("migrate d --to one", FILE as u64);
    clouds.as_planned("sync d --to two --max-cost 0", 0);
}

#[test]
fn several_targets_cross_the_priced_link_once() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    apply(api, "Quota", "q", &json!({ "monthlyCost": 100 }));
    run(api, "sync d --to one --to one", 1, "named twice");
    run(api, "sync d --to one --to nowhere", 1, "spec.to.storages[1].name");
    run(api, "sync d --to one --to two --dry-run", 0, "two, after one");
    run(api, "sync d --to one --to two --max-cost 0.9 --wait", 1, "1.00 exceeds");
    clouds.as_planned("sync d --to one --to two --max-cost 1", TOTAL);
    assert_eq!(api.get("quota", "q").unwrap()["status"]["cost"], 1.0);
    let quotas = run(api, "get quota", 0, "MONTHLY-COST");
    assert!(quotas.split_whitespace().collect::<Vec<_>>().windows(2).any(|pair| pair == ["100.0", "1.0"]), "{quotas}");
    let changed = clouds.change(100);
    clouds.as_planned("sync d --to one --to two --max-cost 0.1", FILE as u64);
    assert_eq!(clouds.minio.get_object("aws", "two/d/3"), changed);
    clouds.as_planned("sync d --to two --to one --max-cost 0", 0);
    clouds.change(101);
    clouds.as_planned("sync d --to two --to one", FILE as u64);

    run(api, "sync d --to one --to two --follow --interval 1s --name f --wait", 0, "Following");
    let changed = clouds.change(102);
    wait_for(DEADLINE, "the change", || (clouds.minio.get_object("aws", "two/d/3") == changed).then_some(()).ok_or(()));
    run(api, "op cancel f", 0, "");
    assert_eq!(api.ended("f").0, "Cancelled");
    assert_close(clouds.source.take_bytes(), FILE as u64, "a follower");
    clouds.change(103);
    clouds.target.take_bytes();
    clouds.target.take_uploaded();
    clouds.as_planned("migrate d --to one --to two", TOTAL);
}

// `status.targets` names the DataMigrate of each target. If one fails, the operation fails as `Incomplete`, and
// `migrate --mode move` removes no other copies.
#[test]
fn a_failed_target_loses_no_other_and_stops_a_move_from_removing() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    let homes = || {
        api.query(
            "select group_concat(storage) as all_of from (select storage from homes where state = 'Ready' order by 1)",
        )
        .unwrap()[0]["all_of"]
            .clone()
    };
    api.s3_storage("bad", "aws", "no-such-bucket", &clouds.minio);
    api.path_storage("old", "gcp", &clouds.up.folder().join("old"));
    run(api, "migrate d --to old --max-cost 0 --wait", 0, "");
    clouds.source.take_bytes();
    run(
        api,
        "migrate d --to bad --to one --to two --mode move --max-cost 1.5 --wait",
        1,
        "1 of 3 targets failed: bad: Failed",
    );
    assert_eq!(homes(), "old,one,two");
    assert_close(clouds.source.take_bytes(), TOTAL, "three targets");
    run(api, "migrate d --to one --to two --mode move --wait", 0, "is being removed");
    assert_eq!(homes(), "one,two");

    // A repair succeeds with a monthly budget of zero, although its bytes cross a Link that has a price.
    apply(api, "Quota", "q", &json!({ "monthlyCost": 0 }));
    run(api, "delete storage two --remove-copies", 0, "keeps the old versions");
    let key = format!("{}/3", api.home("d", "one").strip_prefix("s3://aws/").unwrap());
    clouds.minio.put_object("aws", &key, b"rotten");
    run(api, "verify d --repair", 0, "1 repaired");
}

#[test]
fn a_second_operation_reads_the_copy_that_the_first_is_making() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    api.path_storage("disk", "aws", &clouds.up.folder().join("disk"));
    clouds.minio.hang();
    run(api, "migrate d --to one --to two --name first", 0, "");
    let has = |text: &'static str| move |message: &Value| message.as_str().is_some_and(|shown| shown.contains(text));
    api.wait_until("datamigrate", "first", "/status/targets/0/reason", has("Planning"));
    api.begin_migration("second", "d", "disk");
    api.wait_until("datamigrate", "second", "/status/message", has("will be cheaper to read"));
    run(api, "migrate d --to two", 1, "is being migrated");
    clouds.minio.resume();
    api.complete("first");
    api.complete("second");
    assert_close(clouds.source.take_bytes(), TOTAL, "two operations");
}

// Between buckets, a copy in a directory is not preferred, since it lacks the objects' attributes. If the chosen copy
// is damaged, the operation fails, and the next one reads another.
#[test]
fn a_cheaper_copy_that_is_damaged_is_not_tried_again() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    run(api, "sync d --to one --wait", 0, "");
    clouds.minio.put_object("aws", "one/d/3", b"overwritten");
    run(api, "sync d --to two --wait", 1, "the copy in one is damaged");
    run(api, "sync d --to two --wait", 0, "is up to date");
}

#[test]
fn the_parts_are_paused_and_deleted_with_their_operation() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    let until = |phases: Value| {
        wait_for(DEADLINE, "the phases", || {
            let found = api.query("select group_concat(phase) as phases from operations").unwrap();
            if found[0]["phases"] == phases { Ok(()) } else { Err(found) }
        })
    };
    clouds.minio.hang();
    run(api, "sync d --to one --to two --name all", 0, "");
    api.wait_until("datamigrate", "all", "/status/phase", |phase| phase == "Executing");
    run(api, "op pause all", 0, "");
    until(json!("Paused,Paused"));
    run(api, "delete datamigrate all", 0, "");
    until(Value::Null);
    clouds.minio.resume();
}

// Promise: limits/budget
#[test]
fn imports_are_charged_and_an_unknown_cost_passes_no_limit() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    run(api, "dataset set-source d --cloud= --wait", 0, "");
    run(api, "migrate d --to one --max-cost 1000 --wait", 1, "nothing says where s3://gcp/d is");
    clouds.minio.put_object("aws", "one/into/first", b"x");
    api.s3_dataset_at("into", "aws/one/into", &clouds.minio, &clouds.target.endpoint);
    apply(api, "Quota", "q", &json!({ "monthlyCost": 1.5 }));
    let source = &api.get("dataset", "d").unwrap()["spec"]["mounts"][0];
    for (name, cloud, expected) in
        [("a", "", "the cost is unknown"), ("b", "gcp", "verified"), ("c", "gcp", "has 0.50 left")]
    {
        let from = json!({ "uri": "s3://gcp/d", "cloud": cloud, "options": source["options"], "encryptOptions": source["encryptOptions"] });
        let to = json!({ "dataset": { "name": "into", "path": format!("{name}/d") } });
        apply(api, "DataMigrate", name, &json!({ "from": { "externalStorage": from }, "to": to }));
        run(api, &format!("op wait {name}"), i32::from(name != "b"), expected);
    }
    assert_close(clouds.source.take_bytes(), TOTAL, "one import");
}

// Each pass is charged separately. A follower ends with `OverBudget` if one would exceed a Quota's `monthlyCost`.
#[test]
fn a_follower_is_charged_for_each_pass_and_ends_when_the_months_budget_is_used_up() {
    let clouds = Clouds::start();
    let api = &clouds.up.api;
    // Copying all ten objects costs 1.00.
    apply(api, "Quota", "q", &json!({ "monthlyCost": 1.5 }));
    run(api, "sync d --to one --follow --interval 1s --name follower --wait", 0, "Following");
    (0..10).for_each(|n| clouds.minio.put_object("gcp", &format!("d/{n}"), &tree::bytes(100 + n, FILE)));
    api.wait_until("datamigrate", "follower", "/status/phase", |phase| phase == "Failed");
    assert_eq!(api.get("datamigrate", "follower").unwrap()["status"]["reason"], "OverBudget");
}

#[test]
fn a_downloaded_sparse_file_takes_no_space_for_its_holes() {
    let up = Up::start(1, &["a"]);
    let source = up.folder().join("source");
    let copy = up.folder().join("copy");
    fs::create_dir(&source).unwrap();
    let file = fs::File::create(source.join("image")).unwrap();
    file.write_all_at(&tree::bytes(1, 10_000), 3_000_001).unwrap();
    file.set_len(8_000_003).unwrap();
    up.api.path_dataset("d", &source);
    run(&up.api, &format!("dataset cp d:image {}", copy.display()), 0, "");
    assert!(fs::read(&copy).unwrap() == fs::read(source.join("image")).unwrap());
    assert!(copy.metadata().unwrap().blocks() < 1000);
}
