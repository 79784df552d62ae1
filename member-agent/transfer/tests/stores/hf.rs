//! What `hf://` adds to the contract: revisions, commits, tokens and rate limits.

use std::fs;

use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::Detail;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::probe;
use fluvial_transfer::copy::copy;

use crate::contract::{listed, path};
use crate::support::hf::{Hub, TOKEN};
use crate::support::*;

fn commit(hub: &Hub, revision: &str, seed: u64) -> String {
    let weights = bytes(seed, 3 << 20);
    let config = seed.to_string();
    hub.commit(revision, [("README.md", &b"card"[..]), ("onnx/config", config.as_bytes()), ("weights", &weights)])
}

// `hf://models/OWNER/NAME` is a model too, and `hf://spaces/OWNER/NAME` a Space. `@refs/pr/7` names a pull request, and
// `@refs/convert/parquet` a dataset's Parquet conversion. A scan downloads only the files that have changed.
#[tokio::test(flavor = "multi_thread")]
async fn revisions_directories_and_single_files_are_named_as_in_huggingface_hub() {
    let hub = Hub::start("datasets/org/set");
    let first = commit(&hub, "main", 1);
    for (revision, seed) in [("main", 2), ("refs/pr/7", 3), ("ann/try", 4)] {
        commit(&hub, revision, seed);
    }
    for (rest, expected) in [
        (format!("org/set@{first}/onnx").as_str(), "1"),
        ("org/set/onnx/", "2"),
        ("renamed/set/onnx/config", "2"),
        ("org/set@refs/pr/7/onnx", "3"),
        ("org/set@ann%2Ftry/onnx", "4"),
    ] {
        let backend = hub.location(&format!("datasets/{rest}")).open_reader().unwrap();
        let (found, data) = backend.fetch(&path("config"), 1).await.unwrap();
        assert_eq!(data, expected, "{rest}");
        assert_eq!(listed(&*backend, Detail::Full).await.into_values().collect::<Vec<_>>(), [found], "{rest}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_is_read_from_its_commit_and_other_readers_notice_a_new_one() {
    let hub = Hub::start("org/model");
    let weights = path("weights");
    commit(&hub, "main", 1);
    let [lister, other] = [(); 2].map(|()| hub.location("org/model").open_reader().unwrap());
    let old = listed(&*lister, Detail::Full).await;
    commit(&hub, "main", 2);

    assert_eq!(lister.read(&weights, Some(&old[&weights].tag), 0, 9).await.unwrap(), bytes(1, 9));
    let mixed = other.read(&weights, Some(&old[&weights].tag), 0, 9).await;
    assert!(matches!(mixed, Err(TransferError::Changed { .. })), "{mixed:?}");
    let new = listed(&*other, Detail::Full).await;
    assert_ne!(new[&weights].entry, old[&weights].entry, "the manifest should show new weights of the same size");
    assert_eq!(new[&path("README.md")], old[&path("README.md")]);
    assert_eq!(lister.read(&weights, Some(&new[&weights].tag), 0, 9).await.unwrap(), bytes(2, 9));
}

// Each file has the mode 644, and an artificial time between 2000 and 2017 that is derived from its hash.
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_downloads_only_what_a_commit_changes() {
    let hub = Hub::start("org/model");
    let bench = Bench::new();
    let source = hub.location("org/model");
    let target = local(&bench.path("mirror"));
    commit(&hub, "main", 1);
    let first = copy(mirror(&source, &target, None), bench.context()).await.unwrap();
    hub.commit("main", [("README.md", &b"CARD"[..]), ("onnx/config", b"1"), ("moved", &bytes(1, 3 << 20))]);
    hub.state().requests.clear();

    let second = copy(mirror(&source, &target, Some(&first)), bench.context()).await.unwrap();
    assert_eq!((second.changes.changed, second.changes.renamed, second.bytes_copied), (1, 1, 4));
    assert_eq!(hub.state().requests.iter().filter(|request| request.contains("/resolve/")).count(), 1);

    hub.commit("main", [("moved", &bytes(2, 3 << 20)[..])]);
    hub.state().downloaded = 0;
    copy(mirror(&source, &target, Some(&second)), bench.context()).await.unwrap();
    assert!(fs::read(bench.path("mirror/moved")).unwrap() == bytes(2, 3 << 20));
    assert_eq!(hub.state().downloaded, 3 << 20);
}

// The token goes only to the endpoint, never to the content servers that it redirects to. At the Hub's rate limit, the
// agent waits as long as the Hub asks, up to five minutes at a time.
#[tokio::test(flavor = "multi_thread")]
async fn rate_limits_and_expired_links_are_outlasted_and_the_token_stays_at_the_hub() {
    let hub = Hub::start("org/model");
    let weights = path("weights");
    commit(&hub, "main", 1);
    hub.state().throttled = 1;
    hub.state().pages_elsewhere = true;
    let backend = hub.location("org/model").open_reader().unwrap();
    let tag = listed(&*backend, Detail::Full).await[&weights].tag.clone();
    hub.state().requests.clear();
    for (offset, (signature, requests)) in [(0, 1), (0, 1), (1, 2), (1, 2)].into_iter().enumerate() {
        hub.state().signature = signature;
        assert_eq!(backend.read(&weights, Some(&tag), offset as u64, 4).await.unwrap(), bytes(1, 9)[offset..][..4]);
        assert_eq!(hub.state().requests.len(), requests);
    }
    assert!(!hub.state().has_leaked_token);
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_say_what_to_do_and_the_agent_lends_its_endpoint_but_not_its_token() {
    let hub = Hub::start("org/model");
    commit(&hub, "main", 1);
    let fails = async |location: &Location, expected: &str| {
        let error = probe(location, Access::Read).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains(expected) && !text.contains("hf_") && !error.is_transient(), "{text}");
    };
    let mut anonymous = Location::new("hf://org/model");
    anonymous.environment = [("HF_ENDPOINT", hub.url.as_str()), ("HF_TOKEN", TOKEN)].into_iter().collect();
    probe(&anonymous, Access::Read).await.unwrap();
    fails(&hub.location("org/model@v9"), "\"org/model@v9\" does not exist").await;
    fails(&hub.location("org/other"), "hf://datasets/").await;
    hub.state().is_gated = true;
    fails(&anonymous, "accept its terms").await;
    hub.state().is_private = true;
    fails(&anonymous, "a private one needs the secret option `token`").await;
    let mut location = hub.location("org/model");
    probe(&location, Access::Read).await.unwrap();
    location.secrets.insert("token".into(), "hf_wrong".into());
    fails(&location, "the credentials were refused").await;
    location.options.insert("revision".into(), "v1".into());
    fails(&location, "option `revision` is not known").await;
}
