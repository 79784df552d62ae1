//! Data directories from other versions: older formats open, newer ones fail with a clear error.

use std::path::{Path, PathBuf};
use std::process::Command;

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::reporting::causes::chain;
use fluvial_base::store::Revision;
use fluvial_hub_fleet::blocks::Blocks;
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_hub_fleet::store_migrations::FORMAT_KEY;
use fluvial_raft::store::{Consistency, ListRequest, Store as _};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::fixture::{TestHub, eventually, user};
use crate::run::{Hub, HubConfig};

/// The data directory formats that have an archive in `hub/fixtures`. `hub/fixtures/make-data-directory N` makes one.
const FORMATS: &[u32] = &[1];

fn unpacked(format: u32) -> TempDir {
    let archive: PathBuf =
        [env!("CARGO_MANIFEST_DIR"), "fixtures", &format!("data-directory-{format}.tar.gz")].iter().collect();
    let directory = tempfile::tempdir().unwrap();
    let unpacked = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(directory.path()).status().unwrap();
    assert!(unpacked.success(), "{archive:?}");
    directory
}

#[tokio::test(flavor = "multi_thread")]
async fn every_older_data_directory_format_opens_intact() {
    for format in FORMATS {
        let hub = TestHub::run(unpacked(*format), TcpListener::bind("127.0.0.1:0").await.unwrap()).await;
        let get = async |path: &str| -> Value {
            let (status, body) = hub.rest(Some(&user()), "GET", path, Value::Null).await;
            assert_eq!(status, StatusCode::OK, "{path}: {body:?}");
            serde_json::from_slice(&body).unwrap()
        };
        let secret = get("/api/v1/namespaces/default/secrets/keys").await;
        assert_eq!(secret["data"]["password"], STANDARD.encode("fixture-secret"));
        let dataset = get("/apis/data.fluid.io/v1alpha1/namespaces/default/datasets/set").await;
        assert_eq!(
            (&dataset["metadata"]["labels"]["team"], &dataset["spec"]["mounts"][0]["mountPoint"]),
            (&"a".into(), &"file:///data".into())
        );
        let link = get("/apis/fluvial.io/v1alpha1/links/wan").await;
        assert_eq!(link["spec"]["bandwidthBytesPerSecond"], 30_000_000);
        assert_eq!(get("/apis/fluvial.io/v1alpha1/jointokens").await["items"].as_array().unwrap().len(), 1);
        // The store's history has survived too: a watch from revision 0 returns every value that the Link object ever
        // had.
        let store = hub.hub.store();
        let mut watch = store.watch("/registry/fluvial.io/links/", Revision(0)).await.unwrap();
        let mut seen = Vec::new();
        while seen.len() < 4 {
            seen.extend(watch.next().await.unwrap().iter().map(|event| event.revision));
        }
        assert!(seen.is_sorted());
        // New writes work too.
        let before = store.revision();
        assert!(hub.put("/registry/new", b"{}".to_vec()).await > before);
        let all = store.list(ListRequest { consistency: Consistency::Linearizable, ..ListRequest::default() }).await;
        assert!(all.unwrap().items.len() > 8);
        hub.hub.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_fails_keeps_the_old_number_and_continues_at_the_next_start() {
    let directory = unpacked(1);
    let data = directory.path().to_owned();
    let format =
        || serde_json::from_slice::<Value>(&std::fs::read(data.join("hub.json")).unwrap()).unwrap()["format"].as_u64();
    let blocks: Vec<_> = (0..40).map(|number| format!("block {number}").into_bytes()).collect();
    for block in &blocks {
        let name = BlockHash::of(block).to_string();
        let folder = data.join("blocks").join(&name[..2]);
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join(&name[2..]), block).unwrap();
    }
    // A folder in the place of a block cannot be read.
    let obstacle = data.join("blocks/80").join("0".repeat(62));
    std::fs::create_dir_all(&obstacle).unwrap();
    let error = DataDirectory::new(&data).migrate().await.unwrap_err();
    assert!(error.to_string().contains("from format 1 to 2"), "{error}");
    assert_eq!(format(), None);

    std::fs::remove_dir(obstacle).unwrap();
    let hub = TestHub::run(directory, TcpListener::bind("127.0.0.1:0").await.unwrap()).await;
    assert_eq!(format(), Some(2));
    assert!(std::fs::read_dir(data.join("blocks")).unwrap().all(|entry| entry.unwrap().path().is_file()));
    let stored = Blocks::open(&data.join("blocks")).unwrap();
    for block in blocks {
        assert_eq!(stored.get_local(BlockHash::of(&block)).await.unwrap().as_deref(), Some(&block[..]));
    }
    hub.hub.shutdown().await;
}

/// The first sweep is due only after ten minutes. But the task that sweeps begins by finishing an interrupted repair,
/// which shows that the hub has started it.
#[tokio::test(flavor = "multi_thread")]
async fn a_hub_starts_the_task_that_sweeps_manifests() {
    const BLOCK: &[u8] = b"a block of a database that was set aside";
    let directory = unpacked(1);
    let blocks = directory.path().join("blocks");
    Blocks::open(&blocks).unwrap().put(vec![BLOCK.into()], String::new()).await.unwrap();
    let damaged = blocks.join("damaged.db");
    std::fs::rename(blocks.join("blocks.db"), &damaged).unwrap();

    let hub = TestHub::run(directory, TcpListener::bind("127.0.0.1:0").await.unwrap()).await;
    eventually("the end of the repair", || std::future::ready((!damaged.exists()).then_some(()))).await;
    let stored = Blocks::open(&blocks).unwrap().get_local(BlockHash::of(BLOCK)).await.unwrap();
    assert_eq!(stored.as_deref(), Some(BLOCK));
    hub.hub.shutdown().await;
}

fn sql(file: &Path, statement: &str) {
    rusqlite::Connection::open(file).unwrap().execute_batch(statement).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_data_directory_format_fails_with_a_clear_error() {
    type Change = fn(&Path);
    let newer: [(&str, Change); 2] = [
        ("the data directory", |dir| {
            let file = dir.join("hub.json");
            let mut record: Value = serde_json::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
            record["format"] = 99.into();
            record["nodeId"] = "another shape".into();
            std::fs::write(file, record.to_string()).unwrap();
        }),
        ("the log", |dir| sql(&dir.join("store/log.db"), "PRAGMA user_version = 99")),
    ];
    for (what, make_newer) in newer {
        let directory = unpacked(1);
        make_newer(directory.path());
        let mut config = HubConfig::new(directory.path());
        config.listener = Some(TcpListener::bind("127.0.0.1:0").await.unwrap().into());
        let Err(error) = Hub::start(config).await else { panic!("{what} of format 99 was opened") };
        let text = chain(&error).to_string();
        assert!(text.contains(what) && text.contains("format 99"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_stops_serving_once_its_store_has_a_newer_format() {
    let hub = TestHub::start().await;
    hub.put(FORMAT_KEY, b"99".to_vec()).await;
    let failure = hub.hub.failed().await;
    assert!(failure.reason.contains("the store has format 99"), "{failure}");
    let (status, _) = hub.rest(Some(&user()), "GET", "/api/v1/namespaces", Value::Null).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    hub.hub.shutdown().await;
}
