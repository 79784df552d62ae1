//! Tests who may use an agent's own cloud credentials, on which clusters, and for how long.

use std::fs;
use std::net::TcpListener;

use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::mount::Mounted;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::fixture::{Account, editor, refused, run, try_run};

const AGENT: &str = "--option credentials=agent";
const ADVICE: &str = "an administrator can run: fluvial ";

fn create(api: &Api, kind: &str, name: &str, spec: &Value) -> Result<String, String> {
    let group = if ["Dataset", "DataMigrate"].contains(&kind) { "data.fluid.io" } else { "fluvial.io" };
    let object =
        json!({ "apiVersion": format!("{group}/v1alpha1"), "kind": kind, "metadata": { "name": name }, "spec": spec });
    api.apply(&object.to_string())
}

fn from_secret(option: &str) -> Value {
    json!([{ "name": option, "valueFrom": { "secretKeyRef": { "name": "mine", "key": "value" } } }])
}

fn until_not_lent(api: &Api, kind: &str, name: &str) {
    api.wait_until(kind, name, "/status", |status| status.to_string().contains("IdentityNotLent"));
}

// Under `fluvial up`, an administrator's Storage, Dataset, DataMigrate or DataFlow with `credentials=agent` gets the
// identity of all members of that `fluvial up`, without a grant.
#[test]
fn a_laptop_syncs_two_buckets_in_four_commands() {
    let account = Account::new();
    let up = account.up(&["local", "other"]);
    run(&up.api, &format!("dataset create photos --source s3://raw/photos {AGENT} --wait"));
    run(&up.api, &format!("storage create archive --cluster local --uri s3://archive/fluvial {AGENT}"));
    run(&up.api, "sync photos --to archive --wait");
    assert_eq!(account.minio.get_object("archive", "fluvial/photos/b"), b"photos/b");
    assert!(!run(&up.api, "get secrets -A -o json").contains("options"));

    let options = format!("{AGENT} --option endpoint={}", account.minio.endpoint);
    run(&up.api, &format!("dataset create payroll --mount s3://raw/payroll {options} --wait"));
    let dataset = json!({ "name": "payroll", "namespace": "default" });
    let outside = json!({ "uri": "s3://archive/out", "options": { "credentials": "agent" } });
    create(
        &up.api,
        "DataMigrate",
        "out",
        &json!({ "from": { "dataset": dataset }, "to": { "externalStorage": outside } }),
    )
    .unwrap();
    run(&up.api, "op wait out");
    let into = json!({ "name": "payroll", "namespace": "default", "path": "/again" });
    create(&up.api, "DataMigrate", "in", &json!({ "from": { "externalStorage": outside }, "to": { "dataset": into } }))
        .unwrap();
    run(&up.api, "op wait in");
    assert_eq!(account.minio.get_object("raw", "payroll/again/a"), b"payroll/a");

    let password = up.folder().join("password");
    fs::write(&password, "a password").unwrap();
    run(
        &up.api,
        &format!("repository create safe --uri s3://archive/safe {AGENT} --password file:{}", password.display()),
    );
    for line in [
        "backup photos --repository safe --wait",
        "catalog export --to archive",
        "storage check archive",
        "cutover photos --to archive",
        "dataset rescan photos --wait",
        "delete dataset payroll",
    ] {
        run(&up.api, line);
    }
    assert_eq!(run(&up.api, "grant list").matches("dataset-").count(), 1);
}

// The check for the address of a metadata service also applies to redirects.
//
// A location must have exactly the grant's options, apart from `storage_class`, `metadata` and `skip_unsupported`. Only
// `sse_customer_key` and a repository's password may come from a Secret. For an object that was created in a Kubernetes
// member, the grant must also name that member.
// Promise: security/lent-identity
#[test]
fn an_editor_gets_neither_the_identity_nor_a_signature() {
    let account = Account::new();
    let up = account.up(&["a"]);
    let admin = &up.api;
    let user = &editor(&up.api, up.folder());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let theirs = format!("http://{}", listener.local_addr().unwrap());
    run(admin, &format!("dataset create photos --mount s3://raw/photos {AGENT} --wait"));
    run(admin, &format!("storage create archive --cluster a --uri s3://archive/fluvial {AGENT}"));

    for uri in ["s3://raw/payroll", "s3://raw/photos", "s3://archive/fluvial"] {
        refused(try_run(user, &format!("dataset create mine --mount {uri} {AGENT}")), ADVICE);
        let outside = json!({ "externalStorage": { "uri": uri, "options": { "credentials": "agent" } } });
        let inside = json!({ "dataset": { "name": "photos", "namespace": "default" } });
        for spec in [json!({ "from": inside, "to": outside }), json!({ "from": outside, "to": inside })] {
            refused(create(user, "DataMigrate", "mine", &spec), ADVICE);
            let flow = json!({ "steps": [{ "name": "copy", "kind": "DataMigrate", "spec": spec }] });
            refused(create(user, "DataFlow", "mine", &flow), ADVICE);
        }
    }
    for (spec, expected) in [
        (json!({ "sharedOptions": { "endpoint": theirs } }), ADVICE),
        (json!({ "sharedOptions": { "fs.s3a.endpoint": theirs } }), ADVICE),
        (json!({ "sharedOptions": { "profile": "production" } }), ADVICE),
        (json!({ "accessModes": ["ReadWriteMany"] }), "--write"),
        (json!({ "sharedEncryptOptions": from_secret("endpoint_url") }), "cannot come from a Secret"),
    ] {
        refused(
            user.kubectl(&["patch", "dataset", "photos", "--type=merge", "-p", &json!({ "spec": spec }).to_string()]),
            expected,
        );
    }
    refused(try_run(user, "grant create mine --cluster a -n default --uri s3://raw"), "forbidden");
    refused(try_run(user, &format!("storage create mine --cluster a --uri s3://raw {AGENT}")), "forbidden");
    refused(try_run(user, "sync photos --to archive --path ../out --wait"), "..");
    // A Storage that uses the agent's identity must not take its endpoint from a Secret, which an editor could change.
    let spec = json!({ "uri": "s3://raw", "cluster": "a", "options": { "credentials": "agent" }, "encryptOptions": from_secret("endpoint") });
    refused(create(admin, "Storage", "loose", &spec), "cannot come from a Secret");

    user.kubectl(&["create", "secret", "generic", "mine", "--from-literal=value=agent"]).unwrap();
    let mount = json!({ "mountPoint": "s3://raw", "name": "m", "options": { "endpoint": theirs }, "encryptOptions": from_secret("credentials") });
    create(user, "Dataset", "hidden", &json!({ "mounts": [mount] })).unwrap();
    until_not_lent(user, "dataset", "hidden");

    run(user, "sync photos --to archive --wait");
    listener.set_nonblocking(true).unwrap();
    listener.accept().expect_err("an agent has connected to the user's server");
}

// Deleting an IdentityGrant ends the reads, writes, scans, caches and mounts that relied on it.
//
// Limits: a pod whose cache was unassigned earlier keeps the identity until the pod ends. A writable mount uses the
// protected paths from the time when it was assigned.
//
// The hub sends the work to the clusters that lend their identity; a Placement with a `count` judges by its first 32
// datasets. A cache or mount elsewhere fails with `IdentityNotLent`.
#[test]
fn work_goes_where_the_identity_is_lent_until_it_is_withdrawn() {
    let account = Account::new();
    let mut fleet = Federation::start(1, &[]);
    fleet.agent_environment = account.environment();
    fleet.member_arguments = vec!["--listen=127.0.0.1:0".to_owned()];
    fleet.add_member("a");
    fleet.add_member("b");
    let admin = &fleet.api;
    let user = &editor(&fleet.api, fleet.folder());
    let register = format!("dataset create photos --mount s3://raw/photos {AGENT} --wait");
    let advice = refused(try_run(admin, &register), ADVICE);
    let grant =
        advice.split_once(ADVICE).unwrap().1.lines().next().unwrap().replace("NAME", "photos").replace("CLUSTER", "b");
    run(admin, &grant);
    run(user, &register);
    assert_eq!(admin.get("dataset", "photos").unwrap()["status"]["sourceCluster"], "b");
    assert_eq!(run(user, "dataset cat photos:a"), "photos/a");

    let placement = json!({ "datasets": { "names": ["photos"] }, "clusters": { "count": 1 }, "onDemand": true });
    create(user, "Placement", "one", &placement).unwrap();
    admin.wait_until("placement", "one", "/status/clusters", |clusters| *clusters == json!(["b"]));
    let mounted = Mounted::by(admin, "photos", "b", fleet.folder().join("mount"));
    let read = |name: &str| fs::read(fleet.folder().join("mount").join(name));
    assert_eq!(read("a").unwrap(), b"photos/a");

    run(admin, "grant delete photos");
    refused(try_run(user, "dataset cat photos:b"), ADVICE);
    refused(try_run(user, "dataset rescan photos --wait"), ADVICE);
    until_not_lent(admin, "cachelocation", "photos.b");
    wait_for(DEADLINE, "the mount to stop", || read("a").err().ok_or("it is readable"));
    run(admin, &grant);
    wait_for(DEADLINE, "the mount to return", || read("b"));
    mounted.end(admin);

    // Neither agent may open both the source and the target, so the sync must be relayed.
    run(admin, &format!("storage create archive --cluster a --uri s3://archive/fluvial {AGENT}"));
    run(user, "sync photos --to archive --name relayed --wait");
    let plan = &admin.get("datamigrate", "relayed").unwrap()["status"]["plan"];
    assert!(
        plan["route"] == "relay" && plan["reasons"].to_string().contains("--cluster b --storage archive"),
        "{plan}"
    );
    refused(try_run(admin, "storage check archive --cluster b"), ADVICE);
    run(admin, "grant create archive --cluster b --storage archive");
    let checked: Value = serde_json::from_str(&run(admin, "storage check archive -o json")).unwrap();
    assert_eq!(checked["clusters"][1]["cluster"], "b");
}

// Deleting an IdentityGrant ends the reads, writes, scans, caches and mounts that relied on it.
//
// A grant with `--uri` covers datasets and imports, and with `--write` also exports and writable datasets. A grant with
// `--storage` lets further clusters open that Storage.
#[test]
fn writing_needs_a_grant_to_write() {
    let account = Account::new();
    let up = account.up(&["a", "b"]);
    let user = &editor(&up.api, up.folder());
    run(&up.api, "grant create read --cluster * -n default --uri s3://raw");
    run(&up.api, "grant create write --cluster b -n default --uri s3://raw/photos --write");
    let mounts =
        json!([{ "mountPoint": "s3://raw/photos", "name": "m", "path": "/", "options": { "credentials": "agent" } }]);
    create(user, "Dataset", "photos", &json!({ "mounts": mounts, "accessModes": ["ReadWriteMany"] })).unwrap();
    user.wait_until("dataset", "photos", "/status/phase", |phase| phase == "Bound");
    let file = up.folder().join("file");
    let directory = up.folder().join("mount");
    fs::write(&file, "c").unwrap();
    let upload = format!("dataset cp {} photos:c", file.display());
    run(user, &upload);
    let mounted = Mounted::by(&up.api, "photos", "b", directory.clone());
    fs::write(directory.join("d"), "d").unwrap();
    assert_eq!(["photos/c", "photos/d"].map(|key| account.minio.get_object("raw", key)), [b"c", b"d"]);

    run(&up.api, "grant delete write");
    refused(try_run(user, &upload), "--write");
    wait_for(DEADLINE, "writes to fail", || fs::write(directory.join("e"), "e").err().ok_or("it is writable"));
    assert_eq!(run(user, "dataset cat photos:a"), "photos/a");
    mounted.end(&up.api);
}
