//! Tests `fluvial storage check` under the S3 policy of `docs/guides/cloud-accounts.md`, whole and with actions
//! removed.

use fluvial_tests::federation::{Api, Up};
use fluvial_tests::servers::azurite::Azurite;
use fluvial_tests::servers::minio::Minio;
use serde_json::{Value, json};

use super::fixture::{Account, documented, refused, run, try_run};

/// Creates a Storage with temporary MinIO keys. They have the S3 policy of `docs/guides/cloud-accounts.md`, minus the
/// actions in `without`.
fn restricted_storage(api: &Api, minio: &Minio, name: &str, without: &[&str]) {
    let mut policy: Value = serde_json::from_str(&documented("json").replace("fluvial", name)).unwrap();
    if !without.is_empty() {
        let deny = json!({ "Effect": "Deny", "Action": without, "Resource": "arn:aws:s3:::*" });
        policy["Statement"].as_array_mut().unwrap().push(deny);
    }
    let options = minio.options_with_policy(&policy.to_string());
    let line = format!("storage create {name} --no-check --cluster a --uri s3://archive/{name} {options}");
    run(api, &line);
    api.until_checked(name);
}

/// Runs `fluvial storage check`. Returns whether the check passed, and the result for the only cluster.
fn check(api: &Api, name: &str) -> (bool, Value) {
    let output = api.command().args(["storage", "check", name, "-o", "json"]).output().unwrap();
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(output.status.code(), Some(i32::from(answer["ok"] != true)));
    (output.status.success(), answer["clusters"][0].clone())
}

// The cluster's agent, but not its nodes, tries each kind of request on small files below `.fluvial-check-ID/`, and
// then removes them.
//
// If a store denies access, the error names the missing permission or the kind of policy, as far as the store's answer
// tells.
//
// `storage check` exits with 1 if a required call fails. With the `s3:prefix` condition, Ceph releases from before
// April 2026 answer 403 for a missing object.
#[test]
fn the_documented_policy_is_enough_and_each_missing_permission_is_named() {
    let Account { minio, home } = Account::new();
    let up = Up::start(1, &["a"]);
    restricted_storage(&up.api, &minio, "whole", &[]);
    let (_, result) = check(&up.api, "whole");
    assert!(result["calls"].as_array().unwrap().iter().all(|call| call["outcome"] == "ok"), "{result:#}");
    assert_eq!(minio.keys("archive"), [""; 0]);
    std::fs::write(home.path().join("large"), vec![7; 20 << 20]).unwrap();
    run(&up.api, &format!("dataset create files --mount {} --exclude .aws --wait", home.path().display()));
    for line in ["sync files --to whole --wait", "migrate files --to whole --wait", "verify files --wait"] {
        run(&up.api, line);
    }

    let cases: [(&[&str], bool); 5] = [
        (&["s3:AbortMultipartUpload", "s3:ListBucket", "s3:ListMultipartUploadParts"], false),
        (&["s3:DeleteObject", "s3:GetObject", "s3:PutObject"], false),
        (&["s3:GetObject"], false),
        (&["s3:DeleteObject"], false),
        (&["s3:GetObjectTagging", "s3:ListBucketMultipartUploads"], true),
    ];
    for (number, (without, passes)) in cases.into_iter().enumerate() {
        let name = format!("case{number}");
        restricted_storage(&up.api, &minio, &name, without);
        // The hub's own check leaves no probe file, even with keys that cannot delete.
        let probes = minio.keys("archive").into_iter().filter(|key| key.starts_with(&name)).collect::<Vec<_>>();
        let reason = up.api.get("storage", &name).unwrap()["status"]["conditions"][0]["reason"].clone();
        assert_eq!((reason == "CannotDelete", probes.len()), (number == 3, 0), "{reason}");
        let (passed, result) = check(&up.api, &name);
        let mut named: Vec<_> =
            result["calls"].as_array().unwrap().iter().filter_map(|call| call["permission"].as_str()).collect();
        named.sort_unstable();
        named.dedup();
        assert_eq!((passed, &named[..]), (passes, without), "{result:#}");
        let left = minio.keys("archive").into_iter().filter(|key| key.starts_with(&name) && !probes.contains(key));
        assert_eq!(result["leftBehind"], left.map(|key| format!("s3://archive/{key}")).collect::<Value>());
        assert_eq!(minio.uploads(), [""; 0]);
    }
    refused(try_run(&up.api, "storage check case3"), "missing permissions: s3:DeleteObject; could not remove s3://");
    run(
        &up.api,
        &format!(
            "storage create wrong --no-check --cluster a --uri s3://archive --option endpoint={} --option access_key_id=no --option secret_access_key=no",
            minio.endpoint
        ),
    );
    refused(try_run(&up.api, "storage check wrong"), "the credentials were refused");
    assert_eq!(minio.keys("archive").iter().filter(|key| key.contains(".fluvial-probe-")).count(), 0);
}

#[test]
fn a_directory_and_an_azure_container_pass() {
    let up = Up::start(1, &["a"]);
    let azurite = Azurite::start();
    let directory = up.folder().join("new/store");
    run(&up.api, &format!("storage create disk --cluster a --uri {}", directory.display()));
    let shown = run(&up.api, "storage check disk");
    assert!(shown.contains("unsupported") && !shown.contains("denied") && !shown.contains("failed"), "{shown}");
    assert_eq!(std::fs::read_dir(directory).unwrap().count(), 0);

    let options = azurite.options(Azurite::KEY).join(" ");
    run(&up.api, &format!("storage create blobs --cluster a --uri azblob://container/store {options}"));
    let shown = run(&up.api, "storage check blobs");
    assert!(!shown.contains("denied") && !shown.contains("failed"), "{shown}");
    assert_eq!(azurite.names(), [""; 0]);
}
