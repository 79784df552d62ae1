//! The contract of object stores: attributes, copies inside a bucket, listings, names and archived objects.

mod archives;

use std::collections::BTreeMap;

use bytes::Bytes;
use fluvial_base::copies::archive::RestoreTier;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::bucket::Restore;
use fluvial_stores::backend::{Attributes, Detail, Reader, StorageBackend};
use fluvial_stores::error::TransferError;

use crate::contract::{file, listed, path};
use crate::support::azurite::{ACCOUNT, Azurite, CONTAINER, KEY};
use crate::support::gcs::Gcs;
use crate::support::oss::Oss;
use crate::support::proxy::{Act, Proxy};
use crate::support::sas::account_token;
use crate::support::*;

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn labelled(with_tags: bool) -> Attributes {
    Attributes {
        content_type: Some("application/json".into()),
        content_encoding: Some("gzip".into()),
        cache_control: Some("max-age=60".into()),
        content_disposition: Some("attachment; filename=\"a b.json\"".into()),
        content_language: Some("de".into()),
        metadata: map(&[("origin", "camera 7, left")]),
        tags: map(if with_tags { &[("team", "vision/a b"), ("stage", "raw")] } else { &[] }),
        ..Attributes::default()
    }
}

/// Runs the object store contract tests on the server at `port`. `at` maps a port and a prefix to a location.
async fn holds(port: u16, at: impl Fn(u16, &str) -> Location, has_tags: bool) {
    let proxy = Proxy::start(port, |_| Act::Pass);
    let backend = at(proxy.port, "x").open_in_place().unwrap();
    let given = labelled(true);
    let kept = labelled(has_tags);
    let small = path("small +%");
    assert!(backend.keeps_attributes());
    let tag = backend.put(&small, &file(3), &given, "abc".into()).await.unwrap().tag;
    assert_eq!(backend.dropped_attributes(&given).is_none(), has_tags);
    let read = (Entry::File(file(3)), kept.clone(), Bytes::from("abc"));
    assert_eq!(backend.read_listed(&small, &tag, 3).await.unwrap(), read);

    let large = path("large");
    let part = backend.part_limits().smallest;
    let upload = backend.begin(&large, &file(part + 1), &given).await.unwrap();
    let first = backend.put_part(&large, &upload, 0, 0, bytes(1, part as usize).into()).await.unwrap();
    let last = backend.put_part(&large, &upload, 1, part, "z".into()).await.unwrap();
    backend.complete(&large, &upload, &file(part + 1), &[first, last]).await.unwrap();
    assert_eq!(backend.attributes(&large).await.unwrap(), kept);

    let plain = backend.put(&path("plain"), &file(3), &Attributes::default(), "xyz".into()).await.unwrap().tag;
    listed(&*backend, Detail::Tags).await;
    let before = proxy.count("");
    assert_eq!(backend.read_listed(&path("plain"), &plain, 3).await.unwrap().1, Attributes::default());
    assert_eq!(proxy.count("") - before, 1, "requests for a small file");
    let twin = backend.put(&path("twin"), &file(3), &Attributes::default(), "xyz".into()).await.unwrap().tag;
    assert_eq!(<dyn Reader>::tag_identifies_contents(&*backend, &plain), plain == twin);

    // A server-side copy keeps or replaces all of an object's attributes, and copies only the version with the given
    // tag.
    let beside = at(proxy.port, "y").open_target().unwrap();
    let copied = beside.copy_server_side(&small, &file(3), &*backend, &small, &tag).await.unwrap().unwrap();
    assert_eq!(beside.read_listed(&small, &copied.tag, 3).await.unwrap(), read);
    let to = path("d/moved");
    let other = File { mode: 0o600, mtime_ns: 7, ..file(3) };
    for (from, tag, attributes, data) in
        [(&small, &tag, Attributes::default(), "abc"), (&path("plain"), &plain, kept, "xyz")]
    {
        let moved = backend.rename(from, tag, &to, &other, &attributes).await.unwrap().unwrap();
        assert_eq!(
            backend.read_listed(&to, &moved.tag, 3).await.unwrap(),
            (Entry::File(other), attributes, data.into())
        );
    }
    for from in [&small, &path("missing")] {
        assert_eq!(backend.rename(from, &plain, &to, &other, &given).await.unwrap(), None);
    }

    let refusing = Proxy::start(port, |asked| match asked.method.as_str() {
        "PUT" | "POST" => Act::Reply(400, "<Error><Code>EntityTooLarge</Code></Error>".into()),
        _ => Act::Pass,
    });
    let refused = at(refusing.port, "x").open().unwrap().rename(&small, &tag, &to, &other, &given).await;
    assert_eq!(refused.unwrap(), None);

    // Attributes that the store cannot hold are reported as dropped, and do not fail the write.
    let long = "v".repeat(9000);
    let metadata = map(&[("1 a-b", "kept"), ("city", "Köln"), ("long", &long), ("mtime", "1")]);
    let awkward = Attributes { metadata, tags: map(&[("a&b", "c")]), ..Attributes::default() };
    backend.put(&to, &file(1), &awkward, "1".into()).await.unwrap();
    let dropped = backend.dropped_attributes(&awkward).unwrap();
    assert!(["1 a-b", "city", "\"long\"", "mtime", "tag"].iter().all(|name| dropped.contains(name)), "{dropped}");
    assert_eq!(backend.attributes(&to).await.unwrap().metadata.len(), 2);
    assert_eq!(backend.stat(&to).await.unwrap().entry, Entry::File(file(1)));

    // A listing with `Detail::Tags` has upload times and directory markers, and omits Fluvial's own probe objects.
    let probe = path("d.fluvial-probe-0123456789abcdef");
    backend.put(&probe, &file(1), &Attributes::default(), "1".into()).await.unwrap();
    backend.make_directory(&path("empty"), true).await.unwrap();
    let before = listed(&*backend, Detail::Tags).await;
    assert!(!before.contains_key(&probe));
    assert!(matches!(before[&small].entry, Entry::File(listed) if listed.mtime_ns > file(3).mtime_ns));
    backend.make_directory(&path("empty"), true).await.unwrap();
    assert_ne!(listed(&*backend, Detail::Tags).await[&path("empty")].tag, before[&path("empty")].tag);

    let (sender, mut found) = tokio::sync::mpsc::channel(100);
    assert!(backend.list_prefixes(&["pla", "none/"], sender).await.unwrap());
    assert_eq!((found.recv().await.unwrap().tag, found.recv().await), (plain, None));

    if has_tags {
        denied_tags_are_named(port, at).await;
    }
}

async fn denied_tags_are_named(port: u16, at: impl Fn(u16, &str) -> Location) {
    let proxy = Proxy::start(port, |asked| {
        let has_tags = ["tagging", "x-ms-tags", "comp=tags"].iter().any(|word| asked.head.contains(word));
        if has_tags { Act::Reply(403, "<Error><Code>AccessDenied</Code></Error>".into()) } else { Act::Pass }
    });
    let backend = at(proxy.port, "x").open().unwrap();
    let read = backend.attributes(&path("large")).await.unwrap();
    assert!(backend.dropped_attributes(&read).unwrap().contains("tags could not be read"));
    backend.put(&path("untagged"), &file(1), &labelled(true), "1".into()).await.unwrap();
    assert!(backend.dropped_attributes(&labelled(true)).unwrap().contains("tags are left out"));
    assert_eq!(backend.attributes(&path("untagged")).await.unwrap(), labelled(false));
}

/// Asserts that the backend lists two objects, and that the one named `cold's` is archived and cannot be read.
async fn assert_archived(backend: &dyn StorageBackend) {
    let all = listed(backend, Detail::Tags).await;
    let skipped: Vec<_> = backend.take_skipped().into_iter().map(|file| (file.path, file.reason)).collect();
    assert_eq!((all.len(), skipped), (2, vec![("cold's".to_owned(), FileReason::Archived)]));
    let read = backend.read(&path("cold's"), Some(&all[&path("cold's")].tag), 0, 1).await;
    assert!(matches!(&read, Err(TransferError::Refused { code, .. }) if code == "InvalidObjectState"), "{read:?}");
}

/// Answers as S3 or OSS with two objects of the storage class `class`, one of them restored.
fn archive(port: u16, class: &'static str) -> Proxy {
    const RESTORED: &str = "ongoing-request=\"false\", expiry-date=\"Fri, 21 Dec 2099 00:00:00 GMT\"";
    Proxy::start(port, move |asked| {
        let object = |name: &str, restore: &str| {
            format!(
                "<Contents><Key>x/{name}</Key><LastModified>2023-11-14T22:13:20.000Z</LastModified><ETag>\"e\"</ETag>\
                 <Size>1</Size><StorageClass>{class}</StorageClass><RestoreInfo>{restore}</RestoreInfo></Contents>"
            )
        };
        let objects = object("cold&apos;s", "") + &object("thawed", RESTORED);
        match asked.method.as_str() {
            _ if !asked.object() => Act::Reply(200, format!("<ListBucketResult>{objects}</ListBucketResult>")),
            "HEAD" if asked.target.contains("thawed") => Act::Answer(format!("200 OK\r\nx-amz-restore: {RESTORED}")),
            "HEAD" => Act::Answer(format!("200 OK\r\nx-amz-storage-class: {class}")),
            _ => Act::Reply(403, "<Error><Code>InvalidObjectState</Code></Error>".into()),
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_meets_the_contract() {
    let minio = Minio::start();
    holds(minio.port, |port, prefix| minio.location_at(port, prefix), true).await;
    let settings = minio.location("").open().unwrap().as_bucket().unwrap().settings().await;
    assert_eq!(
        (settings.versioning, settings.object_lock, settings.lifecycle_rules),
        (Some(false), Some(false), Some(0))
    );
    assert_archived(&*minio.location_at(archive(minio.port, "DEEP_ARCHIVE").port, "x").open().unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_meets_the_contract() {
    let azurite = Azurite::start();
    let mut location = azurite.unsigned(azurite.port, "tiers");
    let token = account_token(ACCOUNT, KEY);
    location.secrets.insert("sas_token".into(), token.as_str().into());
    let backend = location.open().unwrap();
    let tag = backend.put(&path("hot"), &file(1), &Attributes::default(), "1".into()).await.unwrap().tag;
    backend.rename(&path("hot"), &tag, &path("cold's"), &file(1), &Attributes::default()).await.unwrap().unwrap();
    location.options.insert("storage_class".into(), "Archive".into());
    let cold =
        location.open().unwrap().put(&path("cold's"), &file(1), &Attributes::default(), "1".into()).await.unwrap();
    assert_archived(&*backend).await;
    // Azurite restores an archived blob immediately, so the second request already finds it readable.
    for state in [Restore::Requested, Restore::Readable] {
        assert_eq!(backend.as_bucket().unwrap().restore(&path("cold's"), RestoreTier::Bulk, 1).await.unwrap(), state);
    }
    assert_eq!(backend.read(&path("cold's"), Some(&cold.tag), 0, 1).await.unwrap(), "1");
    let snapshot = format!("http://127.0.0.1:{}/{ACCOUNT}/{CONTAINER}/tiers/hot?comp=snapshot&{token}", azurite.port);
    reqwest::Client::new().put(snapshot).send().await.unwrap().error_for_status().unwrap();
    let settings = azurite.location("").open().unwrap().as_bucket().unwrap().settings().await;
    assert_eq!((settings.old_versions, settings.object_lock, settings.lifecycle_rules), (Some(1), Some(false), None));
    holds(azurite.port, |port, prefix| azurite.location_at(port, prefix), true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oss_meets_the_contract() {
    for oss in [None, Some("cn-hangzhou")].map(Oss::start) {
        holds(oss.port, |port, prefix| oss.location_at(port, prefix), true).await;
        assert_archived(&*oss.location_at(archive(oss.port, "ColdArchive").port, "x").open().unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gcs_meets_the_contract() {
    let gcs = Gcs::start();
    holds(gcs.port, |port, prefix| gcs.location_at(port, prefix), false).await;
}

// Azure refuses a name with a backslash, or with a final dot or whitespace. GCS and OSS refuse a control character,
// whitespace at either end, and a backslash at the start of the key. HDFS refuses whitespace at either end. In the name
// of metadata, a forbidden character becomes `_` on Azure, and `-` elsewhere.
#[test]
fn names_are_refused_without_a_request() {
    let long = |length: usize| (0..length).map(|at| if at % 200 == 150 { '/' } else { 'a' }).collect::<String>();
    let gcs = Gcs::start();
    for (uri, taken, refused) in [
        ("s3://bucket/x", long(1022), long(1023)),
        ("azblob://bucket/x", long(1022), long(1023)),
        ("azblob://bucket/x", "Acme Inc/a".into(), "Acme Inc./a".into()),
        ("gs://bucket/x", "a b".into(), "a ".into()),
        ("oss://bucket/x", "a.".into(), "a\nb".into()),
        ("file:///x", long(4092), long(4093)),
    ] {
        let mut location = Location::new(uri);
        if !uri.starts_with("file") {
            location.options.insert("endpoint".into(), format!("http://127.0.0.1:{}", gcs.port));
        }
        let backend = location.open_in_place().unwrap();
        assert_eq!(backend.refuses_name(&path(&taken)), None, "{uri}");
        assert!(backend.refuses_name(&path(&refused)).is_some(), "{uri}");
    }
}
