//! Running mounts and agents obtain new credentials when theirs have ended.

use std::fs;

use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use serde_json::json;

use super::fixture::{Account, run};

#[test]
fn a_writable_mount_and_backups_outlast_their_role_session() {
    let mut account = Account::new();
    let home = account.home.path().to_owned();
    let keys = home.join("keys.json");
    let password = home.join("password");
    let publish_keys = |minio: &Minio, secret: &str| {
        let printed = json!({ "Version": 1, "AccessKeyId": minio.access_key, "SecretAccessKey": secret });
        fs::write(&keys, printed.to_string()).unwrap();
    };
    publish_keys(&account.minio, &account.minio.secret_key);
    let role = "[default]\nrole_arn = arn:minio:iam:::role/agent\nsource_profile = keys";
    let profiles = format!("{role}\n[keys]\ncredential_process = cat '{}'", keys.display());
    fs::write(home.join(".aws/credentials"), profiles).unwrap();
    fs::write(&password, "a password").unwrap();

    let up = account.up(&["a"]);
    let api = &up.api;
    let agent = "--option credentials=agent";
    run(api, "grant create write --cluster a -n default --uri s3://raw/photos --write");
    let mount =
        json!({ "mountPoint": "s3://raw/photos", "name": "m", "path": "/", "options": { "credentials": "agent" } });
    let dataset = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": { "name": "photos" },
        "spec": { "mounts": [mount], "accessModes": ["ReadWriteMany"] },
    });
    api.apply(&dataset.to_string()).unwrap();
    api.wait_until("dataset", "photos", "/status/phase", |phase| phase == "Bound");
    run(api, &format!("dataset create payroll --mount s3://raw/payroll {agent} --wait"));
    run(api, &format!("repository create safe --uri s3://archive/safe {agent} --password file:{}", password.display()));
    let mounted = Mounted::by(api, "photos", "a", up.folder().join("mount"));
    fs::write(mounted.directory.join("before"), "1").unwrap();

    // Rotating MinIO's root key invalidates all session credentials, which are signed with it. The new key is published
    // first, so that it is available as soon as a client needs it.
    publish_keys(&account.minio, &format!("{}-next", account.minio.secret_key));
    account.minio.rotate_key();
    fs::write(mounted.directory.join("after"), "2").unwrap();
    assert_eq!(account.minio.get_object("raw", "photos/after"), b"2");
    assert_eq!(fs::read(mounted.directory.join("b")).unwrap(), b"photos/b");
    run(api, "backup payroll --repository safe --wait");
    mounted.end(api);
}
