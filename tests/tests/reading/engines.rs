//! External engines on hosts, with their real programs: apply, bind, load, read back, kill, scale, edit, remove.

mod failures;
mod fleet;
mod passthrough;
mod proprietary;

use std::fs;
use std::io::ErrorKind;
use std::process::Command;

use fluvial_tests::bed::free_port;
use fluvial_tests::engines::{self, mount, object, s3_mount, tier};
use fluvial_tests::federation::{Process, stdout_of};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::postgres::Postgres;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use self::fleet::{BYTES, DEADLINE, Fleet, local_volume, writable, write_files};

/// An AlluxioRuntime whose JVMs start quickly.
fn alluxio() -> Value {
    json!({ "jvmOptions": ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"], "tieredstore": tier("SSD", "256Mi") })
}

// MySQL, TiKV and etcd take no certificate files, and the last two no password. A load fills every worker's cache,
// unless less than `free-space-ratio` (0.1) of its disk is free.
#[test]
fn juicefs_formats_writes_loads_recovers_and_scales() {
    let mut fleet = Fleet::start(&["a", "n1"]);
    let port = free_port().to_string();
    let password = "it's $ecret";
    let mut redis = Command::new("redis-server");
    redis.args(["--bind", "127.0.0.1", "--port", &port, "--save", "", "--requirepass", password]);
    let _redis = Process::start(&mut redis, &fleet.federation.folder().join("redis.log"));
    let set_password = |encoded: &str| {
        let url = format!("redis://:{encoded}@127.0.0.1:{port}/1");
        fleet.apply(&engines::secret(&fleet.minio, &[("metaurl", &url), ("password", password)]));
    };
    let store = json!({ "storage": "minio", "bucket": format!("{}/data", fleet.minio.endpoint) });
    let dataset = writable(&mount(
        "juicefs:///team",
        &store,
        &[("metaurl", "metaurl"), ("access-key", "id"), ("secret-key", "key")],
    ));
    let runtime = json!({ "tieredstore": tier("SSD", "256Mi"), "fuse": { "options": { "free-space-ratio": "0.001", "log": "/x" } } });

    set_password("mistyped");
    fleet.apply(&object("Dataset", "volume", &dataset));
    fleet.apply(&object("JuiceFSRuntime", "volume", &runtime));
    let status = fleet.until("volume", |status| status["engines"][0]["message"].to_string().contains("WRONGPASS"));
    assert_eq!(status["phase"], "NotBound");
    let overview = fleet.api.fluvial(&["status"]).unwrap();
    assert!(overview.contains("Datasets whose engine is not ready") && overview.contains("node a: "), "{overview}");
    set_password("it's%20$ecret");
    let engine = fleet.serve("volume", &dataset, "JuiceFSRuntime", &runtime);
    assert_eq!(engine["ignoredFields"], json!(["fuse.options.log", "tieredstore.levels[].mediumtype"]));
    fleet.until("volume", |status| status["engines"][0]["version"] == "1.4.2");

    let mounted = fleet.mount("volume", "a");
    write_files(&mounted.directory);
    assert!(!mounted.directory.join(".jfs.control").exists());
    fleet.load("volume", "juicefs", BYTES);
    assert_eq!(tree::difference(&fleet.source, &mounted.directory), "");
    let socket = format!("/tmp/fuse_fd_comm.{}", fleet.pid("volume", "client").unwrap());
    assert!(fs::exists(&socket).unwrap());
    fleet.kill("volume", "client");
    fleet.until_identical(&mounted.directory);
    assert!(!fs::exists(&socket).unwrap());

    let client = fleet.pid("volume", "client");
    fleet.federation.kill_member("a");
    assert_eq!(tree::difference(&fleet.source, &mounted.directory), "", "the engine outlives its agent");
    fleet.federation.run_member("a");
    fleet.edit("juicefsruntime", "volume", &json!({ "replicas": 2 }), 2, 256 << 20);
    assert_eq!(fleet.pid("volume", "client"), client, "neither the new agent nor scaling restarted it");
    fleet.edit(
        "juicefsruntime",
        "volume",
        &json!({ "replicas": 1, "tieredstore": tier("SSD", "128Mi") }),
        1,
        128 << 20,
    );
    fleet.until_identical(&mounted.directory);
    fleet.api.fluvial(&["dataset", "free", "volume"]).unwrap();
    fleet.until_cached("volume", "juicefs", 0);
    let on_demand = fleet.mount("volume", "n1");
    assert_eq!(tree::difference(&fleet.source, &on_demand.directory), "");

    // Serve the same JuiceFS volume through a ThinRuntime, which reads it through Fluvial's native cache.
    let options = json!({ "metaurl": format!("redis://127.0.0.1:{port}/1") });
    let existing = json!({ "mounts": [mount("juicefs:///team", &options, &[("password", "password")])] });
    fleet.serve("thin", &existing, "ThinRuntime", &json!({ "profileName": "juicefs" }));
    fleet.load("thin", "nodecache", BYTES);
    let thin = fleet.mount("thin", "a");
    assert_eq!(tree::difference(&fleet.source, &thin.directory), "");
    fleet.kill("thin", "client");
    fleet.edit_options("thin");
    fleet.until_identical(&thin.directory);
    fleet.assert_hidden("$ecret");
    fleet.assert_hidden(&fleet.minio.secret_key);
    fleet.remove("juicefsruntimes,thinruntimes");
}

#[test]
fn mount_fails_calls_while_its_runtime_is_deleted() {
    let fleet = Fleet::start(&["a"]);
    let metaurl = format!("sqlite3://{}/meta.db", fleet.federation.folder().display());
    let dataset = local_volume(&fleet, "volume", &metaurl);
    fleet.serve("volume", &dataset, "JuiceFSRuntime", &json!({}));
    let mounted = fleet.mount("volume", "a");
    fs::write(mounted.directory.join("kept"), "kept").unwrap();

    fleet.api.kubectl(&["delete", "juicefsruntime", "volume"]).unwrap();

    fluvial_tests::mount::wait_for_mount_processes_to_exit(fleet.federation.folder());
    mounted.until_writes_fail(ErrorKind::NotConnected);
    let advice = fleet.api.kubectl(&["get", "datasetmounts", "-o", "jsonpath={..status.message}"]).unwrap();
    assert!(advice.contains("create a runtime") && !advice.contains("--read-only"), "{advice}");
    fleet.serve("volume", &dataset, "JuiceFSRuntime", &json!({}));
    assert_eq!(wait_for(DEADLINE, "the mount", || fs::read(mounted.directory.join("kept"))), b"kept");
    fleet.remove("juicefsruntimes");
}

// The agent restarts the components that exit or whose settings are edited, and the event `EngineRestarted` gives the
// latest exit. While a client restarts, readers of a ThinRuntime wait for up to a minute.
#[test]
fn mount_programs_and_classes_are_engines_in_yaml_alone() {
    let fleet = Fleet::start(&["a"]);
    let dataset = json!({ "mounts": [s3_mount(&fleet.minio, "data/set")] });
    // s3fs lists only directories that have a marker.
    for marker in ["set/", "set/a b/", "set/a b/deep/"] {
        fleet.minio.put_object("data", marker, b"");
    }
    for profile in ["s3fs", "rclone"] {
        let engine = fleet.serve(profile, &dataset, "ThinRuntime", &json!({ "profileName": profile }));
        assert_eq!(engine["name"], format!("thin/{profile}"));
        let mounted = fleet.mount(profile, "a");
        fluvial_tests::mount::kill(fleet.pid(profile, "client").unwrap());
        assert_eq!(tree::difference(&fleet.source, &mounted.directory), "", "readers wait for the next client");
        fleet.load(profile, "nodecache", BYTES);
        fleet.edit_options(profile);
        fleet.until_identical(&mounted.directory);
        mounted.end(&fleet.api);
    }
    fleet.serve("class", &dataset, "CacheRuntime", &json!({ "runtimeClassName": "webdav" }));
    fleet.load("class", "cache/webdav", BYTES);
    let mounted = fleet.mount("class", "a");
    assert_eq!(tree::difference(&fleet.source, &mounted.directory), "");
    assert_eq!(fs::write(mounted.directory.join("new"), "").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);
    fleet.api.wait_until("cacheruntime", "class", "/status/master/readyReplicas", |ready| *ready == 1);
    let pinned = fleet.mount("rclone@1", "a");
    assert_eq!(tree::difference(&fleet.source, &pinned.directory), "");
    pinned.end(&fleet.api);
    let refused = fleet.api.fluvial(&["load", "class@1", "--wait"]).unwrap_err();
    assert!(refused.contains("cache/webdav loads only the newest data"), "{refused}");
    let directory = fleet.federation.folder().join("pinned");
    let refused = fleet.api.fluvial(&["mount", "class@1", directory.to_str().unwrap(), "--detach"]).unwrap_err();
    assert!(refused.contains("cache/webdav, which has only the newest data"), "{refused}");

    fleet.apply(&object("JindoRuntime", "jindo", &json!({})));
    fleet.apply(&object("Dataset", "jindo", &dataset));
    let conditions = fleet.until("jindo", |status| status["phase"] == "Bound")["conditions"].to_string();
    assert!(conditions.contains("the native cache is used, because the servers of JindoRuntime"), "{conditions}");
    fleet.assert_hidden(&fleet.minio.secret_key);
    fleet.remove("thinruntimes,cacheruntimes");
    assert_eq!(fleet.minio.get_object("data", "set/a b/deep/x").len(), 4096, "the data should be kept");
}

// Nodes that are no workers run only a client, and a lost worker is replaced. The first worker runs the master. A load
// spreads the dataset over the workers, which keep their blocks across restarts.
#[test]
fn alluxio_mounts_buckets_and_folders_loads_recovers_and_scales() {
    let fleet = Fleet::start(&["a", "n1"]);
    let mut bucket = s3_mount(&fleet.minio, "data/set");
    bucket["path"] = "/bucket".into();
    let folder = json!({ "mountPoint": file_uri(&fleet.source), "path": "/local/folder", "readOnly": true });
    let dataset = json!({ "accessModes": ["ReadWriteMany"], "mounts": [bucket, folder] });
    fleet.serve("set", &dataset, "AlluxioRuntime", &alluxio());
    fleet.load("set", "alluxio", 2 * BYTES);
    fleet.until("set", |status| {
        status["cacheStates"]["cachedPercentage"] == "100.0%" && status["engines"][0]["version"] == "2.9.6"
    });
    let mounted = fleet.mount("set", "a");
    for path in ["bucket", "local/folder"] {
        assert_eq!(tree::difference(&fleet.source, &mounted.directory.join(path)), "");
    }
    fleet.assert_hidden(&fleet.minio.secret_key);

    fleet.kill("set", "worker");
    fleet.until_identical(&mounted.directory.join("bucket"));
    fleet.edit("alluxioruntime", "set", &json!({ "replicas": 2, "tieredstore": tier("SSD", "128Mi") }), 2, 128 << 20);
    fleet.until_rows("select node, cached_bytes from cache_nodes order by node", &json!([["a", 2 * BYTES], ["n1", 0]]));
    let other = fleet.mount("set", "n1");
    fleet.until_identical(&other.directory.join("local/folder"));
    fs::write(mounted.directory.join("bucket/new"), "written").unwrap();
    wait_for(DEADLINE, "the write to reach the bucket", || {
        fleet.minio.keys("data").into_iter().find(|key| key == "set/new").ok_or("missing")
    });
    assert_eq!(fleet.minio.get_object("data", "set/new"), b"written");
    fleet.remove("alluxioruntimes");
    assert!(fleet.source.join("large.bin").exists());
}

/// Runs Python statements with `client` connected to the Vineyard of a mount.
fn vineyard(mounted: &Mounted, code: &str) -> Result<String, String> {
    let program = format!("import numpy, vineyard\nclient = vineyard.connect('vineyard.sock')\n{code}");
    let mut python = Command::new(engines::home("vineyardd").join("python"));
    stdout_of(python.current_dir(&mounted.directory).args(["-c", &program]).output().unwrap())
}

// Engines listen on the agent's advertised address, or else on loopback. With `--listen`, Vineyard listens on all
// addresses.
//
// Beyond a worker's memory, `put` tries another worker and then fails. The names of lost objects remain until `fluvial
// dataset free`.
#[test]
fn vineyard_shares_objects_between_processes_and_nodes() {
    const PUT: &str = "client.put(numpy.arange(1 << 20), name='numbers', persist=True)";
    const GET: &str = "assert (client.get(name='numbers') == numpy.arange(1 << 20)).all()";
    let mut fleet = Fleet::start(&["a", "n1"]);
    fleet.serve("objects", &json!({}), "VineyardRuntime", &json!({ "tieredstore": tier("MEM", "256Mi") }));
    let here = fleet.mount("objects", "a");
    vineyard(&here, PUT).unwrap();
    fleet.until_rows("select engine, files, total_bytes from datasets", &json!([["vineyard", 1, 8 << 20]]));
    let full = vineyard(&here, "client.put(numpy.zeros(300 << 20, dtype='uint8'))").unwrap_err();
    assert!(full.to_lowercase().contains("memory"), "{full}");
    assert!(fleet.api.fluvial(&["load", "objects", "--wait"]).unwrap_err().contains("nothing to load"));
    let there = fleet.mount("objects", "n1");
    vineyard(&there, GET).unwrap();
    fleet.until_rows("select capacity_bytes from cache_nodes where node = 'n1'", &json!([[256 << 20]]));
    // An instance that publishes an etcd member ID makes the others crash at random when it joins.
    let instances = vineyard(&here, "print(client.meta)").unwrap();
    assert!(instances.contains("hostid") && !instances.contains("member_id"), "{instances}");

    fleet.federation.kill_member("a");
    fleet.federation.run_member("a");
    fleet.kill("objects", "master");
    fleet.edit("vineyardruntime", "objects", &json!({ "replicas": 2 }), 2, 256 << 20);
    wait_for(DEADLINE, "the object after restarts of the agent and etcd", || vineyard(&here, GET));

    fleet.kill("objects", "worker");
    fleet.until_cached("objects", "vineyard", 0);
    let lost = "the worker of vineyard on node a exited and lost its objects";
    let status = fleet.until("objects", |status| status["engines"][0]["lastExit"].to_string().contains(lost));
    assert!(status["engines"][0]["restarts"].as_u64().unwrap() >= 2, "{status}");
    assert!(fleet.api.fluvial(&["describe", "dataset", "objects"]).unwrap().contains("EngineRestarted"));
    assert!(fleet.federation.log("member-a").contains(lost));
    let tiers = json!([{ "mediumtype": "MEM", "quota": "128Mi" }, { "mediumtype": "SSD", "quota": "1Gi" }]);
    fleet.edit("vineyardruntime", "objects", &json!({ "tieredstore": { "levels": tiers } }), 2, 128 << 20);
    vineyard(&there, &format!("client.drop_name('numbers')\n{PUT}")).unwrap();
    vineyard(&here, GET).unwrap();
    fleet.remove("vineyardruntimes");

    fleet.serve("last", &json!({}), "VineyardRuntime", &json!({ "replicas": 2, "tieredstore": tier("MEM", "128Mi") }));
    fleet.until("last", |status| status["engines"][0]["readyWorkers"] == 2);
    fleet.remove_cluster();
}

#[test]
fn flow_moves_a_dataset_from_juicefs_in_one_cluster_to_alluxio_in_another() {
    let fleet = Fleet::start(&["a", "b"]);
    let postgres = Postgres::start().unwrap();
    let sqlite = format!("sqlite3://{}/meta.db", fleet.federation.folder().display());
    for (name, metaurl) in [("small", sqlite), ("set", postgres.url())] {
        fleet.serve(name, &local_volume(&fleet, name, &metaurl), "JuiceFSRuntime", &json!({}));
        let mounted = fleet.mount(name, "a");
        write_files(&mounted.directory);
        fleet.until(name, |status| status["totalBytes"] == BYTES && status["files"] == 4);
        mounted.end(&fleet.api);
    }
    let mut runtime = object("AlluxioRuntime", "set", &alluxio());
    runtime["metadata"]["labels"] = json!({ "fluvial.io/cluster": "b" });
    fleet.apply(&runtime);
    fleet.api.s3_storage("near-b", "b", "data/copies", &fleet.minio);
    let dataset = json!({ "name": "set", "namespace": "default" });
    let steps = json!([
        { "name": "move", "kind": "DataMigrate", "spec": { "from": { "dataset": dataset }, "to": { "storage": { "name": "near-b" } } } },
        { "name": "load", "kind": "DataLoad", "dependsOn": ["move"], "spec": { "dataset": dataset, "cluster": "b" } },
    ]);
    let mut flow = object("DataFlow", "move", &json!({ "steps": steps }));
    flow["apiVersion"] = "fluvial.io/v1alpha1".into();
    fleet.apply(&flow);
    fleet.api.wait_long(DEADLINE, "dataflow", "move", "/status/phase", |phase| phase == "Complete");
    fleet.until_cached("set", "alluxio", BYTES);
    let mounted = fleet.mount("set", "b");
    assert_eq!(tree::difference(&fleet.source, &mounted.directory), "");
    fleet.api.fluvial(&["dataset", "free", "set"]).unwrap();
    fleet.until_rows("select cached_bytes from cache_nodes where cluster = 'b'", &json!([[0]]));
    fleet.remove("juicefsruntimes,alluxioruntimes");
}
