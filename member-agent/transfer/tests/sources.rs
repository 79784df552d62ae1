//! What HDFS and web servers with varying capabilities add to the contract.

use std::collections::BTreeMap;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::Detail;
use fluvial_stores::error::TransferError;

use crate::contract::reads::{arrives, files_of, make, reads};
use crate::contract::{listed, path};
use crate::support::hdfs::Hdfs;
use crate::support::web::{ServerCapabilities, serve};
use crate::support::*;

pub async fn hdfs_fails_over_and_detects_changes(hdfs: &Hdfs, files: &BTreeMap<RelativePath, Vec<u8>>) {
    let location = hdfs.location("data/set");
    let file = hdfs.location("data/set/plain.txt").open_reader().unwrap().probe(Access::Read).await;
    assert!(matches!(file, Err(TransferError::NotFound { .. })), "a file is not a directory: {file:?}");

    // The first name node is on standby.
    let refusal = r#"{"RemoteException":{"exception":"StandbyException","javaClassName":"","message":""}}"#;
    let standby = proxy::Proxy::start(hdfs.port, move |_| proxy::Act::Reply(403, refusal.to_owned()));
    let mut pair = location.clone();
    pair.options.insert("endpoint".into(), format!("http://127.0.0.1:{},http://127.0.0.1:{}", standby.port, hdfs.port));
    arrives(pair, files).await;

    // An overwrite creates a new version, which a reader in mid-file detects.
    let backend = location.open_reader().unwrap();
    let old = backend.stat(&path("large")).await.unwrap();
    let url =
        format!("http://127.0.0.1:{}/webhdfs/v1/data/set/large?op=CREATE&overwrite=true&user.name=root", hdfs.port);
    let answer = reqwest::Client::new().put(url).body(vec![7; (3 << 20) + 5]).send().await.unwrap();
    assert_eq!(answer.status(), 201);
    let changed = backend.read(&path("large"), Some(&old.tag), 1 << 20, 1000).await;
    assert!(matches!(changed, Err(TransferError::Changed { .. })), "{changed:?}");
    let now = backend.stat(&path("large")).await.unwrap();
    assert_eq!(backend.read(&path("large"), Some(&now.tag), 5, 3).await.unwrap(), [7; 3][..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn web_index_tree_is_read_and_copied() {
    let bench = Bench::new();
    let source = bench.path("source");
    let files = make(&source);
    for (etags, ranges) in [(false, true), (false, false)] {
        let url = serve(&source, ServerCapabilities { etags, ranges });
        let missing = Location::new(format!("{url}none/"));
        reads(&Location::new(url.clone()), &missing, &files, ranges).await;
        if ranges {
            arrives(Location::new(url.clone()), &files).await;
        }
        let one = BTreeMap::from([(path("x"), files[&path("deep/er/still/x")].clone())]);
        let missing = Location::new(format!("{url}none"));
        let single = Location::new(format!("{url}deep/er/still/x"));
        let backend = single.open_reader().unwrap();
        assert_eq!(files_of(&listed(&*backend, Detail::Full).await), [(path("x"), 1005)]);
        arrives(single, &one).await;
        assert!(matches!(
            missing.open_reader().unwrap().probe(Access::Read).await,
            Err(TransferError::NotFound { .. })
        ));
        // A file URL with a trailing slash is not an index page.
        let page = Location::new(format!("{url}plain.txt/")).open_reader().unwrap().probe(Access::Read).await;
        assert!(page.is_err(), "{page:?}");
    }
}

// Each file has the mode 644, and a time in milliseconds on HDFS or in seconds on a web server.
#[tokio::test(flavor = "multi_thread")]
async fn changed_web_file_is_detected() {
    for (etags, ranges) in [(true, true), (false, true)] {
        let bench = Bench::new();
        let source = bench.path("source");
        write(&source, "file", &bytes(1, 5000), 0o644, 1_700_000_000_000_000_000);
        let backend = Location::new(serve(&source, ServerCapabilities { etags, ranges })).open_reader().unwrap();
        let old = backend.stat(&path("file")).await.unwrap();
        write(&source, "file", &bytes(2, 5000), 0o644, 1_700_000_001_000_000_001);
        for range in [(0, 5000), (100, 100), (9000, 1)] {
            let changed = backend.read(&path("file"), Some(&old.tag), range.0, range.1).await;
            assert!(matches!(changed, Err(TransferError::Changed { .. })), "{range:?} {changed:?}");
        }
    }
}
