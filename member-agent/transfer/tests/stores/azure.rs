//! End-to-end copies to and from Azure Blob Storage, and their error handling.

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

use crate::support::azurite::{ACCOUNT, Azurite, KEY};
use crate::support::proxy::{Act, Proxy};
use crate::support::sas::account_token;
use crate::support::*;

/// Creates the test tree, without the names that Azure rejects.
fn make_source(bench: &Bench) {
    make_tree_without(bench, &[" leading and trailing ", "back\\slash"]);
}

// Azurite 3.34 is the last version that is small and runs on any Node.js.
#[tokio::test(flavor = "multi_thread")]
async fn tree_round_trips_through_azure() {
    let azurite = Azurite::start();
    let bench = Bench::new();
    make_source(&bench);
    assert_round_trip(&bench, azurite.location("first"), azurite.location("deep/second")).await;

    // Create blobs that mark directories, as an Azure account with a hierarchical namespace shows them.
    for (name, is_folder) in [("full", "true"), ("full/file", "false"), ("empty", "true")] {
        let token = account_token(ACCOUNT, KEY);
        let url = format!("http://127.0.0.1:{}/{ACCOUNT}/container/lake/{name}?{token}", azurite.port);
        let put = reqwest::Client::new().put(url).header("x-ms-blob-type", "BlockBlob").header("content-length", 0);
        put.header("x-ms-meta-hdi_isfolder", is_folder).send().await.unwrap().error_for_status().unwrap();
    }
    copy(job("lake", azurite.location("lake"), local(&bench.path("lake"))), bench.context()).await.unwrap();
    assert!(bench.path("lake/empty").is_dir() && bench.path("lake/full/file").is_file());
    let empty = scan(&at_root(azurite.location("lake/empty")), &bench.blocks(), CancellationToken::new()).await;
    assert_eq!(empty.unwrap().totals.files, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_copy_survives_thirty_interruptions() {
    let azurite = Azurite::start();
    let bench = Bench::new();
    make_source(&bench);
    assert_interrupted_round_trip(&bench, azurite.location("x"), 700).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paginated_listings_are_complete() {
    let azurite = Azurite::start();
    let bench = Bench::new();
    for number in 0..210u64 {
        write(&bench.path("source"), &format!("d/{number}"), &number.to_le_bytes(), 0o644, number);
    }
    let there = copy(job("1", local(&bench.path("source")), azurite.location("x")), bench.context()).await.unwrap();
    // Shrink pages from 5,000 blobs. This needs a SAS token, which unlike the account key does not sign the query.
    let proxy = Proxy::start(azurite.port, |asked| Act::Ask(asked.target.replace("maxresults=5000", "maxresults=50")));
    let mut location = azurite.unsigned(proxy.port, "x");
    location.secrets.insert("sas_token".into(), account_token(ACCOUNT, KEY).into());
    let scanned = scan(&at_root(location), &bench.blocks(), CancellationToken::new()).await.unwrap();
    assert_eq!((scanned.totals, there.totals.files), (there.totals, 210));
    let pages = proxy.asked.lock().unwrap().iter().filter(|asked| asked.contains("comp=list&")).count();
    assert!(pages >= 5, "{pages} pages");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_listing_is_an_error_not_a_truncated_tree() {
    let azurite = Azurite::start();
    let bench = Bench::new();
    make_source(&bench);
    copy(job("1", local(&bench.path("source")), azurite.location("x")), bench.context()).await.unwrap();
    for (answer, passing) in [("503 Server Busy", true), ("403 Forbidden", false)] {
        let proxy = Proxy::start(azurite.port, move |asked| {
            if asked.target.contains("comp=list&") { Act::Answer(answer.to_owned()) } else { Act::Pass }
        });
        let there = azurite.location_at(proxy.port, "x");
        let scanned = scan(&at_root(there.clone()), &bench.blocks(), CancellationToken::new()).await;
        assert_eq!(scanned.unwrap_err().is_transient(), passing);
        assert!(!matches!(there.open().unwrap().target_state().await, Ok(TargetState::Absent)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_type_is_retried() {
    let azurite = Azurite::start();
    let bench = Bench::new();
    make_source(&bench);
    let seen = Mutex::new(BTreeSet::new());
    // Fail the first request of each type per blob, and every second listing page.
    let pages = AtomicUsize::new(0);
    let proxy = Proxy::start(azurite.port, move |asked| {
        let fails = if asked.target.contains("comp=list&") {
            pages.fetch_add(1, Ordering::SeqCst).is_multiple_of(2)
        } else {
            let what = asked.target.split("&blockid").next().unwrap();
            seen.lock().unwrap().insert(format!("{} {what}", asked.method))
        };
        if fails { Act::Answer("503 Server Busy".to_owned()) } else { Act::Pass }
    });
    let there = azurite.location_at(proxy.port, "x");
    copy(job("1", local(&bench.path("source")), there.clone()), bench.context()).await.unwrap();
    copy(job("2", there.clone(), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
    remove_tree(&permit(&there).await).await.unwrap();
    let asked = proxy.asked.lock().unwrap();
    for kind in ["comp=blocklist", "comp=block&", "comp=list&"] {
        assert!(asked.iter().any(|line| line.contains(kind)), "{kind} was never requested: {asked:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_errors_are_specific_and_hide_secrets() {
    let azurite = Azurite::start();
    probe(&azurite.location("x"), Access::Write).await.unwrap();
    probe(&azurite.location(""), Access::Read).await.unwrap();
    let absent = probe(&azurite.location("x"), Access::Read).await;
    assert!(matches!(absent, Err(TransferError::NotFound { .. })), "{absent:?}");
    let mut elsewhere = azurite.location("x");
    elsewhere.uri = "azblob://no-such-container/x".into();
    let elsewhere = probe(&elsewhere, Access::Read).await;
    assert!(
        matches!(&elsewhere, Err(TransferError::NoSuchBucket { bucket, .. }) if bucket == "no-such-container"),
        "{elsewhere:?}"
    );

    // A SAS token works in place of the account key. Wrong keys and tokens are refused.
    let token = account_token(ACCOUNT, KEY);
    let with = |key: &str, value: &str| {
        let mut location = azurite.unsigned(azurite.port, "x");
        location.secrets.insert(key.into(), value.to_owned().into());
        location
    };
    probe(&with("sas_token", &token), Access::Write).await.unwrap();
    probe(&with("sas_token", &format!("?{token}")), Access::Write).await.unwrap();
    let wrong_key = "d3Jvbmctc2VjcmV0";
    let wrong_token = token.replace("sp=rwdlac", "sp=r");
    for (key, value) in [("account_key", wrong_key), ("sas_token", &wrong_token)] {
        let refused = probe(&with(key, value), Access::Read).await;
        assert!(matches!(refused, Err(TransferError::CredentialsRefused { .. })), "{refused:?}");
        let shown = format!("{refused:?}");
        assert!(!shown.contains(value) && !shown.contains("sig="), "{shown}");
    }
    let unsigned = probe(&azurite.unsigned(azurite.port, "x"), Access::Read).await;
    assert!(unsigned.is_err(), "{unsigned:?}");
    let mut nowhere = with("sas_token", &token);
    let (closed, _reservation) = reserve_port();
    nowhere.options.insert("endpoint".into(), format!("http://127.0.0.1:{closed}/{ACCOUNT}"));
    let nowhere = probe(&nowhere, Access::Read).await;
    assert!(matches!(nowhere, Err(TransferError::Unreachable { .. })), "{nowhere:?}");
    assert!(!format!("{nowhere:?}").contains("sig="), "{nowhere:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_the_store_would_alter_are_rejected() {
    let azurite = Azurite::start();
    let backend = azurite.location("x").open().unwrap();
    let file = File { size: 1, mtime_ns: 1, mode: 0o644, digest: None };
    for name in ["d/ends in space ", "back\\slash", "dot./a", "d/dot."] {
        let path = RelativePath::parse(name).unwrap();
        let refused = backend.put(&path, &file, &Attributes::default(), Bytes::from_static(b"1")).await;
        assert!(matches!(refused, Err(TransferError::BadEntry { .. })), "{name:?} {refused:?}");
    }
}

#[test]
fn invalid_options_are_named_in_errors() {
    let cases: [(&[&str], &str); 5] = [
        (&[], "set the option `account_name`"),
        (
            &["account_name", "region"],
            "option `region` is not known; valid options are endpoint, account_name, account_key, sas_token",
        ),
        (&["account_name", "account_key", "sas_token"], "`account_key` and `sas_token` are both set: set only one"),
        (&["endpoint", "account_key"], "`account_key` is given without `account_name`"),
        (&["account_name", "account_key"], "`account_key` must be base64"),
    ];
    for (keys, message) in cases {
        let mut location = Location::new("azblob://container/x");
        for key in keys {
            let value = if *key == "account_name" { "account" } else { "secret!" };
            location.options.insert((*key).into(), value.into());
        }
        let error = location.open().err().unwrap().to_string();
        assert!(error.contains(message), "{error}");
        assert!(!error.contains("secret!"), "{error}");
    }
}
