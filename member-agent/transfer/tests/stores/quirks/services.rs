//! Tests the ways in which particular storage services differ from the contract tests' servers. A proxy simulates each
//! one.

use fluvial_stores::access::location::Access;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Attributes, Detail, Reader as _, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::probe;
use fluvial_transfer::copy::copy;

use super::error;
use crate::contract::{file, listed, path};
use crate::support::proxy::{Act, Proxy};
use crate::support::*;

/// Writes a file of one byte as a multipart upload.
async fn put_in_parts(backend: &dyn StorageBackend, name: &str) -> Tag {
    let upload = backend.begin(&path(name), &file(1), &Attributes::default()).await.unwrap();
    let receipt = backend.put_part(&path(name), &upload, 0, 0, "1".into()).await.unwrap();
    backend.complete(&path(name), &upload, &file(1), &[receipt]).await.unwrap().tag
}

#[tokio::test(flavor = "multi_thread")]
async fn a_completion_without_an_etag_is_confirmed_by_the_object() {
    let minio = Minio::start();
    for etag in ["", "<ETag></ETag>", "<ETag>&quot;&quot;</ETag>"] {
        let result = format!("<CompleteMultipartUploadResult>{etag}</CompleteMultipartUploadResult>");
        let proxy = Proxy::start(minio.port, move |asked| {
            let completes = asked.method == "POST" && asked.target.contains("uploadId=");
            if completes { Act::ReplaceAnswer(result.clone()) } else { Act::Pass }
        });
        let backend = minio.location_at(proxy.port, "x").open().unwrap();
        let tag = put_in_parts(&*backend, "a").await;
        assert_eq!((proxy.count("POST"), proxy.count("HEAD")), (2, 1));
        assert_eq!(tag, backend.stat(&path("a")).await.unwrap().tag);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_the_store_unpacks_is_read_as_stored() {
    let minio = Minio::start();
    let gzip = Attributes { content_encoding: Some("gzip".into()), ..Attributes::default() };
    let direct = minio.location("x").open().unwrap();
    let tag = direct.put(&path("packed"), &file(3), &gzip, "abc".into()).await.unwrap().tag;
    for sign in ["etag: W/\"e\"", "x-goog-stored-content-encoding: gzip"] {
        let proxy = Proxy::start(minio.port, move |asked| match asked.method.as_str() {
            _ if asked.has("accept-encoding") && asked.target.ends_with("packed") => Act::Pass,
            "HEAD" => Act::Answer(format!("200 OK\r\n{sign}")),
            _ => Act::Reply(200, "much longer".into()),
        });
        let backend = minio.location_at(proxy.port, "x").open().unwrap();
        assert_eq!(backend.stat(&path("packed")).await.unwrap().tag, tag);
        assert_eq!(backend.read(&path("packed"), Some(&tag), 1, 2).await.unwrap(), "bc");
        let (_, attributes, data) = backend.read_listed(&path("packed"), &tag, 3).await.unwrap();
        assert_eq!((&attributes, &data[..]), (&gzip, &b"abc"[..]));
        let error = backend.read_listed(&path("always"), &tag, 3).await.unwrap_err();
        assert!(error.unreadable_file().is_some(), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aws_chunked_is_not_an_encoding_of_the_object() {
    let minio = Minio::start();
    for (stored, read) in [("aws-chunked", None), ("aws-chunked, gzip", Some("gzip")), ("br, gzip", Some("br, gzip"))] {
        let proxy = Proxy::start(minio.port, move |_| Act::Answer(format!("200 OK\r\ncontent-encoding: {stored}")));
        let backend = minio.location_at(proxy.port, "x").open().unwrap();
        assert_eq!(backend.attributes(&path("a")).await.unwrap().content_encoding.as_deref(), read);
    }
}

// Every upload carries a checksum, as Object Lock requires: CRC-64/NVME, or `Content-MD5` if the store refuses that.
// With `Content-MD5`, each file is also read back.
#[tokio::test(flavor = "multi_thread")]
async fn a_locked_bucket_without_crc64_gets_an_md5() {
    let minio = Minio::start();
    let proxy = Proxy::start(minio.port, |asked| {
        let is_refused = asked.head.contains("x-amz-checksum-") || (asked.method == "PUT" && !asked.has("content-md5"));
        if is_refused { error(400, "InvalidRequest") } else { Act::Pass }
    });
    let backend = minio.location_at(proxy.port, "x").open().unwrap();
    let written = backend.put(&path("a"), &file(1), &Attributes::default(), "1".into()).await.unwrap();
    put_in_parts(&*backend, "b").await;
    assert_eq!((written.checked, proxy.count("PUT")), (false, 3));
}

// In a store that has only version 1 of ListObjects, such as OBS's parallel file systems, keys must be valid in XML.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_lists_in_version_1_is_paged_by_markers() {
    let minio = Minio::start();
    let proxy = Proxy::start(minio.port, |asked| {
        let has = |text| asked.target.contains(text) && !asked.target.contains("encoding-type");
        let (key, rest) = if has("marker=next%26&") {
            ("d", "<IsTruncated>false</IsTruncated>")
        } else if has("marker=x%2Fa%2Bb&") {
            ("c%20", "<IsTruncated>true</IsTruncated><NextMarker>next&amp;</NextMarker>")
        } else {
            ("a+b", "<IsTruncated>true</IsTruncated>")
        };
        let object = format!("<Contents><Key>x/{key}</Key><ETag>e</ETag><Size>1</Size></Contents>");
        Act::Reply(200, format!("<ListBucketResult>{rest}{object}</ListBucketResult>"))
    });
    let backend = minio.location_at(proxy.port, "x").open().unwrap();
    let names: Vec<_> = listed(&*backend, Detail::Tags).await.into_keys().collect();
    assert_eq!(names, ["a+b", "c%20", "d"].map(path));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_key_is_missing_for_a_mount_only_if_the_listing_lacks_it() {
    let minio = Minio::start();
    minio.put("x/secret", b"1").await;
    minio.put("x/directory/file", b"1").await;
    let proxy = Proxy::start(minio.port, |asked| {
        if asked.object() || asked.target.contains("unlisted") { error(403, "AccessDenied") } else { Act::Pass }
    });
    let backend = Objects::s3(&minio.location_at(proxy.port, "x"), "bucket/x").unwrap();
    for name in ["new", "sec", "directory"] {
        assert!(matches!(backend.find(&path(name)).await, Err(TransferError::NotFound { .. })), "{name}");
        assert!(matches!(backend.stat(&path(name)).await, Err(TransferError::Denied { .. })), "{name}");
    }
    for name in ["secret", "unlisted"] {
        assert!(matches!(backend.find(&path(name)).await, Err(TransferError::Denied { .. })), "{name}");
    }
}

// Requests to OSS use signature version 4 if the region is known, and otherwise version 1.
#[tokio::test(flavor = "multi_thread")]
async fn oss_is_reached_through_a_custom_domain() {
    // Without a region OSS uses Signature V1, and with one V4.
    for region in [None, Some("cn-hangzhou")] {
        let oss = oss::Oss::start(region);
        let proxy = Proxy::start(oss.port, |asked| match &asked.target {
            target if target.starts_with("/bucket") => error(400, "PublicEndpointForbidden"),
            target => Act::Ask(format!("/{}{target}", recorded::BUCKET)),
        });
        let mut location = oss.location_at(proxy.port, "x");
        let refused = probe(&location, Access::Read).await.unwrap_err();
        assert!(refused.to_string().contains("addressing_style=cname"), "{refused}");
        location.options.insert("addressing_style".into(), "cname".into());
        let backend = location.open().unwrap();
        let tag = put_in_parts(&*backend, "a b").await;
        assert_eq!(listed(&*backend, Detail::Full).await[&path("a b")].tag, tag);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requester_pays_on_gcs_bills_the_named_project() {
    let gcs = gcs::Gcs::start();
    let proxy = Proxy::start(gcs.port, |asked| {
        let is_billed = asked.value("x-goog-user-project").as_deref() == Some("lab")
            && asked.target.contains("/storage/v1/") == asked.target.contains("userProject=lab");
        let refusal = r#"{"error":{"message":"A requester pays bucket.","errors":[{"reason":"required"}]}}"#;
        if is_billed { Act::Pass } else { Act::Reply(400, refusal.into()) }
    });
    let mut location = gcs.location_at(proxy.port, "x");
    let refused = probe(&location, Access::Read).await.unwrap_err();
    assert!(refused.to_string().contains("`user_project`"), "{refused}");
    location.options.insert("user_project".into(), "lab".into());
    probe(&location, Access::Write).await.unwrap();
    let backend = location.open().unwrap();
    let tag = put_in_parts(&*backend, "a").await;
    assert_eq!(backend.read(&path("a"), Some(&tag), 0, 1).await.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_accepts_the_signature_of_metadata_with_underscores_and_digits() {
    let azurite = azurite::Azurite::start();
    let metadata = ["file", "file1", "file_name", "files"].map(|name| (name.to_owned(), "v".to_owned())).into();
    let backend = azurite.location("x").open().unwrap();
    let sent = Attributes { metadata, ..Attributes::default() };
    backend.put(&path("a"), &file(1), &sent, "1".into()).await.unwrap();
    assert_eq!(backend.attributes(&path("a")).await.unwrap(), sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_demands_an_acl_gets_it_with_every_new_object() {
    let minio = Minio::start();
    let proxy = Proxy::start(minio.port, |asked| {
        let creates = matches!(asked.method.as_str(), "PUT" | "POST") && !asked.target.contains("uploadId=");
        let has_acl = asked.value("x-amz-acl").as_deref() == Some("bucket-owner-full-control");
        if creates == has_acl { Act::Pass } else { error(403, "AccessDenied") }
    });
    let mut location = minio.location_at(proxy.port, "x");
    probe(&location, Access::Write).await.unwrap_err();
    location.options.insert("acl".into(), "bucket-owner-full-control".into());
    probe(&location, Access::Write).await.unwrap();
    let backend = location.open().unwrap();
    let tag = put_in_parts(&*backend, "a").await;
    backend.rename(&path("a"), &tag, &path("b"), &file(1), &Attributes::default()).await.unwrap().unwrap();
    backend.make_directory(&path("empty"), true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_file_deletes_only_its_own_key() {
    let minio = Minio::start();
    let proxy = Proxy::start(minio.port, |_| Act::Pass);
    let bench = Bench::new();
    let folder = bench.path("source");
    ["a", "b", "gone"].into_iter().for_each(|name| write(&folder, name, name.as_bytes(), 0o644, 1));
    let target = minio.location_at(proxy.port, "x");
    let first = copy(mirror(&local(&folder), &target, None), bench.context()).await.unwrap();
    std::fs::remove_file(folder.join("gone")).unwrap();
    copy(mirror(&local(&folder), &target, Some(&first)), bench.context()).await.unwrap();
    assert_eq!(proxy.count("DELETE /bucket/x/gone"), 1);
}

// A file that does not come from an object store gets the type of its extension, or else `application/octet-stream`. An
// unchanged object at the target keeps its headers.
#[tokio::test(flavor = "multi_thread")]
async fn uploads_from_a_folder_get_a_content_type_and_existing_objects_stay() {
    let minio = Minio::start();
    let bench = Bench::new();
    let folder = bench.path("source");
    for name in ["index.HTML", "old.css", "README"] {
        write(&folder, name, name.as_bytes(), 0o644, 1);
    }
    write(&folder, "film.mp4", &bytes(1, 17 << 20), 0o644, 1);
    let old = local(&folder).open().unwrap().stat(&path("old.css")).await.unwrap();
    let fluvial_base::manifest::Entry::File(old) = old.entry else { panic!("it is a file") };
    let first = minio.location("first");
    first.open().unwrap().put(&path("old.css"), &old, &Attributes::default(), "old.css".into()).await.unwrap();
    copy(mirror(&local(&folder), &first, None), bench.context()).await.unwrap();
    let second = minio.location("second");
    copy(job("onwards", first.clone(), second.clone()), bench.context()).await.unwrap();
    for (name, expected) in
        [("index.HTML", Some("text/html")), ("film.mp4", Some("video/mp4")), ("README", None), ("old.css", None)]
    {
        for location in [&first, &second] {
            let found = location.open().unwrap().attributes(&path(name)).await.unwrap();
            assert_eq!(found.content_type.as_deref(), expected, "{name} in {}", location.uri);
        }
    }
}
