//! The fault-injection harness: runs clients before, during and after a fault, then checks their history.
//!
//! Every hub fault test uses [`under_fault`]. The fault must return evidence that it took effect, or the test fails.
//! Statistics go to stderr as one JSON line, and to the file named by `FLUVIAL_FIGURES`, which the `faults` program
//! tabulates.

use std::io::Write as _;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::clients::{Clients, Outcome};
use crate::federation::{DEADLINE, Federation};
use crate::wait::wait_for;

const CLIENTS: usize = 9;
const REGISTERS: usize = 3;
/// How many writes must be acknowledged to show that the hubs are making progress.
const SOME: u64 = 60;

/// Waits for `SOME` more acknowledged writes.
#[track_caller]
pub fn more(federation: &Federation, clients: &Clients, what: &str) {
    let since = Instant::now();
    let aim = clients.acknowledged() + SOME;
    wait_for(DEADLINE, what, || {
        let now = clients.acknowledged();
        let output = || (1..=federation.urls.len()).map(|hub| federation.last_log_lines(&format!("hub-{hub}")));
        if now >= aim { Ok(()) } else { Err((now, output().collect::<Vec<_>>())) }
    });
    eprintln!("{what}: after {:?}", since.elapsed());
}

/// Runs clients before, during and after `fault`, checks their history, and waits for the hubs to converge. `fault`
/// returns evidence that it took effect; `seed` is its random seed, if any.
#[track_caller]
pub fn under_fault(
    federation: &mut Federation,
    seed: Option<u64>,
    fault: impl FnOnce(&mut Federation, &Clients) -> String,
) {
    let hubs = federation.running();
    under_fault_at(federation, &hubs, seed, fault);
}

/// Like `under_fault`, with clients only on these hubs, since a removed hub stops serving watches.
#[track_caller]
pub fn under_fault_at(
    federation: &mut Federation,
    hubs: &[usize],
    seed: Option<u64>,
    fault: impl FnOnce(&mut Federation, &Clients) -> String,
) {
    let clients = Clients::start(federation, hubs, CLIENTS, REGISTERS);
    more(federation, &clients, "writes before the fault");
    let proof = fault(federation, &clients);
    assert!(!proof.is_empty(), "nothing shows that the fault took effect");
    more(federation, &clients, "writes after the fault");
    let outcome = clients.judge();
    eprintln!("{outcome:?}");
    assert!(outcome.notifications > 0, "watchers received no events");
    agree(federation);
    record_figures(&figures(&proof, seed, &outcome));
}

/// Waits until all running hubs have the same values in the registers, which are the Links that the test's clients
/// write.
#[track_caller]
pub fn agree(federation: &Federation) {
    wait_for(DEADLINE, "the hubs to agree", || {
        let all: Vec<Result<String, String>> =
            federation.running().into_iter().map(|hub| registers(federation, hub)).collect();
        if all.windows(2).all(|pair| pair[0].is_ok() && pair[0] == pair[1]) { Ok(()) } else { Err(all) }
    });
}

/// Returns the metadata and spec of each Link as one hub has them. The test's clients use Links as registers.
fn registers(federation: &Federation, hub: usize) -> Result<String, String> {
    let list = federation.read_on(hub, "/apis/fluvial.io/v1alpha1/links")?;
    let list: Value = serde_json::from_str(&list).map_err(|error| error.to_string())?;
    let items = list["items"].as_array().into_iter().flatten();
    Ok(items.map(|item| format!("{} {}\n", item["metadata"], item["spec"])).collect())
}

/// Returns the statistics of one test as JSON. The counts of lost writes and stale reads are always 0, since the
/// history check would have failed otherwise.
fn figures(proof: &str, seed: Option<u64>, outcome: &Outcome) -> Value {
    let mut outages: Vec<u64> = outcome.outages.iter().filter_map(|gap| gap.as_millis().try_into().ok()).collect();
    outages.sort_unstable();
    json!({
        "test": std::thread::current().name(),
        "proof": proof,
        "seed": seed,
        "writes": outcome.writes,
        "reads": outcome.reads,
        "unknown": outcome.unknown,
        "told": outcome.notifications,
        "outages": outages.len(),
        "outage_median_ms": outages.get(outages.len() / 2),
        "outage_max_ms": outages.last(),
        "lost": 0,
        "stale": 0,
    })
}

#[track_caller]
fn record_figures(figures: &Value) {
    eprintln!("{figures}");
    if let Some(path) = std::env::var_os("FLUVIAL_FIGURES") {
        let file = std::fs::File::options().create(true).append(true).open(path);
        // Use a single write, because tests append concurrently.
        file.and_then(|mut file| file.write_all(format!("{figures}\n").as_bytes()))
            .expect("failed to write the statistics");
    }
}

/// Whether a hub answers a linearizable read within two seconds.
pub fn answers(federation: &Federation, hub: usize) -> bool {
    federation.on(hub, &["--request-timeout=2s", "get", "namespace", "default"]).is_ok()
}

/// Queries a hub's `/readyz`.
///
/// # Errors
/// The error output, if the hub is not ready.
pub fn ready(federation: &Federation, hub: usize) -> Result<String, String> {
    federation.read_on(hub, "/readyz")
}

/// Waits until the hub with the number `observer` reports a leader other than `old`, and returns that leader.
#[track_caller]
pub fn wait_for_new_leader(federation: &Federation, observer: usize, old: usize) -> usize {
    wait_for(DEADLINE, "another leader", || {
        let leader = federation.leader_seen_by(observer)?;
        if leader == old { Err(format!("{old} leads")) } else { Ok(leader) }
    })
}

/// Waits until a hub has rejoined and serves reads.
#[track_caller]
pub fn follows(federation: &Federation, hub: usize) {
    wait_for(DEADLINE, "the hub to become a follower", || {
        federation.serves(hub).map_err(|error| (error, federation.last_log_lines(&format!("hub-{hub}"))))
    });
}

/// Waits for one acknowledged write, and returns how long it took.
#[track_caller]
pub fn next_write(clients: &Clients) -> Duration {
    let since = Instant::now();
    let before = clients.acknowledged();
    wait_for(DEADLINE, "a write", || if clients.acknowledged() > before { Ok(()) } else { Err(before) });
    since.elapsed()
}

/// The number of another hub, in a federation of three.
pub fn other_than(hub: usize) -> usize {
    hub % 3 + 1
}
