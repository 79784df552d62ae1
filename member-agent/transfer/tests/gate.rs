//! Tests the checks that guard a target before it is written, against real stores: one location under two names, and
//! ownership claims that shut out a stale or foreign writer.

use std::fs;
use std::os::unix::fs::symlink;

use fluvial_base::copies::claim::{Claim, Fleet, Token};
use fluvial_stores::access::location::Location;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{CopyContext, copy};
use fluvial_transfer::gate::{Comparison, Gate, Intent, NearbyPlace, Reach};

use crate::support::proxy::{Act, Proxy};
use crate::support::sshd::Sshd;
use crate::support::*;

fn below(location: &Location, path: &str) -> Location {
    Location { uri: format!("{}/{path}", location.uri.trim_end_matches('/')), ..location.clone() }
}

async fn overlaps(target: &Location, other: &Location) -> bool {
    let nearby = NearbyPlace { owner: "the source of dataset d".into(), reach: Reach::Open(other.clone()) };
    match Gate::new(target.clone()).beside(vec![nearby], "go elsewhere").open(Intent::Remove).await {
        Ok(_) => false,
        Err(error @ TransferError::Overlap { .. }) => {
            assert_eq!(error.to_string(), format!("{} overlaps the source of dataset d; go elsewhere", target.uri));
            true
        }
        Err(error) => panic!("{error}"),
    }
}

fn token(fleet: &str, path: &str, counter: u64) -> Token {
    let fleet = Fleet { id: fleet.into(), epoch: 1 };
    let writer = format!("pass {counter}");
    let claim = Claim { fleet, copy: "c".into(), path: path.into(), counter, writer, ..Claim::default() };
    Token { claim, known: counter - 1, ..Token::default() }
}

fn gate(bench: &Bench, storage: &Location, token: Token) -> Gate {
    let target = if token.claim.path.is_empty() { storage.clone() } else { below(storage, &token.claim.path) };
    Gate::new(target).claimed(&storage.uri, token, bench.journal())
}

async fn is_refused(gate: Gate) -> bool {
    match gate.open(Intent::Change).await {
        Ok(_) => false,
        Err(TransferError::NotOwner { .. }) => true,
        Err(error) => panic!("{error}"),
    }
}

// Overlaps are also found through symbolic links, in folders and on SFTP servers.
#[tokio::test(flavor = "multi_thread")]
async fn folder_is_judged_after_links() {
    let bench = Bench::new();
    fs::create_dir_all(bench.path("disk/mirror/raw")).unwrap();
    symlink(bench.path("disk/mirror"), bench.path("old")).unwrap();
    symlink(bench.path("disk/next"), bench.path("dangling")).unwrap();
    for (target, other, expected) in [
        ("disk/mirror", "old/raw", true),
        ("disk", "old", true),
        ("disk/next/a", "dangling", true),
        ("disk/next", "old", false),
    ] {
        assert_eq!(overlaps(&local(&bench.path(target)), &local(&bench.path(other))).await, expected, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_pass_of_an_empty_source_is_refused_inside_another_source() {
    let bench = Bench::new();
    for name in ["empty", "theirs"] {
        fs::create_dir(bench.path(name)).unwrap();
    }
    let target = local(&bench.path("theirs/mirror"));
    let nearby = NearbyPlace { owner: "a source".into(), reach: Reach::Open(local(&bench.path("theirs"))) };
    let gate = Some(Gate::new(target.clone()).beside(vec![nearby], "go elsewhere"));
    let pass = copy(mirror(&local(&bench.path("empty")), &target, None), CopyContext { gate, ..bench.context() });
    assert!(matches!(pass.await, Err(TransferError::Overlap { .. })));
    assert_eq!(fs::read_dir(bench.path("theirs")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_tells_a_second_name_from_a_second_server_and_leaves_nothing() {
    let one = Minio::start();
    let two = Minio::start();
    one.put("data/file", b"source").await;
    let mut alias = one.location("data/copy");
    let endpoint = alias.options["endpoint"].replace("127.0.0.1", "localhost");
    alias.options.insert("endpoint".into(), endpoint);
    assert!(overlaps(&alias, &one.location("data")).await);
    assert!(!overlaps(&two.location("data"), &one.location("data")).await);
    // With expired keys the store cannot be probed, but the addresses still reveal the overlap.
    let mut expired = one.location("data");
    expired.secrets.insert("secret_access_key".into(), "expired".into());
    assert!(overlaps(&alias, &expired).await);
    assert!(!overlaps(&two.location("data"), &expired).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn sftp_directory_is_judged_by_its_server() {
    let server = Sshd::start(&bed("sshd"), "");
    let mirror = server.location("mirror");
    let top = mirror.open_in_place().unwrap();
    top.make_directory(&crate::contract::path("raw"), true).await.unwrap();
    server.location("").open_in_place().unwrap().make_symlink(&crate::contract::path("old"), "mirror").await.unwrap();
    let by_name = |location: Location| Location { uri: location.uri.replace("127.0.0.1", "localhost"), ..location };
    assert!(overlaps(&mirror, &server.location("old/raw")).await);
    assert!(overlaps(&mirror, &by_name(server.location("mirror/raw"))).await);
    assert!(overlaps(&mirror, &by_name(server.location("old"))).await);
    assert!(!overlaps(&mirror, &server.location("other")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_fences_a_stale_hub_and_another_fleet_on_every_agent() {
    let minio = Minio::start();
    let sshd = Sshd::start(&bed("sshd"), "");
    let folder = Bench::new();
    for storage in [local(&folder.path("storage")), minio.location("storage"), sshd.location("storage")] {
        let first = Bench::new();
        let second = Bench::new();
        assert_eq!(gate(&first, &storage, token("ours", "a/b", 1)).compare().await.unwrap(), Comparison::Missing);
        for counter in [1, 2, 2, 5] {
            assert!(!is_refused(gate(&first, &storage, token("ours", "a/b", counter))).await, "{}", storage.uri);
        }
        assert!(is_refused(gate(&second, &storage, token("ours", "a/b", 3))).await, "{}", storage.uri);
        for (path, expected) in [("a/b", true), ("a", true), ("a/b/c", true), ("", true), ("a/c", false)] {
            let found = is_refused(gate(&second, &storage, token("theirs", path, 1))).await;
            assert_eq!(found, expected, "{} at {path:?}", storage.uri);
        }
        let taken = Token { take_over: true, ..token("theirs", "a/b/c", 1) };
        assert!(!is_refused(gate(&second, &storage, taken)).await);
        assert!(is_refused(gate(&first, &storage, token("ours", "a/b", 6))).await, "{}", storage.uri);

        let permit = gate(&second, &storage, token("theirs", "a/c", 2)).open(Intent::Remove).await.unwrap();
        permit.release().await.unwrap();
        assert!(!is_refused(gate(&first, &storage, token("ours", "a/c", 1))).await, "{}", storage.uri);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_proves_the_ownership_of_a_mirror_that_fills_its_storage() {
    let bench = Bench::new();
    let source = local(&bench.path("source"));
    let storage = local(&bench.path("storage"));
    fs::create_dir(bench.path("source")).unwrap();
    let pass = async |contents: &str, token| {
        fs::write(bench.path("source/file"), contents).unwrap();
        let gate = Some(gate(&bench, &storage, token));
        copy(mirror(&source, &storage, None), CopyContext { gate, ..bench.context() }).await
    };
    pass("new", token("ours", "", 7)).await.unwrap();
    for stale in [token("ours", "", 3), token("theirs", "", 1)] {
        assert!(matches!(pass("stale", stale).await, Err(TransferError::NotOwner { .. })));
    }
    assert_eq!(fs::read_to_string(bench.path("storage/file")).unwrap(), "new");
    assert_eq!(fs::read_dir(bench.path("storage")).unwrap().count(), 1, "it has the user's files alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_is_replaced_on_a_store_that_refuses_a_quoted_etag_or_any() {
    let minio = Minio::start();
    for (prefix, refuses_any) in [("quoted", false), ("any", true)] {
        let proxy = Proxy::start(minio.port, move |asked| match asked.value("if-match") {
            Some(etag) if asked.method == "PUT" && (refuses_any || etag.starts_with('"')) => {
                Act::Reply(412, "<Error><Code>PreconditionFailed</Code></Error>".to_owned())
            }
            _ => Act::Pass,
        });
        let storage = minio.location_at(proxy.port, prefix);
        let bench = Bench::new();
        for counter in 1..=3 {
            assert!(!is_refused(gate(&bench, &storage, token("ours", "a", counter))).await, "{prefix}");
        }
        assert!(is_refused(gate(&Bench::new(), &storage, token("ours", "a", 2))).await, "{prefix}");
    }
}
