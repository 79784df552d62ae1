//! Tests who can access the objects left behind by an earlier release, a deleted user or a deleted namespace.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// Whether a command succeeded, and all that it printed.
fn attempt(api: &Api, line: &str) -> (bool, String) {
    let output = api.command().args(line.split(' ')).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn run(api: &Api, line: &str, succeeds: bool, words: &[&str]) -> String {
    let (succeeded, said) = attempt(api, line);
    assert!(succeeded == succeeds && words.iter().all(|word| said.contains(word)), "{line}: {said}");
    said
}

#[track_caller]
fn apply(api: &Api, kind: &str, name: &str, spec: &Value) {
    let version = if kind == "Dataset" { "data.fluid.io/v1alpha1" } else { "fluvial.io/v1alpha1" };
    api.apply(&json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec }).to_string())
        .unwrap();
}

// The CLI and the SDK name the Secrets `NAME-storage-options` and `NAME-repository-options`, and `fluvial-system`
// cannot be deleted. Who may create or patch Storages or repositories needs a role for Secrets there or in `default`;
// for such a user, the latter also applies to individual Secrets in `fluvial-system`. `storage move-keys` can be
// repeated, interrupts no work, and keeps an original that another object also uses.
#[test]
fn keys_move_out_of_default_while_a_copy_runs() {
    let minio = Minio::start();
    minio.create_bucket("bucket");
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    let source = up.folder().join("source");
    for name in ["keys", "shared"] {
        let keys = json!({ "access_key_id": minio.access_key, "secret_access_key": minio.secret_key });
        api.apply(
            &json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": keys })
                .to_string(),
        )
        .unwrap();
    }
    let keys = |name: &str| {
        ["access_key_id", "secret_access_key"]
            .map(|key| json!({ "name": key, "valueFrom": { "secretKeyRef": { "name": name, "key": key } } }))
    };
    let options = json!({ "endpoint": minio.endpoint, "region": Minio::REGION });
    apply(
        api,
        "Storage",
        "old",
        &json!({ "uri": "s3://bucket/old", "cluster": "b", "options": options, "encryptOptions": keys("keys") }),
    );
    let uri = file_uri(&up.folder().join("safe"));
    let password = json!({ "name": "shared", "key": "secret_access_key" });
    apply(
        api,
        "BackupRepository",
        "safe",
        &json!({ "uri": uri, "cluster": "a", "create": true, "passwordSecretRef": password }),
    );
    let mount =
        json!({ "mountPoint": "s3://bucket/other", "path": "/", "options": options, "encryptOptions": keys("shared") });
    apply(api, "Dataset", "other", &json!({ "mounts": [mount] }));
    api.wait_until("backuprepository", "safe", "/status/conditions/0/status", |ready| ready == "True");
    let (_, found) = attempt(api, "doctor");
    assert!(
        ["storage old", "backuprepository safe", "move-keys"].iter().all(|expected| found.contains(expected)),
        "{found}"
    );

    fs::create_dir(&source).unwrap();
    (0..32).for_each(|n| fs::write(source.join(n.to_string()), tree::bytes(n, 64 << 10)).unwrap());
    api.path_dataset("d", &source);
    let set_rate =
        |rate: u64| apply(api, "Link", "link", &json!({ "from": "a", "to": "b", "bandwidthBytesPerSecond": rate }));
    set_rate(64 << 10);
    run(api, "sync d --to old --name first", true, &[]);
    api.wait_until("datamigrate", "first", "/status/progress/bytesDone", |bytes| bytes.as_u64() > Some(0));
    run(api, "storage move-keys --dry-run", true, &["would move secret keys"]);
    run(api, "storage move-keys", true, &["default/keys: deleted", "default/shared: stays"]);
    set_rate(1 << 30);
    api.complete("first");

    assert_eq!(api.kubectl(&["get", "secrets", "-o", "name"]).unwrap().trim(), "secret/shared");
    run(api, "storage move-keys", true, &["no Storage or repository"]);
    run(api, "repository check safe", true, &[]);
    run(api, &format!("storage set old --secret-option secret_access_key={}", minio.secret_key), true, &[]);
    assert!(!attempt(api, "doctor").1.contains("move-keys"));
    run(api, "sync d --to old --wait", true, &["32 unchanged"]);
}

// The name is removed from grants, and only an administrator can restore the old backups. A sync to the path of an old
// copy fails with `NotOwner`, until an administrator uses `sync --take-over` or `storage adopt`. While the fleet has
// the grant `open`, users can still read that copy by registering its folder as a source.
//
// A new namespace inherits no grant, backup or copy from a deleted one of the same name. Grants by `*` or by label do
// apply to it, and so does a manifest that is applied again.
// Promise: ownership/claims
#[test]
fn a_namespace_that_is_made_again_inherits_nothing() {
    let up = Up::start_open(1, &["a"]);
    let admin = &up.api;
    let at = up.folder().display();
    admin.path_storage("disk", "a", &up.folder().join("disk"));
    run(admin, &format!("repository create safe --cluster a --uri {at}/safe --password word"), true, &[]);
    let team = |user: &str| {
        let source = up.folder().join(user);
        fs::create_dir(&source).unwrap();
        fs::write(source.join("file"), user).unwrap();
        run(admin, "namespace create team", true, &[]);
        run(admin, &format!("user create {user} -f {at}/{user}.kubeconfig"), true, &[]);
        admin.kubectl(&["create", "rolebinding", user, "--clusterrole=edit", "--user", user, "-n", "team"]).unwrap();
        let api = Api { kubeconfig: source.with_extension("kubeconfig") };
        wait_for(DEADLINE, "the role", || api.kubectl(&["get", "datasets", "-n", "team"]));
        run(&api, &format!("dataset create d -n team --mount {at}/{user} --wait"), true, &[]);
        api
    };
    let sync = "sync d -n team --to disk --wait";
    let restore = "restore e -n team --from team/d --repository safe --to disk --wait";
    let ann = team("ann");
    run(&ann, sync, true, &[]);
    run(&ann, "backup d -n team --repository safe --name once --wait", true, &[]);
    ann.fluvial(&["backup", "d", "-n", "team", "--repository", "safe", "--name", "rare", "--schedule", "0 0 29 2 *"])
        .unwrap();
    for verb in ["revoke", "delete"] {
        let said = run(admin, &format!("user {verb} ann"), true, &["databackup team/rare still runs"]);
        assert!(!said.contains("team/once"), "{said}");
    }
    for verb in ["create", "delete"] {
        let role = "has the role edit; to end that: fluvial delete rolebinding 'ann' -n team";
        run(admin, &format!("user {verb} ann"), true, &[role]);
    }
    run(admin, "namespace allow team --storage disk", true, &[]);
    apply(
        admin,
        "IdentityGrant",
        "jobs",
        &json!({ "clusters": ["none"], "namespaces": ["team", "other"], "programs": true }),
    );
    admin.wait_until("backuprepository", "safe", "/status/snapshots/0", Value::is_object);
    let warnings = ["accessgrant team, identitygrant jobs", "stay in repository safe"];
    run(admin, "namespace delete team --wait --timeout 180s", true, &warnings);
    assert_eq!(admin.get("accessgrant", "team"), None);
    assert_eq!(admin.get("identitygrant", "jobs").unwrap()["spec"]["namespaces"], json!(["other"]));

    let robert = team("robert");
    let mirrored = || fs::read_to_string(up.folder().join("disk/team.d/file")).unwrap();
    run(&robert, restore, false, &["no snapshot of team/d"]);
    run(&robert, sync, false, &["a deleted namespace"]);
    run(&robert, &format!("{sync} --take-over"), false, &["a deleted namespace"]);
    assert_eq!(mirrored(), "ann");
    run(admin, restore, true, &[]);
    run(admin, &format!("{sync} --take-over"), true, &[]);
    run(&robert, sync, true, &[]);
    assert_eq!(mirrored(), "robert");
}
