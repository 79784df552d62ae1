//! S3 as companies run it: roles from MinIO's STS, TLS with a private CA, customers' keys, Object Lock, huge objects.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::environment::Environment;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::Attributes;
use fluvial_stores::open::probe;
use fluvial_transfer::copy::{CopyJob, copy};

use crate::support::proxy::{Act, Proxy};
use crate::support::*;

fn with(mut location: Location, option: &str, value: &str) -> Location {
    location.options.insert(option.to_owned(), value.to_owned());
    location
}

fn error(status: u16, code: &str) -> Act {
    Act::Reply(status, format!("<Error><Code>{code}</Code></Error>"))
}

/// Returns an S3 location whose only option is `credentials=agent`, with an AWS profile that assumes a role at
/// `endpoint`.
fn by_profile(bench: &Bench, endpoint: &str, more: &str) -> Location {
    let profiles = format!(
        "[profile keys]\naws_access_key_id = tester\naws_secret_access_key = tester-secret\n\
         [default]\nendpoint_url = {endpoint}\nrole_arn = arn:minio:iam:::role/copy\nsource_profile = keys\n{more}"
    );
    write(&bench.path("home"), ".aws/config", profiles.as_bytes(), 0o600, 1);
    let home = bench.path("home");
    let environment = Environment::from_iter([("HOME", home.to_str().unwrap()), ("AWS_EC2_METADATA_DISABLED", "true")]);
    with(Location { environment, ..agent_location("s3://bucket/role") }, "credentials", "agent")
}

// No URL contains a key id or token.
//
// If the store is not AWS and no STS endpoint is set, the agent sends the STS request to the store itself, as MinIO and
// Ceph expect.
#[tokio::test(flavor = "multi_thread")]
async fn a_role_is_signed_in_the_header_and_assumed_again_when_it_ends_in_mid_copy() {
    let minio = Minio::start();
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let uses = Arc::new(Mutex::new(HashMap::<String, u32>::new()));
    let counted = uses.clone();
    let first = std::sync::OnceLock::new();
    let proxy = Proxy::start(minio.port, move |asked| {
        assert!(asked.has("authorization") && !asked.target.contains("X-Amz-"));
        let Some(token) = asked.value("x-amz-security-token") else { return Act::Pass };
        let is_first = *first.get_or_init(|| token.clone()) == token;
        let count = *counted.lock().unwrap().entry(token).and_modify(|count| *count += 1).or_default();
        if is_first && count > 20 { error(400, "ExpiredToken") } else { Act::Pass }
    });
    let target = by_profile(&bench, &format!("http://127.0.0.1:{}", proxy.port), "");
    copy(job("1", local(&bench.path("source")), target), bench.context()).await.unwrap();
    assert_eq!(uses.lock().unwrap().len(), 2);
    let stored = with(minio.location("role"), "role_arn", "arn:aws:iam::123456789012:role/copy");
    copy(job("2", stored, local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_ca_is_trusted_for_its_location_and_objects_need_their_customer_key() {
    let bench = Bench::new();
    let (certificate, _) = self_signed(bench.directory.path());
    let minio = Minio::start_with(Some(bench.directory.path()));
    let file = bench.path("public.crt");
    let endpoint = format!("https://127.0.0.1:{}", minio.port);
    let untrusted = |prefix| with(minio.location(prefix), "endpoint", &endpoint);
    let trusted = |prefix| with(untrusted(prefix), "ca_file", file.to_str().unwrap());
    let keyed = |prefix, byte| with(trusted(prefix), "sse_customer_key", &BASE64_STANDARD.encode([byte; 32]));
    probe(&with(untrusted("x"), "ca_cert", &certificate), Access::Write).await.unwrap();
    probe(&by_profile(&bench, &endpoint, &format!("ca_bundle = {}", file.display())), Access::Write).await.unwrap();

    make_tree(&bench.path("source"));
    let home = copy(job("1", local(&bench.path("source")), keyed("a", 1)), bench.context()).await.unwrap();
    let inside = CopyJob { source_root: Some(home.root), ..job("2", keyed("a", 1), keyed("b", 2)) };
    assert_eq!(copy(inside, bench.context()).await.unwrap().bytes_server_side, home.totals.bytes);
    copy(job("3", keyed("b", 2), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));

    let other_name = with(trusted("b"), "endpoint", &endpoint.replace("127.0.0.1", "localhost"));
    let refusals = [
        (keyed("b", 1), "denied"),
        (trusted("b"), "sse_customer_key"),
        (untrusted("b"), "ca_file"),
        (other_name, "not valid for"),
    ];
    futures::future::join_all(refusals.map(async |(location, expected)| {
        let refused = location.open().unwrap().stat(&RelativePath::parse("plain.txt").unwrap()).await.unwrap_err();
        assert!(refused.to_string().contains(expected), "{expected}: {refused}");
    }))
    .await;
}

/// The proxies imitate Object Lock as Amazon S3's API reference describes it for `PutObject`, and the refusal of
/// path-style addresses as in the FAQ of Tencent COS.
#[tokio::test(flavor = "multi_thread")]
async fn probes_pass_object_lock_name_the_address_style_and_follow_no_redirect() {
    let minio = Minio::start();
    let locked = Proxy::start(minio.port, |asked| {
        if asked.method == "PUT" && !asked.has("content-md5") { error(400, "InvalidRequest") } else { Act::Pass }
    });
    for scheme in ["s3", "cos", "obs"] {
        let location = Location { uri: format!("{scheme}://bucket/x"), ..minio.location_at(locked.port, "") };
        probe(&location, Access::Write).await.unwrap();
    }
    let cos = Proxy::start(minio.port, |_| error(403, "PathStyleDomainForbidden"));
    let moved = format!("307 Moved\r\nlocation: http://127.0.0.1:{}/bucket/x", locked.port);
    let moved = Proxy::start(minio.port, move |_| Act::Answer(moved.clone()));
    for (port, expected) in [(cos.port, "force_path_style=false"), (moved.port, "307")] {
        let refused = probe(&minio.location_at(port, "x"), Access::Write).await.unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
    }
    assert_eq!(locked.count("GET"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_in_parts_keeps_contents_and_attributes() {
    let minio = Minio::start();
    let proxy = Proxy::start(minio.port, |asked| {
        let is_whole = asked.has("x-amz-copy-source") && !asked.has("x-amz-copy-source-range");
        if is_whole { error(400, "EntityTooLarge") } else { Act::Pass }
    });
    let [from, to] = ["from", "to"].map(|prefix| minio.location_at(proxy.port, prefix).open().unwrap());
    let path = RelativePath::parse("a +b").unwrap();
    let data = bytes(1, 11 << 20);
    let file = File { size: data.len() as u64, mtime_ns: 1, mode: 0o600, digest: None };
    let mut attributes = Attributes::default();
    attributes.metadata.insert("note".to_owned(), "two  spaces".to_owned());
    attributes.tags.insert("team".to_owned(), "ml".to_owned());
    let source = from.put(&path, &file, &attributes, data.clone().into()).await.unwrap();
    let copied = to.copy_server_side(&path, &file, &*from, &path, &source.tag).await.unwrap().unwrap();
    assert!(copied.tag.0.contains("-3-"), "three parts: {:?}", copied.tag);
    assert!(to.read(&path, Some(&copied.tag), 0, file.size).await.unwrap() == data);
    assert_eq!(to.stat(&path).await.unwrap().entry, from.stat(&path).await.unwrap().entry);
    assert_eq!(to.attributes(&path).await.unwrap(), from.attributes(&path).await.unwrap());
}

// An object over 5 GiB is copied server-side in parts, and starts again if that is interrupted.
/// The store's answers are those of UploadPartCopy and CompleteMultipartUpload in the Amazon S3 API reference.
#[tokio::test(flavor = "multi_thread")]
async fn an_object_over_5_gib_is_copied_in_ranges_and_a_refused_copy_is_aborted() {
    const SIZE: u64 = (5 << 30) + 1;
    let minio = Minio::start();
    let path = RelativePath::parse("huge").unwrap();
    let small = File { size: 1, mtime_ns: 1, mode: 0o644, digest: None };
    for prefix in ["from", "to"] {
        minio.location(prefix).open().unwrap().put(&path, &small, &Attributes::default(), "1".into()).await.unwrap();
    }
    let ranges = Arc::new(Mutex::new(Vec::<(u64, u64)>::new()));
    let copied = ranges.clone();
    let proxy = Proxy::start(minio.port, move |asked| match asked.value("x-amz-copy-source-range") {
        Some(_) if asked.target.contains("/denied/") => error(403, "AccessDenied"),
        Some(range) => {
            assert!(asked.has("x-amz-copy-source-if-match"));
            let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
            copied.lock().unwrap().push((first.parse().unwrap(), last.parse().unwrap()));
            Act::Reply(200, "<CopyPartResult><ETag>&quot;e&quot;</ETag></CopyPartResult>".to_owned())
        }
        None if asked.method == "POST" && asked.target.contains("uploadId=") => {
            let fields = "<Location>l</Location><Bucket>b</Bucket><Key>k</Key><ETag>e</ETag>";
            Act::Reply(200, format!("<CompleteMultipartUploadResult>{fields}</CompleteMultipartUploadResult>"))
        }
        None if asked.method == "HEAD" => Act::EditAnswer(Box::new(|line| {
            Some(if line.starts_with("Content-Length") { format!("Content-Length: {SIZE}") } else { line.to_owned() })
        })),
        None => Act::Pass,
    });
    let [from, to, denied] =
        ["from", "to", "denied"].map(|prefix| minio.location_at(proxy.port, prefix).open().unwrap());
    let file = File { size: SIZE, ..small };
    let tag = from.stat(&path).await.unwrap().tag;
    assert!(denied.copy_server_side(&path, &file, &*from, &path, &tag).await.unwrap().is_none());
    assert_eq!(proxy.count("DELETE"), 1);
    assert!(to.copy_server_side(&path, &file, &*from, &path, &tag).await.unwrap().is_some());
    let mut ranges = ranges.lock().unwrap();
    ranges.sort_unstable();
    assert_eq!(ranges.iter().try_fold(0, |next, (first, last)| (*first == next).then_some(last + 1)), Some(SIZE));
}
