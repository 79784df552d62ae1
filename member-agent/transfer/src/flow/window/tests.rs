//! Tests the concurrency window of transfers on simulated network paths, in simulated time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::*;

const MS: Duration = Duration::from_millis(1);

/// A simulated network path to a store, modelled as a queue that serves `rate` transfers per second.
#[derive(Clone, Copy)]
struct Path {
    round_trip_ms: u32,
    rate: u32,
    /// The longest time that a transfer may queue. The store refuses one that would have to wait longer.
    patience: Duration,
    /// The store refuses one in this many transfers, whatever its load.
    refuses_every: u32,
}

const fn path(round_trip_ms: u32, rate: u32) -> Path {
    Path { round_trip_ms, rate, patience: Duration::MAX, refuses_every: u32::MAX }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Sent,
    Refused,
    Answered,
}

struct Outcome {
    /// The throughput that was reached, as a fraction of the path's rate.
    share: f64,
    /// The number of refusals, as a fraction of the number of transfers.
    refused: f64,
}

/// Simulates `transfers` transfers over `path`, limited by `window`. A new connection costs a round trip, and a refused
/// transfer is retried after 100 to 300 ms, as in the real backends.
fn simulate(window: &mut Window, path: Path, transfers: u32) -> Outcome {
    let round_trip = path.round_trip_ms * MS;
    let service = 1000 * MS / path.rate;
    let mut now = Duration::ZERO;
    let mut busy_until = Duration::ZERO;
    let mut events = BinaryHeap::new();
    let mut left = transfers;
    let mut connections = 0;
    let mut sent = 0;
    let mut refused = 0_u32;
    loop {
        while left > 0 && window.has_room() {
            let ticket = window.begin();
            let connected = if window.in_flight > connections { now + round_trip } else { now };
            left -= 1;
            connections = connections.max(window.in_flight);
            events.push(Reverse((connected, Event::Sent, ticket, Some(now))));
        }
        let Some(Reverse((time, event, ticket, began))) = events.pop() else { break };
        now = time;
        match event {
            Event::Sent => {
                sent += 1;
                if busy_until.saturating_sub(now) > path.patience || sent % path.refuses_every == 0 {
                    events.push(Reverse((now + round_trip, Event::Refused, ticket, None)));
                } else {
                    busy_until = busy_until.max(now) + service;
                    events.push(Reverse((busy_until + round_trip, Event::Answered, ticket, began)));
                }
            }
            Event::Refused => {
                refused += 1;
                window.refused(ticket, true);
                events.push(Reverse((now + (100 + refused * 37 % 200) * MS, Event::Sent, ticket, None)));
            }
            Event::Answered => window.end(ticket, began.map(|began| now - began)),
        }
    }
    Outcome { share: (service * transfers).div_duration_f64(now), refused: f64::from(refused) / f64::from(transfers) }
}

fn adaptive() -> Window {
    Window::new(64, Some(1024))
}

#[test]
fn a_copy_of_one_second_loses_three_round_trips_with_a_head_start_and_five_without() {
    let mut window = adaptive();
    window.head_start(100 * MS);
    let share = simulate(&mut window, path(100, 3000), 3000).share;
    assert!(share > 1.0 / 1.3, "{share}");
    let share = simulate(&mut adaptive(), path(100, 3000), 3000).share;
    assert!(share > 1.0 / 1.5, "{share}");
}

#[test]
fn a_head_start_opens_few_further_connections_to_a_busy_store() {
    for rate in [500, 1000, 1500] {
        let mut window = adaptive();
        window.head_start(100 * MS);
        let share = simulate(&mut window, path(100, rate), 3000).share;
        let on_the_path = f64::from(rate) / 10.0;
        assert!(
            share > 0.9 && window.limit < 2.0 * on_the_path && window.connections < 400,
            "{rate}/s: {share}, {window:?}"
        );
    }
}

#[test]
fn failures_take_back_only_the_growth() {
    let mut window = adaptive();
    window.head_start(100 * MS);
    for _ in 0..1000 {
        let ticket = window.begin();
        window.refused(ticket, false);
        window.end(ticket, None);
    }
    assert_eq!(window.limit(), 64);
}

#[test]
fn every_path_is_filled_without_a_long_queue() {
    for round_trip_ms in [0, 1, 20, 100, 300] {
        for rate in [50, 500, 3000] {
            let mut window = adaptive();
            let share = simulate(&mut window, path(round_trip_ms, rate), rate * 40).share;
            let holds = (rate * round_trip_ms / 1000).max(64) as usize;
            assert!(share > 0.95 && window.limit() <= 4 * holds, "{round_trip_ms} ms, {rate}/s: {share}, {window:?}");
        }
    }
}

#[test]
fn the_window_follows_a_path_that_changes() {
    let mut window = adaptive();
    simulate(&mut window, path(5, 3000), 10_000);
    let share = simulate(&mut window, path(200, 3000), 100_000).share;
    assert!(share > 0.9, "{share}");
    simulate(&mut window, path(200, 100), 5000);
    assert!(window.limit() <= 150, "{window:?}");
}

#[test]
fn a_store_that_throttles_gets_what_it_takes_and_more_once_it_has_scaled() {
    for rate in [50, 500, 3500] {
        let mut window = adaptive();
        let Outcome { share, refused } =
            simulate(&mut window, Path { patience: 50 * MS, ..path(100, rate) }, rate * 120);
        assert!(share > 0.85 && refused < 0.1, "{rate}/s: {share}, {refused}");
        simulate(&mut window, path(100, 100_000), 50_000);
        assert_eq!(window.limit(), 1024);
    }
}

#[test]
fn rare_refusals_do_not_slow_a_copy() {
    let share = simulate(&mut adaptive(), Path { refuses_every: 100, ..path(100, 3000) }, 60_000).share;
    assert!(share > 0.9, "{share}");
}

#[test]
fn a_fixed_window_never_moves() {
    let mut window = Window::new(12, None);
    for path in [path(100, 3000), Path { refuses_every: 2, ..path(100, 3000) }] {
        simulate(&mut window, path, 1000);
        assert_eq!((window.limit(), window.spacing()), (12, None));
    }
}

#[test]
fn a_window_that_is_not_used_does_not_grow() {
    let mut window = adaptive();
    for _ in 0..100 {
        simulate(&mut window, path(100, 3000), 10);
    }
    assert_eq!(window.limit(), 64);
}

#[test]
fn failures_shrink_only_a_wide_window_below_its_initial_value() {
    for (mut window, expected) in [(Window::new(320, Some(640)), 320), (Window::wide(320, Some(640)), 40)] {
        for _ in 0..10 {
            let tickets: Vec<_> = (0..window.limit()).map(|_| window.begin()).collect();
            for ticket in tickets {
                window.refused(ticket, false);
                window.end(ticket, None);
            }
        }
        assert_eq!(window.limit(), expected);
    }
}
