//! End-to-end copies to and from OSS and GCS, and their error handling. For lack of real servers, these use fakes
//! written from the API references (`support/recorded.rs`).

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::{Attributes, TargetState};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::probe;
use fluvial_transfer::copy::copy;
use fluvial_transfer::remove::remove_tree;
use tokio_util::sync::CancellationToken;

use crate::support::gcs::{Gcs, TOKEN};
use crate::support::oss::{KEY_ID, KEY_SECRET, Oss};
use crate::support::proxy::{Act, ProxiedRequest, Proxy};
use crate::support::*;

enum Cloud {
    Oss(Oss),
    Gcs(Gcs),
}

impl Cloud {
    /// OSS with each signature version, and GCS.
    fn all() -> [Self; 3] {
        [Self::Oss(Oss::start(None)), Self::Oss(Oss::start(Some("cn-hangzhou"))), Self::Gcs(Gcs::start())]
    }

    fn port(&self) -> u16 {
        match self {
            Self::Oss(oss) => oss.port,
            Self::Gcs(gcs) => gcs.port,
        }
    }

    fn location_at(&self, port: u16, prefix: &str) -> Location {
        match self {
            Self::Oss(oss) => oss.location_at(port, prefix),
            Self::Gcs(gcs) => gcs.location_at(port, prefix),
        }
    }

    fn location(&self, prefix: &str) -> Location {
        self.location_at(self.port(), prefix)
    }

    fn unsigned(&self, prefix: &str) -> Location {
        match self {
            Self::Oss(oss) => oss.unsigned(oss.port, prefix),
            Self::Gcs(gcs) => gcs.unsigned(gcs.port, prefix),
        }
    }

    /// Locations with wrong credentials, each with its secret and the expected error code.
    fn wrong(&self) -> Vec<(Location, &'static str, &'static str)> {
        let with = |secrets: &[(&str, &str)]| {
            let mut location = self.unsigned("x");
            for (key, value) in secrets {
                location.secrets.insert((*key).into(), (*value).into());
            }
            location
        };
        match self {
            Self::Oss(_) => vec![
                (
                    with(&[("access_key_id", KEY_ID), ("access_key_secret", "hidden-one")]),
                    "hidden-one",
                    "SignatureDoesNotMatch",
                ),
                (
                    with(&[("access_key_id", "nobody"), ("access_key_secret", KEY_SECRET)]),
                    KEY_SECRET,
                    "InvalidAccessKeyId",
                ),
            ],
            Self::Gcs(_) => vec![(with(&[("token", "hidden-one")]), "hidden-one", "authError")],
        }
    }
}

/// Creates the test tree, without the names that these stores reject.
fn make_source(bench: &Bench) {
    make_tree_without(bench, &[" leading and trailing ", "new\nline"]);
}

/// Whether this is a list request.
fn is_listing(asked: &ProxiedRequest) -> bool {
    asked.method == "GET" && (asked.target.contains("list-type=2") || asked.target.contains("/o?prefix="))
}

// For GCS and OSS, a server of our own follows the API references, because `fake-gcs-server` and `gcp-storage-emulator`
// lack XML multipart uploads and conditional reads.
#[tokio::test(flavor = "multi_thread")]
async fn tree_round_trips_through_each_store() {
    for cloud in Cloud::all() {
        let bench = Bench::new();
        make_source(&bench);
        assert_round_trip(&bench, cloud.location("first"), cloud.location("deep/second")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_between_stores_preserves_the_root() {
    let bench = Bench::new();
    make_source(&bench);
    let [oss, _, gcs] = Cloud::all();
    let first = copy(job("1", local(&bench.path("source")), oss.location("x")), bench.context()).await.unwrap();
    let second = copy(job("2", oss.location("x"), gcs.location("")), bench.context()).await.unwrap();
    copy(job("3", gcs.location(""), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_eq!((first.root, first.totals), (second.root, second.totals));
    assert_same(&bench.path("source"), &bench.path("back"));
    // Removing a whole bucket is refused.
    let refused = remove_tree(&permit(&gcs.location("")).await).await;
    assert!(matches!(refused, Err(TransferError::BadLocation { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_survives_thirty_interruptions() {
    // The OSS signature version is irrelevant here.
    for cloud in Cloud::all().into_iter().skip(1) {
        let bench = Bench::new();
        make_source(&bench);
        assert_interrupted_round_trip(&bench, cloud.location("x"), 300).await;
    }
}

// A migration retries after a timeout, throttling or a server error.
#[tokio::test(flavor = "multi_thread")]
async fn failed_listing_is_an_error_not_a_truncated_tree() {
    // The OSS signature version is irrelevant here.
    for cloud in Cloud::all().into_iter().skip(1) {
        let bench = Bench::new();
        make_source(&bench);
        copy(job("1", local(&bench.path("source")), cloud.location("x")), bench.context()).await.unwrap();
        for (answer, passing) in [("503 Service Unavailable", true), ("403 Forbidden", false)] {
            let pages = AtomicUsize::new(0);
            // Let the first page of the listing succeed, and fail every later page.
            let proxy = Proxy::start(cloud.port(), move |asked| {
                let fails = is_listing(asked) && pages.fetch_add(1, Ordering::SeqCst) > 0;
                if fails { Act::Answer(answer.to_owned()) } else { Act::Pass }
            });
            let there = cloud.location_at(proxy.port, "x");
            let scanned = scan(&at_root(there), &bench.blocks(), CancellationToken::new()).await;
            assert_eq!(scanned.unwrap_err().is_transient(), passing);
            let proxy = Proxy::start(cloud.port(), move |_| Act::Answer(answer.to_owned()));
            let there = cloud.location_at(proxy.port, "x").open().unwrap();
            assert!(!matches!(there.target_state().await, Ok(TargetState::Absent)));
        }
    }
}

// A migration retries after a timeout, throttling or a server error.
//
// Requests are retried after timeouts, throttling, and the statuses 5xx except 501.
#[tokio::test(flavor = "multi_thread")]
async fn every_request_type_is_retried() {
    // The OSS signature version is irrelevant here.
    for cloud in Cloud::all().into_iter().skip(1) {
        let bench = Bench::new();
        make_source(&bench);
        let seen = Mutex::new(BTreeSet::new());
        // Fail the first request of each type per object, and every second listing page.
        let pages = AtomicUsize::new(0);
        let proxy = Proxy::start(cloud.port(), move |asked| {
            let fails = if is_listing(asked) {
                pages.fetch_add(1, Ordering::SeqCst).is_multiple_of(2)
            } else {
                seen.lock().unwrap().insert(format!("{} {}", asked.method, asked.target))
            };
            let answer =
                if asked.target.len().is_multiple_of(2) { "408 Request Timeout" } else { "429 Too Many Requests" };
            if fails { Act::Answer(answer.to_owned()) } else { Act::Pass }
        });
        let there = cloud.location_at(proxy.port, "x");
        copy(job("1", local(&bench.path("source")), there.clone()), bench.context()).await.unwrap();
        copy(job("2", there.clone(), local(&bench.path("back"))), bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path("back"));
        remove_tree(&permit(&there).await).await.unwrap();
        let asked = proxy.asked.lock().unwrap();
        for kind in ["?uploads", "partNumber=", "uploadId=", "DELETE "] {
            assert!(asked.iter().any(|line| line.contains(kind)), "{kind} was never requested: {asked:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_after_lost_responses_are_safe() {
    for cloud in Cloud::all().into_iter().skip(1) {
        let bench = Bench::new();
        make_source(&bench);
        let seen = Mutex::new(BTreeSet::new());
        // Drop the first response to each mutating request.
        let proxy = Proxy::start(cloud.port(), move |asked| {
            let looks = ["GET", "HEAD"].contains(&asked.method.as_str());
            let first = seen.lock().unwrap().insert(format!("{} {}", asked.method, asked.target));
            if first && !looks { Act::Lose } else { Act::Pass }
        });
        let there = cloud.location_at(proxy.port, "x");
        copy(job("1", local(&bench.path("source")), there.clone()), bench.context()).await.unwrap();
        copy(job("2", there.clone(), local(&bench.path("back"))), bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path("back"));
        remove_tree(&permit(&there).await).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_errors_are_specific_and_hide_secrets() {
    for cloud in Cloud::all() {
        probe(&cloud.location("x"), Access::Write).await.unwrap();
        probe(&cloud.location(""), Access::Read).await.unwrap();
        let absent = probe(&cloud.location("x"), Access::Read).await;
        assert!(matches!(absent, Err(TransferError::NotFound { .. })), "{absent:?}");
        let mut elsewhere = cloud.location("x");
        elsewhere.uri = elsewhere.uri.replace("bucket-1", "no-such-bucket");
        let elsewhere = probe(&elsewhere, Access::Read).await;
        let named = matches!(&elsewhere, Err(TransferError::NoSuchBucket { bucket, .. }) if bucket == "no-such-bucket");
        assert!(named, "{elsewhere:?}");
        for (location, secret, word) in cloud.wrong() {
            for access in [Access::Read, Access::Write] {
                let refused = probe(&location, access).await;
                let named = matches!(&refused, Err(TransferError::CredentialsRefused { code, .. }) if code == word);
                assert!(named, "{refused:?}");
                let shown = format!("{refused:?} {}", refused.as_ref().unwrap_err());
                assert!(!shown.contains(secret), "{shown}");
            }
        }
        let unsigned = probe(&cloud.unsigned("x"), Access::Read).await;
        let wanted = TransferError::CredentialsRefused { op: "", backend: String::new(), code: String::new() };
        let denied =
            TransferError::Denied { op: "", backend: String::new(), path: String::new(), cause: String::new() };
        let unsigned = std::mem::discriminant(&unsigned.unwrap_err());
        assert!([wanted, denied].iter().any(|kind| std::mem::discriminant(kind) == unsigned));
        let nowhere = probe(&cloud.location_at(1, "x"), Access::Read).await;
        assert!(matches!(nowhere, Err(TransferError::Unreachable { .. })), "{nowhere:?}");
        let shown = format!("{nowhere:?}");
        assert!(![TOKEN, KEY_SECRET].iter().any(|secret| shown.contains(secret)), "{shown}");
    }
}

/// A valid service account key would be sent to Google for a token. An invalid one fails earlier, so no server is
/// needed.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_service_account_key_is_rejected_without_leaking() {
    let gcs = Gcs::start();
    let mut location = gcs.unsigned(gcs.port, "x");
    for key in ["hiddenKey", "-----BEGIN PRIVATE KEY-----\\nhiddenKeyAAA\\n-----END PRIVATE KEY-----\\n"] {
        let json = format!(r#"{{"type":"service_account","private_key":"{key}","client_email":"a@example.org"}}"#);
        location.secrets.insert("credential".into(), json.into());
        let refused = probe(&location, Access::Read).await.unwrap_err();
        let shown = format!("{refused:?} {refused}");
        assert!(!shown.contains("hiddenKey"), "{shown}");
        assert_eq!(matches!(refused, TransferError::BadLocation { .. }), key == "hiddenKey", "{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_names_are_rejected() {
    for cloud in Cloud::all() {
        let backend = cloud.location("").open().unwrap();
        let file = File { size: 1, mtime_ns: 1, mode: 0o644, digest: None };
        let long = [&*"d".repeat(204); 4].join("/") + "/" + &"e".repeat(203);
        for name in ["d/ends in space ", "line\nbreak", "d/bell\u{7}", "\\first", &long] {
            let path = RelativePath::parse(name).unwrap();
            let refused = backend.put(&path, &file, &Attributes::default(), Bytes::from_static(b"1")).await;
            assert!(matches!(refused, Err(TransferError::BadEntry { .. })), "{name:?} {refused:?}");
        }
        // The longest valid name, as a file and as an empty directory.
        let path = RelativePath::parse(&long[1..]).unwrap();
        backend.put(&path, &file, &Attributes::default(), Bytes::from_static(b"1")).await.unwrap();
        backend.remove(&path).await.unwrap();
        backend.make_directory(&path, true).await.unwrap();
    }
}

#[test]
fn invalid_options_are_named_in_errors() {
    let cases: [(&str, &[&str], &str); 11] = [
        ("oss://bucket/x", &[], "option `region` or `endpoint` is needed"),
        (
            "oss://bucket/x",
            &["region", "role"],
            "option `role` is not known; valid options are endpoint, region, addressing_style, access_key_id, \
             access_key_secret, security_token",
        ),
        (
            "oss://bucket/x",
            &["endpoint", "addressing_style"],
            "option `addressing_style` must be `virtual`, `path` or `cname`",
        ),
        ("oss://bucket/x", &["endpoint", "access_key_id"], "must be given together"),
        ("oss://bucket/x", &["endpoint", "access_key_secret"], "must be given together"),
        ("oss://bucket/x", &["endpoint", "security_token"], "`security_token` is given without keys"),
        ("oss://", &["endpoint"], "it must be `oss://bucket/prefix`"),
        (
            "gs://bucket/x",
            &["credential_path"],
            "option `credential_path` is not known; valid options are endpoint, credential, token",
        ),
        ("gs://bucket/x", &["credential", "token"], "`credential` and `token` are both set: set only one"),
        ("gs://bucket/x", &["credential"], "`credential` must be the JSON key of a service account"),
        ("gs:///x", &[], "it must be `gs://bucket/prefix`"),
    ];
    for (uri, keys, message) in cases {
        let mut location = Location::new(uri);
        for key in keys {
            location.options.insert((*key).into(), "secret.example".into());
        }
        let error = location.open().err().unwrap().to_string();
        assert!(error.contains(message), "{error}");
        assert!(!error.contains("secret.example"), "{error}");
    }
}
