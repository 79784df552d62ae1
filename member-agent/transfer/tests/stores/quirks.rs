//! Real-world server quirks: lost responses, timeouts, narrow policies, other dialects, and entries that vanish.

mod bad_objects;
mod locks;
mod losses;
mod services;

use std::collections::HashSet;
use std::fs;
use std::sync::Mutex;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::Detail;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::copy;
use fluvial_transfer::scan::Scan;
use tokio_util::sync::CancellationToken;

use crate::support::proxy::{Act, ProxiedRequest, Proxy};
use crate::support::*;

fn error(status: u16, code: &str) -> Act {
    Act::Reply(status, format!("<Error><Code>{code}</Code></Error>"))
}

async fn scanned(location: Location) -> Result<Scan, TransferError> {
    let bench = Bench::new();
    scan(&at_root(location), &bench.blocks(), CancellationToken::new()).await
}

/// Uploads a small file and a two-part file through a proxy that applies `rule`, and checks the copy. Returns the
/// numbers of parts sent and of read-backs.
async fn upload(
    minio: &Minio,
    prefix: &str,
    rule: impl Fn(&ProxiedRequest) -> Act + Send + Sync + 'static,
) -> (usize, usize) {
    let bench = Bench::new();
    write(&bench.path("source"), "large", &bytes(1, 9 << 20), 0o644, 1);
    write(&bench.path("source"), "small", b"1", 0o644, 1);
    let proxy = Proxy::start(minio.port, rule);
    copy(job("1", local(&bench.path("source")), minio.location_at(proxy.port, prefix)), bench.context()).await.unwrap();
    copy(job("2", minio.location(prefix), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
    let parts = proxy.asked.lock().unwrap().iter().filter(|line| line.contains("partNumber=")).count();
    (parts, proxy.count("GET"))
}

/// Returns a proxy rule that applies `act` once per object, to the first `method` request with `word` in its URL.
fn once(method: &'static str, word: &'static str, act: fn() -> Act) -> impl Fn(&ProxiedRequest) -> Act + Send + Sync {
    let seen = Mutex::new(HashSet::new());
    move |asked| {
        let object = asked.target.split('?').next().unwrap().to_owned();
        let hit = asked.method == method && asked.target.contains(word) && seen.lock().unwrap().insert(object);
        if hit { act() } else { Act::Pass }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_survives_transient_failures_and_keeps_its_parts() {
    let minio = Minio::start();
    assert_eq!(upload(&minio, "lost", once("POST", "uploadId=", || Act::Lose)).await.0, 2);
    assert_eq!(upload(&minio, "late", once("POST", "uploadId=", || error(200, "InternalError"))).await, (2, 0));
    assert_eq!(upload(&minio, "slow", once("PUT", "", || error(400, "RequestTimeout"))).await, (3, 0));
    assert_eq!(upload(&minio, "cut", once("PUT", "", || error(400, "IncompleteBody"))).await, (3, 0));
    assert_eq!(upload(&minio, "expired", once("POST", "uploadId=", || error(404, "NoSuchUpload"))).await, (4, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_narrow_policy_or_another_region_is_no_obstacle() {
    let minio = Minio::start();
    let deny_if = |denied| if denied { error(403, "AccessDenied") } else { Act::Pass };
    let one_prefix =
        move |asked: &ProxiedRequest| deny_if(asked.object() && !asked.target.starts_with("/bucket/team/"));
    assert_eq!(upload(&minio, "team", one_prefix).await, (2, 0));
    assert_eq!(upload(&minio, "strict", move |asked| deny_if(asked.target.contains("probe"))).await, (2, 3));
    let any_prefix = Proxy::start(minio.port, move |asked| deny_if(!asked.target.contains("prefix=")));
    minio.location_at(any_prefix.port, "").open().unwrap().probe(Access::Read).await.unwrap();
    let region = |asked: &ProxiedRequest| {
        let moved = "301 Moved Permanently\r\nx-amz-bucket-region: eu-west-1";
        if asked.head.contains("/eu-west-1/s3/") { Act::Pass } else { Act::Answer(moved.into()) }
    };
    assert_eq!(upload(&minio, "region", region).await, (2, 0));
}

// Fluvial's own name of an option takes precedence over an engine's. Unknown options of an object store are refused,
// but S3 ignores the other options of Alluxio, Jindo, S3A, JuiceFS and Curvine.
#[tokio::test(flavor = "multi_thread")]
async fn options_are_sent_or_rejected_with_a_hint() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "file", b"1", 0o644, 1);
    let proxy = Proxy::start(minio.port, |asked| {
        let complete = asked.has("x-amz-request-payer") && (asked.method != "PUT" || asked.has("x-amz-storage-class"));
        if complete { Act::Pass } else { error(403, "AccessDenied") }
    });
    let with = |options: &[(&str, &str)], mut location: Location| {
        location.options.extend(options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        job(options[0].0, local(&bench.path("source")), location)
    };
    let options = [("storage_class", "REDUCED_REDUNDANCY"), ("enable_request_payer", "true")];
    copy(with(&options, minio.location_at(proxy.port, "x")), bench.context()).await.unwrap();
    // This server has no KMS, so it must refuse rather than store plain text.
    for (option, expected) in [
        (("server_side_encryption", "aws:kms"), "not set up to encrypt"),
        (("server_side_encryption", "AES256"), "not set up to encrypt"),
        (("regoin", "x"), "`regoin` is not known"),
    ] {
        let refused = copy(with(&[option], minio.location("y")), bench.context()).await.unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
    }
    for (code, expected) in
        [("InvalidObjectState", "archived"), ("RequestTimeTooSkewed", "clocks"), ("ExpiredToken", "credentials")]
    {
        // Refuse listings with metadata, so that the client has to request each object, and refuse those requests too.
        let proxy = Proxy::start(minio.port, move |asked| match asked.object() {
            true => error(403, code),
            false if asked.target.contains("metadata=true") => error(400, "InvalidArgument"),
            false => Act::Pass,
        });
        let refused = match scanned(minio.location_at(proxy.port, "x")).await {
            Ok(found) if expected == "archived" => found.skipped.line(),
            other => other.unwrap_err().to_string(),
        };
        assert!(refused.contains(code) && refused.contains(expected), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_takes_any_order_and_namespace_and_skips_odd_or_vanished_keys() {
    let minio = Minio::start();
    let bench = Bench::new();
    for name in ["a/b", "out/x", "z"] {
        write(&bench.path("source"), name, b"1", 0o644, 1);
    }
    copy(job("1", local(&bench.path("source")), minio.location("x")), bench.context()).await.unwrap();
    // MinIO refuses to store such keys, so the proxy adds them.
    let keys = ["z", "a/b", "a//b", "out/", "vanished", "a", "out/x", "out", "/"]
        .map(|key| {
            format!("<Contents><Key>x/{key}</Key><ETag>old</ETag><Size>{}</Size></Contents>", u8::from(key != "out"))
        })
        .concat();
    for namespace in ["", r#" xmlns="http://doc.s3.amazonaws.com/2006-03-01""#] {
        let page = format!("<?xml version='1.0'?><ListBucketResult{namespace}>{keys}</ListBucketResult>");
        let proxy = Proxy::start(minio.port, move |asked| match asked.target.split('?').next().unwrap() {
            "/bucket/x/a" => Act::Reply(200, "data".into()),
            "/bucket/x/out" => Act::Reply(200, String::new()),
            _ if asked.object() => Act::Pass,
            _ => Act::Reply(200, page.clone()),
        });
        let location = minio.location_at(proxy.port, "x");
        let found = scanned(location.clone()).await.unwrap();
        assert_eq!(found.root, scanned(minio.location("x")).await.unwrap().root);
        let summary = format!("{} {}", found.skipped.line(), found.skipped.examples.join(" "));
        assert!(
            ["5 left out", "\"/\"", "\"a//b\"", "\"out\"", "\"out/\""].iter().all(|part| summary.contains(part)),
            "{summary}"
        );
        let backend = Objects::s3(&location, location.uri.trim_start_matches("s3://")).unwrap();
        let shown = backend.children(&RelativePath::root()).await.unwrap();
        assert!(shown.iter().any(|found| found.path.as_str() == "z"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_deleted_during_a_listing_are_skipped() {
    let bench = Bench::new();
    (0..20).for_each(|number| write(&bench.path("source"), &format!("{number}/file"), b"1", 0o644, 1));
    let backend = local(&bench.path("source")).open().unwrap();
    // The channel holds one entry, so the directory walk is still in progress when the directories are deleted.
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let remove = async {
        receiver.recv().await.unwrap();
        (0..20).for_each(|number| fs::remove_dir_all(bench.path(&format!("source/{number}"))).unwrap());
        while receiver.recv().await.is_some() {}
    };
    tokio::join!(backend.list(Detail::Full, sender), remove).0.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn web_index_tolerates_a_missing_slash_no_head_support_and_vanishing_files() {
    let bench = Bench::new();
    for name in ["set/set", "set/deep/file", "set/temporary"] {
        write(&bench.path("site"), name, b"1", 0o644, 1);
    }
    let url = web::serve(&bench.path("site"), web::ServerCapabilities { etags: true, ranges: true });
    let temporary = bench.path("site/set/temporary");
    let proxy = Proxy::start(url::Url::parse(&url).unwrap().port().unwrap(), move |asked| {
        if asked.target.ends_with("temporary") {
            let _ = fs::remove_file(&temporary);
        }
        if asked.method == "HEAD" { Act::Answer("405 Method Not Allowed".into()) } else { Act::Pass }
    });
    let found = scanned(Location::new(format!("http://127.0.0.1:{}/set", proxy.port))).await.unwrap();
    assert_eq!((found.totals.files, found.root), (2, scanned(Location::new(format!("{url}set/"))).await.unwrap().root));
}

/// Returns a proxy rule that answers each listing with an empty first page, and then with a page of `keys`.
fn after_an_empty_page(keys: &'static [&'static str]) -> impl Fn(&ProxiedRequest) -> Act + Send + Sync {
    move |asked| {
        if asked.object() {
            return Act::Pass;
        }
        let page = if asked.target.contains("continuation-token=more") {
            keys.iter()
                .map(|key| format!("<Contents><Key>{key}</Key><ETag>e</ETag><Size>1</Size></Contents>"))
                .collect()
        } else {
            "<IsTruncated>true</IsTruncated><NextContinuationToken>more</NextContinuationToken>".to_owned()
        };
        Act::Reply(200, format!("<ListBucketResult>{page}</ListBucketResult>"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_page_with_a_token_is_not_an_empty_prefix() {
    let minio = Minio::start();
    let bench = Bench::new();
    minio.put("x/file", b"1").await;
    let proxy = Proxy::start(minio.port, after_an_empty_page(&["x/file"]));
    let location = minio.location_at(proxy.port, "x");
    location.open().unwrap().probe(Access::Read).await.unwrap();
    assert_eq!(scanned(location.clone()).await.unwrap().totals.files, 1);
    let source = at_root(location.clone())[0].open().unwrap().backend;
    source.stat(&RelativePath::parse("x").unwrap()).await.unwrap_err();
    assert!(!proxy.asked.lock().unwrap().contains(&"HEAD /bucket/x".to_owned()), "taken for a single object");

    let backend = Objects::s3(&location, "bucket/x").unwrap();
    assert!(!backend.directory(&RelativePath::root()).await.unwrap().unwrap().empty);
    assert_eq!(backend.children(&RelativePath::root()).await.unwrap().len(), 1);

    write(&bench.path("source"), "file", b"2", 0o644, 1);
    let refused = copy(job("1", local(&bench.path("source")), location), bench.context()).await;
    assert!(matches!(refused, Err(TransferError::TargetExists { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_tree_sends_no_key_with_a_dot_segment_to_a_store_that_may_resolve_it() {
    let minio = Minio::start();
    let proxy = Proxy::start(minio.port, after_an_empty_page(&["home/../other/x", "home/./y", "home/..z"]));
    let refused = minio.location_at(proxy.port, "home").open().unwrap().remove_all().await.unwrap_err();
    assert!(refused.to_string().contains("home/../other/x"), "{refused}");
    let mut asked = proxy.asked.lock().unwrap();
    asked.retain(|request| !request.contains(".fluvial-probe-"));
    assert_eq!(*asked, ["DELETE /bucket/home/..z"]);
}
