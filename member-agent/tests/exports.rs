//! Tests what a pod exports from a persistent volume claim.

use std::fs;
use std::os::unix::fs::symlink;

use fluvial_member_agent::peers::relay::serve::{Claims, Relays, StaticExports};
use fluvial_proto::v1;
use fluvial_proto::v1::relay_service_server::RelayService as _;
use futures::TryStreamExt as _;
use serde_json::json;
use tonic::{Code, Request, Status};

#[tokio::test]
async fn a_claim_is_filtered_by_its_exporter_and_followed_links_stay_inside_it() {
    let folder = tempfile::tempdir().unwrap();
    let at = |path: &str| folder.path().join(path);
    fs::create_dir_all(at("claim/snapshot")).unwrap();
    fs::write(at("claim/blob"), "weights").unwrap();
    fs::write(at("other"), "private").unwrap();
    symlink("../blob", at("claim/snapshot/model")).unwrap();
    symlink("../../other", at("claim/snapshot/out")).unwrap();
    let claims = Claims { folder: at(""), given: ["claim/snapshot".to_owned()].into(), is_writable: false };
    let relays = Relays::new(1, StaticExports::Claims(claims));
    let list = async |exclude: &str| {
        let filter = json!({ "exclude": [exclude], "follow_links": true });
        let operation = json!({ "path": "claim/snapshot", "selection": { "filter": filter } }).to_string();
        let pages = relays.list(Request::new(v1::RelayListRequest { operation, ..Default::default() })).await?;
        let entries = pages.into_inner().map_ok(|page| page.entries).try_concat().await?;
        Ok::<Vec<_>, Status>(entries.into_iter().map(|entry| entry.path).collect())
    };
    assert_eq!(list("out").await.unwrap(), ["model"]);
    let refused = list("model").await.unwrap_err();
    assert!(refused.message().contains("leads outside the claim"), "{refused}");
}

// For a source `pvc://CLAIM/DIR`, the agent runs an exporter pod, which serves only that directory.
#[tokio::test]
async fn an_exporter_serves_only_its_own_directory() {
    let folder = tempfile::tempdir().unwrap();
    for directory in ["claim/given", "claim/private"] {
        fs::create_dir_all(folder.path().join(directory)).unwrap();
    }
    let given = ["claim/given".to_owned()].into();
    let claims = Claims { folder: folder.path().to_owned(), given, is_writable: false };
    let relays = Relays::new(1, StaticExports::Claims(claims));
    for path in ["claim", "claim/private", "claim/given/../private"] {
        let operation = json!({ "path": path, "selection": { "filter": { "exclude": ["x"] } } }).to_string();
        let listed = relays.list(Request::new(v1::RelayListRequest { operation, ..Default::default() })).await;
        assert_eq!(listed.map(drop).unwrap_err().code(), Code::PermissionDenied, "{path}");
    }
}
