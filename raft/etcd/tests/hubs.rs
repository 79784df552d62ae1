//! Several hubs on one etcd: liveness, leader election, and failures of etcd or a hub.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::{Event, Op, Revision, Txn};
use fluvial_etcd::settings::Settings;
use fluvial_etcd::store::{EtcdStore, OpenError};
use fluvial_raft::store::{Consistency, ListRequest, Store as _, StoreError};
use fluvial_tests::servers::etcd::Etcd;
use fluvial_tests::wait::wait_for_async;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::common::{LIMIT, config, led_by, open, put, settings, value};

#[tokio::test(flavor = "multi_thread")]
async fn one_hub_leads_and_another_takes_over_when_it_stops() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let one = open(&etcd, 1, dir.path()).await;
    let term = led_by(&one, 1).await;
    assert!(one.leadership().borrow().is_self);
    let two = open(&etcd, 2, dir.path()).await;
    led_by(&two, 1).await;
    assert!(!two.leadership().borrow().is_self);
    wait_for_async(LIMIT, "both hubs to be up", async || {
        let members: Vec<_> = one.members().iter().map(|member| (member.id, member.leader)).collect();
        if members == [(1, true), (2, false)] { Ok(()) } else { Err(members) }
    })
    .await;
    // A removed hub does not return, even if its process keeps running.
    one.remove_member(3).await.unwrap();
    let three = open(&etcd, 3, dir.path()).await;
    assert_eq!(value(&three, "any").await, None);
    three.shutdown().await;
    assert!(one.members().iter().all(|member| member.id != 3));
    // Hub 1 transfers its leadership and keeps running.
    assert!(one.hand_over(Duration::from_secs(20)).await);
    let before = term;
    let term = led_by(&one, 2).await;
    assert!(term > before && !one.leadership().borrow().is_self);
    led_by(&two, 2).await;
    assert!(two.hand_over(Duration::from_secs(20)).await);
    let term = led_by(&two, 1).await.max(term);
    // A leader that shuts down hands over immediately, and the term increases.
    let entries = || etcd.ctl(&["get", "--prefix", "--keys-only", "/fluvial/meta/hubs/"]).unwrap();
    assert!(entries().contains("hubs/1"));
    one.shutdown().await;
    assert!(!entries().contains("hubs/1"), "the lease should be revoked on shutdown");
    assert!(led_by(&two, 2).await > term);
    assert!(two.leadership().borrow().is_self);
    // Hub 1 comes back as a follower, and gets the write that it missed.
    put(&two, "missed", "1").await;
    let one = open(&etcd, 1, dir.path()).await;
    assert_eq!(value(&one, "missed").await.as_deref(), Some("1"));
    assert!(!one.leadership().borrow().is_self);
    one.shutdown().await;
    two.shutdown().await;
}

#[tokio::test]
async fn a_hub_that_is_cut_off_stops_leading_before_another_leads() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = etcd.address(0);
    let proxied = Settings { endpoints: vec![format!("http://{}", listener.local_addr().unwrap())], ..settings(&etcd) };
    let (cut, is_cut) = tokio::sync::watch::channel(false);
    tokio::spawn(async move {
        loop {
            let mut hub = listener.accept().await.unwrap().0;
            let mut is_cut = is_cut.clone();
            let mut etcd = TcpStream::connect(&member).await.unwrap();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_cut.wait_for(|is_cut| *is_cut) => {}
                    _ = tokio::io::copy_bidirectional(&mut hub, &mut etcd) => return,
                }
                // As in a partition, the connection stays open and silent.
                std::future::pending::<()>().await;
            });
        }
    });
    etcd.wait();
    let one = EtcdStore::open(config(proxied, 1, dir.path())).await.unwrap();
    led_by(&one, 1).await;
    let two = open(&etcd, 2, dir.path()).await;
    led_by(&two, 1).await;
    assert!(one.leadership().borrow().is_self);

    cut.send_replace(true);

    // Both hubs run on this thread, so a slow machine delays them alike.
    let mut leadership = two.leadership();
    tokio::time::timeout(LIMIT, leadership.wait_for(|leadership| leadership.is_self)).await.unwrap().unwrap();
    assert!(!one.leadership().borrow().is_self, "two hubs lead at once");
    one.shutdown().await;
    two.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_without_etcd_stops_leading_and_leads_again_when_it_is_back() {
    let mut etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let store = open(&etcd, 1, dir.path()).await;
    led_by(&store, 1).await;
    etcd.kill(0);
    let mut leadership = store.leadership();
    tokio::time::timeout(LIMIT, leadership.wait_for(|leadership| !leadership.is_self)).await.unwrap().unwrap();
    assert_eq!(store.confirmed_leadership().await.leader, None);
    // Only stale reads are still served.
    assert_eq!(store.get("a", Consistency::Stale).await.unwrap(), None);
    etcd.run(0);
    led_by(&store, 1).await;
    wait_for_async(LIMIT, "the hub to lead again", async || {
        if store.leadership().borrow().is_self { Ok(()) } else { Err(*store.leadership().borrow()) }
    })
    .await;
    store.shutdown().await;
}

/// Stops the first member with SIGSTOP. The kernel still accepts connections for it.
async fn pause(etcd: &Etcd) {
    let id = etcd.process(0).to_string();
    assert!(std::process::Command::new("kill").args(["-STOP", &id]).status().unwrap().success());
    wait_for_async(LIMIT, "all etcd threads to stop", async || {
        let threads = std::fs::read_dir(format!("/proc/{id}/task")).unwrap();
        let stats = threads.map(|thread| std::fs::read_to_string(thread.unwrap().path().join("stat")).unwrap());
        // In `stat`, the thread's state follows its name, which is in parentheses. `T` means stopped.
        let running: Vec<String> = stats.filter(|stat| !stat.contains(") T ")).collect();
        if running.is_empty() { Ok(()) } else { Err(running) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_not_sent_on_a_connection_that_etcd_never_answered() {
    let mut etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    etcd.wait();
    let mut config = config(settings(&etcd), 1, dir.path());
    config.request = Duration::from_secs(5);
    let store = EtcdStore::open(config).await.unwrap();
    led_by(&store, 1).await;
    pause(&etcd).await;
    // This read fails, which closes the connection to etcd. The next write is therefore certainly not sent.
    store.barrier().await.unwrap_err();
    let refused = store.txn(Txn::create("unsent", b"1".to_vec())).await;
    assert!(matches!(refused, Err(StoreError::Unavailable { .. })), "{refused:?}");
    etcd.kill(0);
    store.shutdown().await;
}

/// A proxy through which the first member reports version 3.4.x. Returns its address and that version.
async fn as_old_member(etcd: &Etcd) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = etcd.address(0);
    let real = etcd.version();
    let shown = (listener.local_addr().unwrap().to_string(), format!("3.4{}", &real[3..]));
    tokio::spawn(async move {
        loop {
            let (mut from_hub, mut to_hub) = listener.accept().await.unwrap().0.into_split();
            let (mut from_etcd, mut to_etcd) = TcpStream::connect(&member).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_hub, &mut to_etcd).await });
            let real = real.clone();
            let mut data = vec![0; 1 << 16];
            tokio::spawn(async move {
                while let Ok(count @ 1..) = from_etcd.read(&mut data).await {
                    if let Some(at) = data[..count].windows(real.len()).position(|text| text == real.as_bytes()) {
                        data[at..at + 3].copy_from_slice(b"3.4");
                    }
                    // The hub may have hung up.
                    let _ = to_hub.write_all(&data[..count]).await;
                }
            });
        }
    });
    shown
}

// etcd members older than 3.5.13 are refused, because they report the progress of watches wrongly.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_member_is_refused_by_name_and_a_newer_one_is_used() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    etcd.wait();
    let (address, version) = as_old_member(&etcd).await;
    let old = Settings { endpoints: vec![format!("http://{address}")], ..settings(&etcd) };
    let mut config = config(old, 1, dir.path());
    config.request = Duration::from_secs(5);
    let error = EtcdStore::open(config.clone()).await.err().unwrap();
    let text = fluvial_base::reporting::causes::chain(&error).to_string();
    assert!(text.contains(&format!("{address} runs etcd {version}")) && text.contains("3.5.13"), "{text}");
    assert_eq!(etcd.ctl(&["get", "--prefix", "/fluvial/"]).unwrap().trim(), "");
    // Add a current member as the first endpoint. Hub 1 tries the second, outdated one first, and must still open the
    // store.
    config.settings.endpoints.insert(0, etcd.endpoints().remove(0));
    EtcdStore::open(config).await.unwrap().shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_with_a_lost_response_is_unknown_and_not_retried() {
    let mut etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(
        EtcdStore::open({
            let mut config = config(settings(&etcd), 1, dir.path());
            config.request = Duration::from_secs(5);
            config
        })
        .await
        .unwrap(),
    );
    led_by(&store, 1).await;
    put(&store, "before", "1").await;
    // Pause etcd so that it receives the write but cannot answer, and then kill it.
    pause(&etcd).await;
    let writing = tokio::spawn({
        let store = Arc::clone(&store);
        async move { store.txn(Txn::create("lost", b"1".to_vec())).await }
    });
    // Wait long enough for the write to be sent, but not until its deadline.
    tokio::time::sleep(Duration::from_millis(500)).await;
    etcd.kill(0);
    let outcome = writing.await.unwrap();
    assert!(matches!(outcome, Err(StoreError::UnknownOutcome { .. })), "{outcome:?}");
    // A write to an etcd that is down was certainly not applied.
    let refused = store.txn(Txn::create("unsent", b"1".to_vec())).await;
    assert!(matches!(refused, Err(StoreError::Unavailable { .. })), "{refused:?}");
    etcd.run(0);
    etcd.wait();
    assert_eq!(value(&store, "before").await.as_deref(), Some("1"));
    assert_eq!(value(&store, "unsent").await, None);
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_miss_nothing_while_members_of_etcd_are_killed() {
    let mut etcd = Etcd::start(3, true);
    let dir = tempfile::tempdir().unwrap();
    etcd.wait();
    let one = open(&etcd, 1, dir.path()).await;
    let two = open(&etcd, 2, dir.path()).await;
    // The second hub's history starts after its initial sync.
    assert_eq!(value(&two, "/start").await, None);
    let start = put(&one, "/start", "").await;
    let mut watch = two.watch("/w/", start).await.unwrap();
    let watching = tokio::spawn(async move {
        let mut events: Vec<Arc<Event>> = Vec::new();
        while events.last().is_none_or(|event| event.key != "/w/end") {
            events.extend(
                tokio::time::timeout(LIMIT, watch.next()).await.expect("timed out waiting for events").unwrap(),
            );
        }
        events
    });
    let mut written: Vec<Revision> = Vec::new();
    let mut unknown = 0;
    for number in 0..60 {
        // Restart one member at a time, so that two of three are always running.
        match number {
            10 | 30 | 50 => etcd.kill(number / 20),
            20 | 40 => {
                etcd.run(number / 20 - 1);
                etcd.wait();
            }
            _ => {}
        }
        let put = |key: &str| Txn { ops: vec![Op::Put { key: key.into(), value: vec![] }], ..Txn::default() };
        match one.txn(put(&format!("/w/{number}"))).await {
            Ok(fluvial_base::store::TxnOutcome::Committed { revision }) => written.push(revision),
            Err(StoreError::UnknownOutcome { .. }) => unknown += 1,
            other => panic!("{other:?}"),
        }
    }
    written.push(put(&one, "/w/end", "").await);
    let events = watching.await.unwrap();
    let seen: Vec<Revision> = events.iter().map(|event| event.revision).collect();
    assert!(seen.is_sorted_by(|a, b| a < b), "events should be ordered and not duplicated");
    assert!(written.iter().all(|revision| seen.contains(revision)), "no event should be missing");
    assert!(seen.len() <= written.len() + unknown);
    one.shutdown().await;
    two.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_resyncs_after_etcd_compacted_what_it_missed() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let one = open(&etcd, 1, dir.path()).await;
    for number in 0..30 {
        put(&one, &format!("/a/{number}"), "old").await;
    }
    let two = open(&etcd, 2, dir.path()).await;
    let before = put(&one, "/a/0", "seen").await;
    assert_eq!(value(&two, "/a/0").await.as_deref(), Some("seen"));
    two.shutdown().await;
    one.txn(Txn { ops: vec![Op::Delete { key: "/a/1".into() }], ..Txn::default() }).await.unwrap();
    let newest = put(&one, "/a/2", "new").await;
    etcd.ctl(&["compact", &newest.0.to_string()]).unwrap();
    let two = open(&etcd, 2, dir.path()).await;
    assert_eq!((value(&two, "/a/1").await, value(&two, "/a/2").await.as_deref()), (None, Some("new")));
    let listing = two.list(ListRequest { prefix: "/a/".into(), ..ListRequest::default() }).await.unwrap();
    assert_eq!(listing.items.len(), 29);
    // Hub 2 cannot serve a watch from the part of the history that it missed.
    let watch = two.watch("/a/", before).await.err();
    assert!(matches!(watch, Some(StoreError::Compacted { oldest }) if oldest >= newest), "{watch:?}");
    one.shutdown().await;
    two.shutdown().await;
}

/// The watch can apply a later write before etcd's response to a read is handled.
#[tokio::test(flavor = "multi_thread")]
async fn writes_that_overtake_a_read_are_not_mistaken_for_a_rollback() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let store = open(&etcd, 1, dir.path()).await;
    led_by(&store, 1).await;
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let store = store.clone();
        writers.spawn(async move {
            for _ in 0..250 {
                put(&store, "/busy", "").await;
            }
        });
    }
    while !writers.is_empty() {
        assert_eq!(value(&store, "/absent").await, None);
        writers.try_join_next().transpose().unwrap();
    }
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_etcd_is_not_followed() {
    let mut etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let store = open(&etcd, 1, dir.path()).await;
    for number in 0..10 {
        put(&store, "/a", &number.to_string()).await;
    }
    assert_eq!(value(&store, "/a").await.as_deref(), Some("9"));
    etcd.kill(0);
    etcd.wipe(0);
    etcd.run(0);
    etcd.wait();
    etcd.ctl(&["put", "/fluvial/meta/fleet", "fleet-a"]).unwrap();
    etcd.ctl(&["put", "/fluvial/data/a", "of before"]).unwrap();
    let refused = store.get("/a", Consistency::Linearizable).await;
    assert!(matches!(&refused, Err(error) if error.to_string().contains("went back")), "{refused:?}");
    let stale = store.get("/a", Consistency::Stale).await.unwrap().unwrap();
    assert_eq!(stale.value, b"9");
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fleets_can_share_an_etcd_but_not_a_prefix() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let lost = EtcdStore::open(config(settings(&etcd), 2, dir.path())).await.err();
    assert!(matches!(lost, Some(OpenError::Missing { .. })), "{lost:?}");
    let one = open(&etcd, 1, dir.path()).await;
    put(&one, "/a", "one").await;
    let mut other = config(settings(&etcd), 1, &dir.path().join("other"));
    other.fleet = "fleet-b".into();
    let foreign = EtcdStore::open(other.clone()).await.err();
    assert!(matches!(foreign, Some(OpenError::Foreign { .. })), "{foreign:?}");
    other.settings = Settings { prefix: "/fluvial2/".into(), ..settings(&etcd) };
    let other = EtcdStore::open(other).await.unwrap();
    assert_eq!(value(&other, "/a").await, None);
    assert!(other.leadership().borrow().leader.is_none_or(|leader| leader == 1));
    led_by(&other, 1).await;
    one.shutdown().await;
    other.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_writes_are_refused_with_a_definite_error() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let store = open(&etcd, 1, dir.path()).await;
    let large = Txn::create("/large", vec![0; 1800 << 10]);
    let refused = store.txn(large).await;
    assert!(matches!(refused, Err(StoreError::TooLarge { what: "the transaction", .. })), "{refused:?}");
    let ops = (0..200).map(|number| Op::Put { key: format!("/many/{number}"), value: vec![] }).collect();
    let refused = store.txn(Txn { ops, ..Txn::default() }).await;
    assert!(matches!(refused, Err(StoreError::TooLarge { limit: 128, .. })), "{refused:?}");
    // Write 20 MiB of values, so that etcd has to return one page of the listing in several responses.
    for number in 0..20 {
        store.txn(Txn::create(format!("/large/{number}"), vec![7; 1 << 20])).await.unwrap();
    }
    let second = open(&etcd, 2, dir.path()).await;
    let listing = second.list(ListRequest { prefix: "/large/".into(), ..ListRequest::default() }).await.unwrap();
    assert_eq!(listing.items.iter().map(|kv| kv.value.len()).sum::<usize>(), 20 << 20);
    store.shutdown().await;
    second.shutdown().await;
}
