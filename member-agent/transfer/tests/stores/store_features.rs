//! What only some accounts of Azure, GCS and OSS have: hierarchical namespaces, customers' keys, narrow grants, huge
//! objects.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use fluvial_base::copies::storage_check::Outcome;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::{Attributes, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::probe;
use fluvial_transfer::copy::{CopyJob, copy};
use fluvial_transfer::remove::remove_tree;

use crate::contract::{file, path};
use crate::support::azurite::{ACCOUNT, Azurite, CONTAINER};
use crate::support::gcs::Gcs;
use crate::support::oss::Oss;
use crate::support::proxy::{Act, Proxy};
use crate::support::recorded::{Answer, decoded, lock, serve};
use crate::support::*;

/// A customer-provided encryption key of 32 zero bytes, in base64. `KEY_SHA256` is its hash.
const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
const KEY_SHA256: &str = "Zmh6rfhivXdsj8GLjp+OIAiXFIVu4jOzkCpZHQ1fKSU=";

fn error(status: u16, code: &str) -> Act {
    Act::Reply(status, format!("<Error><Code>{code}</Code></Error>"))
}

fn with_key(mut location: Location) -> Location {
    location.secrets.insert("sse_customer_key".into(), KEY.into());
    location
}

fn source(bench: &Bench) -> Location {
    write(&bench.path("source"), "a/b/small", b"1", 0o644, 1);
    write(&bench.path("source"), "a/large", &bytes(1, (8 << 20) + 9), 0o644, 1);
    local(&bench.path("source"))
}

// `abfss://` uses the account's Blob endpoint over HTTPS. A blob with `hdi_isfolder=true` is a directory.
/// Azurite has a flat namespace. The proxy adds the refusals of a hierarchical one, as reported in rclone's issue 7047
/// (a final slash) and AzCopy's issue 2344 (a directory with entries).
#[tokio::test(flavor = "multi_thread")]
async fn a_hierarchical_azure_account_is_written_and_emptied_by_its_abfs_uri() {
    let azurite = Azurite::start();
    let bench = Bench::new();
    let names = Arc::new(Mutex::new(BTreeSet::<String>::new()));
    let known = names.clone();
    let proxy = Proxy::start(azurite.port, move |asked| {
        let name = asked.target.split('?').next().unwrap();
        let mut known = known.lock().unwrap();
        let has_entries = known.iter().any(|other| other.starts_with(&format!("{name}/")));
        match asked.method.as_str() {
            _ if name.ends_with('/') => return error(400, "InvalidUri"),
            "DELETE" if has_entries => return error(409, "DirectoryIsNotEmpty"),
            "DELETE" => known.remove(name),
            method => method == "PUT" && !name.contains("probe") && known.insert(name.to_owned()),
        };
        Act::Pass
    });
    let mut lake = azurite.location_at(proxy.port, "");
    lake.uri = format!("abfss://{CONTAINER}@{ACCOUNT}.dfs.core.windows.net/lake");
    lake.options.remove("account_name");
    std::fs::create_dir_all(bench.path("source/a/empty")).unwrap();
    copy(job("1", source(&bench), lake.clone()), bench.context()).await.unwrap();
    // A real hierarchical account creates parent directories by itself. Azurite does not, so create them here.
    let backend = lake.open().unwrap();
    for directory in [path("a").parent().unwrap(), path("a"), path("a/b"), path("a/empty")] {
        backend.make_directory(&directory, true).await.unwrap();
    }
    copy(job("2", lake.clone(), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
    for name in ["a/large", "a/empty", "a"] {
        lake.open().unwrap().remove(&path(name)).await.unwrap();
    }
    assert_eq!(names.lock().unwrap().len(), 4);
    remove_tree(&permit(&lake).await).await.unwrap();
    assert_eq!(*names.lock().unwrap(), BTreeSet::new());
}

// Empty folders are not listed, and a sync leaves those that it empties.
#[tokio::test(flavor = "multi_thread")]
async fn folders_of_a_hierarchical_gcs_bucket_go_with_their_tree() {
    let gcs = Gcs::start();
    let bench = Bench::new();
    lock(&gcs.contents).folders = Some(BTreeSet::new());
    let target = gcs.location_at(gcs.port, "team/x");
    copy(job("1", source(&bench), target.clone()), bench.context()).await.unwrap();
    remove_tree(&permit(&target).await).await.unwrap();
    assert_eq!(lock(&gcs.contents).folders, Some(["team/".to_owned()].into()));
}

// With such a key, Azure makes no server-side copies. OSS takes none.
#[tokio::test(flavor = "multi_thread")]
async fn a_customers_key_goes_with_every_request_for_contents() {
    let gcs = Gcs::start();
    let azurite = Azurite::start_with(&["--loose"]);
    let bench = Bench::new();
    // Azurite in loose mode ignores the headers for customer-provided encryption keys, so the proxy checks them.
    let proxy = Proxy::start(azurite.port, |asked| {
        let has_key = asked.value("x-ms-encryption-key").as_deref() == Some(KEY)
            && asked.value("x-ms-encryption-key-sha256").as_deref() == Some(KEY_SHA256);
        let is_listing = asked.target.contains("comp=list");
        if has_key || is_listing { Act::Pass } else { error(409, "BlobUsesCustomerSpecifiedEncryption") }
    });
    let mut from = source(&bench);
    let mut source_root = None;
    let in_gcs = ["x", "y"].map(|prefix| gcs.location_at(gcs.port, prefix));
    for plain in in_gcs.into_iter().chain(["x", "y"].map(|prefix| azurite.location_at(proxy.port, prefix))) {
        let job = CopyJob { source_root, ..job(&plain.uri, from, with_key(plain.clone())) };
        source_root = Some(copy(job, bench.context()).await.unwrap().root);
        let refused = plain.open().unwrap().read(&path("a/large"), None, 0, 1).await.unwrap_err();
        assert!(refused.to_string().contains("sse_customer_key"), "{refused}");
        from = with_key(plain);
    }
    assert!(lock(&gcs.contents).objects.values().all(|object| object.metadata.key_sha256 == KEY_SHA256));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_for_the_prefix_passes_the_probe() {
    let gcs = Gcs::start();
    let proxy = Proxy::start(gcs.port, |asked| {
        if decoded(&asked.target).contains("team/") { Act::Pass } else { error(403, "AccessDenied") }
    });
    probe(&gcs.location_at(proxy.port, "team"), Access::Write).await.unwrap();
    assert!(lock(&gcs.contents).objects.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_is_trusted_only_with_a_checksum_that_it_compares() {
    let oss = Oss::start(None);
    let put = async |answer: &'static str| {
        let proxy = Proxy::start(oss.port, |_| Act::Answer(answer.to_owned()));
        let backend = oss.location_at(proxy.port, "x").open().unwrap();
        backend.put(&path("a"), &file(1), &Attributes::default(), "1".into()).await
    };
    assert!(!put("200 OK\r\netag: \"e\"").await.unwrap().checked);
    let other = put("200 OK\r\netag: \"e\"\r\nx-oss-hash-crc64ecma: 7").await;
    assert!(matches!(other, Err(TransferError::DigestMismatch { .. })), "{other:?}");
}

/// The server answers as in OSS's reference for `UploadPartCopy`, for an object that it only claims to have.
#[tokio::test(flavor = "multi_thread")]
async fn oss_copies_a_huge_object_in_parts() {
    const SIZE: u64 = (6 << 30) + 1;
    let ranges = Arc::new(Mutex::new(BTreeSet::<(u32, u64, u64)>::new()));
    let port = serve(ranges.clone(), |ranges, request| {
        if let Some(number) = request.parameter("partNumber") {
            assert_eq!(request.header("x-oss-copy-source-if-match"), "\"e\"");
            let (first, last) = request.header("x-oss-copy-source-range")["bytes=".len()..].split_once('-').unwrap();
            ranges.lock().unwrap().insert((number.parse().unwrap(), first.parse().unwrap(), last.parse().unwrap()));
        }
        let answer = Answer::new("200 OK", "<Result><UploadId>1</UploadId><ETag>\"new\"</ETag></Result>");
        answer.with("etag", "\"e\"").with("x-oss-hash-crc64ecma", "7")
    });
    let proxy = Proxy::start(port, |asked| {
        let sized = |line: &str| line.starts_with("content-length").then(|| format!("content-length: {SIZE}"));
        let edit = move |line: &str| sized(line).or(Some(line.to_owned()));
        if asked.method == "HEAD" { Act::EditAnswer(Box::new(edit)) } else { Act::Pass }
    });
    let backend = Oss::start(None).location_at(proxy.port, "x").open().unwrap();
    let tag = Tag(format!("e-{SIZE}"));
    let copied = backend.rename(&path("a"), &tag, &path("b"), &file(SIZE), &Attributes::default()).await;
    assert!(copied.unwrap().unwrap().checked);
    let covered =
        ranges.lock().unwrap().iter().try_fold(0, |next, (_, first, last)| (next == *first).then_some(last + 1));
    assert_eq!(covered, Some(SIZE));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_check_passes_on_gcs_and_oss_and_leaves_nothing() {
    let gcs = Gcs::start();
    let oss = Oss::start(Some("cn-hangzhou"));
    let stores =
        [(gcs.location_at(gcs.port, "team"), &gcs.contents), (oss.location_at(oss.port, "team"), &oss.contents)];
    for (location, contents) in stores {
        let report = fluvial_transfer::inspect::check::check(&location).await.unwrap();
        let lacking = report.calls.iter().filter(|call| call.outcome != Outcome::Ok);
        let lacking: Vec<_> = lacking.map(|call| (call.name.as_str(), call.outcome)).collect();
        let without_tags = [("write-tags", Outcome::Unsupported), ("read-tags", Outcome::Unsupported)];
        assert_eq!(lacking, if location.uri.starts_with("gs") { &without_tags[..] } else { &[] }, "{report:#?}");
        let contents = lock(contents);
        assert!(report.left_behind.is_empty() && contents.objects.is_empty() && contents.unfinished_uploads() == 0);
    }
}
