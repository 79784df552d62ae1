//! Listings of a simulated store, with a paused clock.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use tokio::time::Instant;

use super::*;

impl Keyed for String {
    fn key(&self) -> &str {
        self
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Store {
    Ordered,
    IgnoresStart,
    RefusesOtherPrefixes,
    /// The store lists directory by directory, so `a/b` comes before `a.b`, unlike in byte order.
    ByDirectory,
}

/// Lists `keys` from a simulated store. Returns the listed keys, the number of requests, and the duration in round
/// trips.
fn listed(keys: &BTreeSet<String>, page_size: usize, store: Store) -> (Vec<String>, usize, u64) {
    let order = |key: &str| if store == Store::ByDirectory { key.replace('/', "\0") } else { key.to_owned() };
    let mut sorted: Vec<_> = keys.iter().map(|key| (order(key), key)).collect();
    sorted.sort();
    let requests = &Cell::new(0);
    let sorted = &sorted;
    let page = |KeyRange { prefix, after, token }| async move {
        requests.set(requests.get() + 1);
        tokio::time::sleep(Duration::from_secs(1)).await;
        if store == Store::RefusesOtherPrefixes && !prefix.is_empty() {
            return Err(TransferError::BadJob { what: "another prefix".to_owned() });
        }
        let after = order(if store == Store::IgnoresStart || !token.is_empty() { &token } else { &after });
        let lowest = order(&prefix);
        let start = sorted.partition_point(|(key, _)| *key <= after || *key < lowest);
        let mut rest = sorted[start..].iter().map(|(_, key)| (*key).clone()).take_while(|key| key.starts_with(&prefix));
        let objects: Vec<_> = rest.by_ref().take(page_size).collect();
        Ok(Page { next: rest.next().and(objects.last().cloned()).unwrap_or_default(), objects })
    };
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(async {
        let (sender, mut receiver) = mpsc::channel(2);
        let began = Instant::now();
        let mut found = Vec::new();
        let receive = async {
            while let Some(page) = receiver.recv().await {
                found.extend(page);
            }
        };
        tokio::join!(async move { list("", page, &sender).await.unwrap() }, receive);
        found.sort();
        (found, requests.get(), began.elapsed().as_secs())
    })
}

#[test]
fn a_thousand_pages_take_under_eighty_round_trips_however_keys_are_named() {
    let names: [fn(u32) -> String; 4] = [
        |n| format!("f{n:09}"),
        |n| format!("d{:05}/f{n:09}", n / 100),
        |n| blake3::hash(&n.to_le_bytes()).to_string(),
        |n| format!("events/year={}/month={:02}/day={:02}/part-{n:06}.parquet", 2020 + n % 5, n / 5 % 12, n / 60 % 28),
    ];
    for name in names {
        let keys: BTreeSet<_> = (0..10_000).map(name).collect();
        let (found, requests, round_trips) = listed(&keys, 10, Store::Ordered);
        assert!(found.iter().eq(&keys), "{}", name(0));
        assert!(round_trips < 80 && requests < 1400, "{}: {round_trips} round trips, {requests} requests", name(0));
    }
}

#[test]
fn a_short_listing_takes_no_further_requests() {
    let keys = (0..40).map(|n| format!("file-{n:04}")).collect();
    assert_eq!(listed(&keys, 10, Store::Ordered).1, 4);
}

proptest! {
    #[test]
    fn no_key_is_lost_and_an_ordered_store_sends_none_twice(
        keys in proptest::collection::btree_set("[ab./é😀]{1,6}", 0..200),
        page_size in 1..5usize,
    ) {
        prop_assert!(listed(&keys, page_size, Store::Ordered).0.iter().eq(&keys));
        for store in [Store::IgnoresStart, Store::RefusesOtherPrefixes, Store::ByDirectory] {
            prop_assert_eq!(&BTreeSet::from_iter(listed(&keys, page_size, store).0), &keys);
        }
    }
}
