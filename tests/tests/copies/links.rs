//! Links: migrations share their bandwidth, and plans include their cost.

use std::fs;
use std::time::Instant;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;
/// The number of files in each of the two datasets. Each file has one MiB.
const FILES: u64 = 60;

fn link(api: &Api, name: &str, spec: &Value) -> Result<String, String> {
    let object =
        json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": { "name": name }, "spec": spec });
    api.apply(&object.to_string())
}

/// Creates the datasets `one` and `two` on the disk of the cluster `onprem`, and the Storage `s3` of the cluster
/// `cloud`.
fn two_datasets(up: &Up, minio: &Minio) {
    minio.create_bucket("bucket");
    let api = &up.api;
    api.path_storage("disk", "onprem", &up.folder().join("source"));
    api.s3_storage("s3", "cloud", "bucket", minio);
    for (seed, name) in (0..).zip(["one", "two"]) {
        let folder = up.folder().join("source").join(name);
        fs::create_dir_all(&folder).unwrap();
        for file in 0..FILES {
            fs::write(folder.join(format!("{file}.bin")), tree::bytes(seed * FILES + file, 1 << 20)).unwrap();
        }
        api.path_dataset(name, &folder);
    }
}

/// Bytes that each of the two migrations has copied, and whether each has ended.
fn copied(api: &Api) -> [(u64, bool); 2] {
    ["one", "two"].map(|name| {
        let status = api.get("datamigrate", name).unwrap()["status"].clone();
        assert!(status["phase"] != "Failed", "{status}");
        (status["progress"]["bytesDone"].as_u64().unwrap_or(0), status["phase"] == "Complete")
    })
}

// A cap applies to the reads at the source, or to the compressed bytes of a relay. It does not apply to the comparison
// of files that the target already has, or to an agent that restarts while no hub is reachable. An agent without a hub
// does not slow down below 64 KiB/s. If windows overlap, the first applies.
// Promise: limits/cap
#[test]
fn two_migrations_over_one_link_share_its_bandwidth() {
    let minio = Minio::start();
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    two_datasets(&up, &minio);
    let cap = 20 * MIB;
    let spec = json!({ "from": "onprem", "to": "*", "bandwidthBytesPerSecond": cap, "egressPricePerGB": 0.09 });
    link(api, "egress", &spec).unwrap();
    link(api, "back", &json!({ "from": "cloud", "to": "onprem", "bandwidthBytesPerSecond": MIB })).unwrap();

    let rows = api.query("select * from links order by name").unwrap();
    let back = json!({ "name": "back", "from_place": "cloud", "to_place": "onprem",
        "bandwidth_bytes_per_second": MIB, "egress_price_per_gb": null });
    let egress = json!({ "name": "egress", "from_place": "onprem", "to_place": "*",
        "bandwidth_bytes_per_second": cap, "egress_price_per_gb": 0.09 });
    assert_eq!(rows, json!([back, egress]));
    let plan = api.fluvial(&["migrate", "one", "--to", "s3", "--dry-run", "-o", "json"]).unwrap();
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["seconds"], json!(3.0), "{plan}");
    assert!((plan["cost"].as_f64().unwrap() - 0.0056623).abs() < 1e-6, "{plan}");
    let output = api.fluvial(&["migrate", "one", "--to", "s3", "--dry-run"]).unwrap();
    assert!(output.contains("At least:   3.0 s") && output.contains("link egress carries"), "{output}");

    let started = Instant::now();
    api.begin_migration("one", "one", "s3");
    api.begin_migration("two", "two", "s3");
    wait_for(DEADLINE, "both migrations", || {
        let [(one, one_ended), (two, two_ended)] = copied(api);
        // Allow 6 MiB above the bandwidth cap: each migration may be one file ahead and have a burst saved up, and the
        // first uses the whole cap until the second is accounted for.
        let max = cap * u64::try_from(started.elapsed().as_millis()).unwrap() / 1000 + 6 * MIB;
        assert!(one + two <= max, "{one} + {two} bytes exceed the limit of {max}");
        if one_ended && two_ended { Ok(()) } else { Err((one, two)) }
    });
    let min = 2.0 * 3.0 * 0.9;
    assert!(
        started.elapsed().as_secs_f64() >= min,
        "took only {:?} for a transfer that needs six seconds at the rate limit",
        started.elapsed()
    );
    // Scheduling now finds a local copy in each cluster, with no transfer over the link.
    let suited = api.fluvial(&["schedule", "explain", "one", "-o", "json"]).unwrap();
    let suited: Value = serde_json::from_str(&suited).unwrap();
    for (cluster, source) in [("cloud", "its own copy in s3"), ("onprem", "its own mounts")] {
        let of = suited.as_array().unwrap().iter().find(|of| of["cluster"] == cluster).unwrap();
        assert!(of["fits"] == true && of["cost"].is_null() && of.to_string().contains(source), "{suited}");
    }
}

// Promise: limits/cap
#[test]
fn migrations_on_a_thin_link_run_side_by_side_and_speed_up_when_it_is_raised() {
    let minio = Minio::start();
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    two_datasets(&up, &minio);
    let capped = |cap: u64| json!({ "from": "onprem", "to": "cloud", "bandwidthBytesPerSecond": cap });
    // At this rate the first migration would end after four minutes and the second after eight, long after the test's
    // deadlines.
    link(api, "thin", &capped(MIB / 4)).unwrap();
    api.begin_migration("one", "one", "s3");
    api.begin_migration("two", "two", "s3");
    wait_for(DEADLINE, "both migrations to be midway", || {
        let done = copied(api);
        if done.iter().all(|(bytes, _)| (1..FILES * MIB).contains(bytes)) { Ok(()) } else { Err(done) }
    });

    link(api, "thin", &capped(1 << 30)).unwrap();

    wait_for(DEADLINE, "the higher limit to take effect", || {
        let done = copied(api);
        if done.iter().all(|(_, has_ended)| *has_ended) { Ok(()) } else { Err(done) }
    });
    let starts = api.query("select count(*) as n from operations where phase = 'Complete'").unwrap();
    assert_eq!(starts, json!([{ "n": 2 }]));
}

#[test]
fn invalid_links_are_rejected_naming_the_field() {
    let up = Up::start(1, &["a"]);
    for (spec, named) in [
        (json!({ "to": "b" }), "spec.from"),
        (json!({ "from": "a", "to": "B_" }), "spec.to"),
        (json!({ "from": "cloud:", "to": "b" }), "spec.from"),
        (json!({ "from": "a", "to": "a" }), "spec.to"),
        (json!({ "from": "a", "to": "b", "bandwidthBytesPerSecond": 1000 }), "spec.bandwidthBytesPerSecond"),
        (json!({ "from": "a", "to": "b", "egressPricePerGB": -0.5 }), "spec.egressPricePerGB"),
    ] {
        let refused = link(&up.api, "bad", &spec).unwrap_err();
        assert!(refused.contains(named), "{spec}: {refused}");
    }
    assert_eq!(up.api.query("select count(*) as n from links").unwrap(), json!([{ "n": 0 }]));
    link(&up.api, "good", &json!({ "from": "cloud:aws", "to": "*" })).unwrap();
}
