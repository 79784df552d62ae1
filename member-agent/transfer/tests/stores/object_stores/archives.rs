//! Restores, storage classes and the settings of buckets, with the answers of the services' API references.

use std::sync::{Arc, Mutex};

use fluvial_base::copies::archive::BucketSettings;
use fluvial_base::copies::archive::RestoreTier::{Bulk, Expedited};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::bucket::Restore;
use fluvial_stores::backend::{Attributes, Detail};

use crate::contract::{file, listed, path};
use crate::support::recorded::{Answer, Request, serve};

/// Starts a fake server that responds with `answer`, and returns the location of its whole bucket.
fn bucket(scheme: &str, answer: impl Fn(&Request) -> Answer + Send + Sync + 'static) -> Location {
    let port = serve(answer, |answer, request| answer(request));
    let mut location = Location::new(format!("{scheme}://bucket"));
    location.options.insert("endpoint".into(), format!("http://127.0.0.1:{port}"));
    location.options.extend((scheme == "oss").then(|| ("addressing_style".into(), "path".into())));
    location
}

fn ok(body: &str) -> Answer {
    Answer::new("200 OK", body.to_owned())
}

// Reading an archived object fails with `InvalidObjectState`. An Azure blob is restored once in a pass, even if a
// lifecycle rule archives it again.
#[tokio::test]
async fn a_restore_is_requested_once_and_as_its_archive_takes_it() {
    let glacier = |days, tier| format!("{days}<GlacierJobParameters><Tier>{tier}</Tier></GlacierJobParameters>");
    let cold = |tier| format!("<Days>9</Days><JobParameters><Tier>{tier}</Tier></JobParameters>");
    for (scheme, header, class, tier, expected) in [
        ("s3", "x-amz-storage-class", "GLACIER", Expedited, glacier("<Days>9</Days>", "Expedited")),
        ("s3", "x-amz-storage-class", "DEEP_ARCHIVE", Expedited, glacier("<Days>9</Days>", "Standard")),
        ("s3", "x-amz-archive-status", "ARCHIVE_ACCESS", Bulk, glacier("", "Bulk")),
        ("oss", "x-oss-storage-class", "Archive", Bulk, "<Days>7</Days>".to_owned()),
        ("oss", "x-oss-storage-class", "ColdArchive", Bulk, cold("Bulk")),
        ("oss", "x-oss-storage-class", "DeepColdArchive", Bulk, cold("Standard")),
    ] {
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let ongoing = Mutex::new(vec![Some(false), Some(true), None]);
        let posted = bodies.clone();
        let location = bucket(scheme, move |request| {
            if request.method == "POST" && request.parameter("restore").is_some() {
                posted
                    .lock()
                    .unwrap()
                    .push(String::from_utf8_lossy(&request.body).split_once('>').unwrap().1.to_owned());
                return Answer::new("202 Accepted", "");
            }
            let object = ok("").with(header, class);
            let name = format!("{}restore", &header[..6]);
            match ongoing.lock().unwrap().pop().flatten() {
                Some(is) => object.with(&name, format!("ongoing-request=\"{is}\"")),
                None => object,
            }
        });
        let backend = location.open().unwrap();
        for state in [Restore::Requested, Restore::InProgress, Restore::Readable] {
            assert_eq!(backend.as_bucket().unwrap().restore(&path("a"), tier, 9).await.unwrap(), state, "{class}");
        }
        assert_eq!(*bodies.lock().unwrap(), [expected + "</RestoreRequest>"]);
    }
}

// Finding the archived objects of Intelligent-Tiering takes a HEAD request for each object of at least 128 KB that is
// at least 90 days old. Outside AWS, an S3 store needs a HEAD request for each object in an archive class.
//
// Its archive tiers are detected in advance only with `s3:GetIntelligentTieringConfiguration`.
#[tokio::test]
async fn intelligent_tiering_is_asked_only_about_objects_that_it_can_have_archived() {
    for (tiers, expected) in [("<AccessTier>ARCHIVE_ACCESS</AccessTier>", &["old"][..]), ("", &[])] {
        let objects =
            [("old", 2020, 200_000), ("small", 2020, 1), ("young", 2200, 200_000)].map(|(key, year, size)| {
                format!(
                    "<Contents><Key>{key}</Key><LastModified>{year}-01-01T00:00:00Z</LastModified><ETag>e</ETag>\
                 <Size>{size}</Size><StorageClass>INTELLIGENT_TIERING</StorageClass></Contents>"
                )
            });
        let location = bucket("s3", move |request| match request.parameter("intelligent-tiering") {
            Some(_) => ok(&format!("<IntelligentTieringConfiguration>{tiers}</IntelligentTieringConfiguration>")),
            None if request.method == "HEAD" => ok("").with("x-amz-archive-status", "ARCHIVE_ACCESS"),
            None => ok(&format!("<ListBucketResult>{}</ListBucketResult>", objects.concat())),
        });
        let backend = location.open().unwrap();
        assert_eq!(listed(&*backend, Detail::Tags).await.len(), 3);
        assert_eq!(backend.take_skipped().into_iter().map(|file| file.path).collect::<Vec<_>>(), expected);
    }
}

// Symlinks, directory markers, kept versions and Fluvial's own records never go into an archive class. Such a class is
// refused if files must be read back to verify them.
#[tokio::test]
async fn files_get_the_storage_class_and_records_stay_readable() {
    for (scheme, class) in [("s3", "GLACIER"), ("oss", "Archive"), ("gs", "COLDLINE")] {
        // The fake server reports in the version or upload id whether the request named the storage class.
        let mut location = bucket(scheme, move |request| {
            let has = request.headers.iter().any(|(name, value)| name.ends_with("-storage-class") && value == class)
                || String::from_utf8_lossy(&request.body).contains(&format!("\"storageClass\":\"{class}\""));
            let is_upload = request.parameter("uploads").is_some();
            let body =
                if is_upload { format!("<UploadId>{has}</UploadId>") } else { format!(r#"{{"generation":"{has}"}}"#) };
            ok(&body).with("etag", has.to_string())
        });
        location.options.insert("storage_class".into(), class.into());
        let backend = location.open().unwrap();
        let none = Attributes::default();
        let is_readable = scheme == "gs";
        for (name, has) in [("a", true), (".fluvial-versions/a", is_readable)] {
            assert_eq!(backend.put(&path(name), &file(1), &none, "1".into()).await.unwrap().tag.0, format!("{has}-1"));
            assert_eq!(backend.begin(&path(name), &file(1), &none).await.unwrap(), has.to_string());
        }
        assert_eq!(backend.make_symlink(&path("link"), "a").await.unwrap().tag.0, format!("{is_readable}-1"));
    }
}

fn with_settings(request: &Request) -> Answer {
    const VERSIONS: &str = "<Version><Key>a</Key><IsLatest>true</IsLatest><Size>1</Size></Version>\
        <DeleteMarker><Key>b</Key></DeleteMarker><Version><Key>b</Key><IsLatest>false</IsLatest><Size>5</Size></Version>";
    let more = format!(
        "<IsTruncated>{}</IsTruncated><NextKeyMarker>b</NextKeyMarker>",
        request.parameter("key-marker").is_none()
    );
    match request.query.iter().find(|(name, _)| name != "prefix").map_or("", |(name, _)| name) {
        "versioning" => ok("<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>"),
        "object-lock" => {
            ok("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>")
        }
        "worm" => ok("<WormConfiguration><WormId>1</WormId></WormConfiguration>"),
        "lifecycle" => ok("<LifecycleConfiguration><Rule><ID>a</ID></Rule></LifecycleConfiguration>"),
        "versions" if request.raw_path.ends_with("/o") => {
            ok(r#"{"items":[{"size":"1"},{"size":"4","timeDeleted":"t"},{"size":"6","timeDeleted":"t"}]}"#)
        }
        "versions" => ok(&format!("<ListVersionsResult>{more}{VERSIONS}</ListVersionsResult>")),
        _ => ok(r#"{"versioning":{"enabled":false},"retentionPolicy":{},"lifecycle":{"rule":[{}]}}"#),
    }
}

#[tokio::test]
async fn settings_are_read_or_unknown() {
    let of = async |location: Location| location.open().unwrap().as_bucket().unwrap().settings().await;
    let all = BucketSettings {
        versioning: Some(true),
        old_versions: Some(2),
        old_version_bytes: 10,
        more_versions: false,
        object_lock: Some(true),
        lifecycle_rules: Some(1),
    };
    for scheme in ["s3", "oss", "gs"] {
        assert_eq!(of(bucket(scheme, with_settings)).await, all, "{scheme}");
        assert_eq!(of(Location { uri: format!("{scheme}://bucket/x"), ..bucket(scheme, with_settings) }).await, all);
        for (status, body) in [("403 Forbidden", ""), ("501 Not Implemented", ""), ("200 OK", "<ListBucketResult/>")] {
            assert_eq!(of(bucket(scheme, move |_| Answer::new(status, body))).await, BucketSettings::default());
        }
    }
}
