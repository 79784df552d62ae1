//! Tests how many transfers `Flow` admits at a time, with a paused clock.

use std::sync::atomic::AtomicUsize;

use futures::future::join_all;
use tokio::time::sleep;

use super::*;

const MIB: u64 = 1 << 20;

fn flow(adapts: bool, memory: u64) -> Arc<Flow> {
    let limits = Limits { streams: 16, most_streams: adapts.then_some(256), memory, part_size: 8 * MIB };
    Flow::new(limits, End::Store, End::Local)
}

/// Runs 4,000 transfers to a simulated store that throttles above `capacity` concurrent requests. Returns the peak
/// number in flight, and the number of throttled attempts.
async fn transfer(flow: &Arc<Flow>, load: Load, bytes: u64, capacity: usize) -> (usize, usize) {
    let [now, most, refused] = &[0; 3].map(AtomicUsize::new);
    let request = async || {
        while now.load(Ordering::Relaxed) >= capacity {
            refused.fetch_add(1, Ordering::Relaxed);
            signals::send(Signal::Throttled);
            sleep(Duration::from_millis(230)).await;
        }
        most.fetch_max(now.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
        sleep(Duration::from_millis(100)).await;
        Ok::<_, Infallible>(now.fetch_sub(1, Ordering::Relaxed))
    };
    let all = (0..4000).map(|_| async { flow.admit(load, bytes).await.unwrap().run(Step::Source, request()).await });
    tokio::task::unconstrained(join_all(all)).await;
    (most.load(Ordering::Relaxed), refused.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn concurrency_grows_to_what_memory_allows_unless_it_is_fixed() {
    for (adapts, memory, load, bytes, expected) in [
        (true, 4096 * MIB, Load::File, 1000, 1024),
        (true, 24 * MIB, Load::File, 1000, 128),
        (true, 400 * MIB, Load::Part, 8 * MIB, 50),
        (true, MIB, Load::Part, 64 * MIB, 1),
        (false, 4096 * MIB, Load::File, 1000, 64),
        (false, 4096 * MIB, Load::Part, 8 * MIB, 16),
    ] {
        assert_eq!(transfer(&flow(adapts, memory), load, bytes, usize::MAX).await, (expected, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_throttles_is_asked_less_and_is_named() {
    let adaptive = flow(true, 128 * MIB);
    let fixed = flow(false, 128 * MIB);
    let (_, refused) = transfer(&adaptive, Load::File, 1000, 20).await;
    let (_, otherwise) = transfer(&fixed, Load::File, 1000, 20).await;
    assert!(refused < 400 && otherwise > 2000, "{refused}, {otherwise}");
    assert_eq!(adaptive.state().accounts.bottleneck(0.0), Some(Bottleneck::Source));
}

#[tokio::test(start_paused = true)]
async fn ranges_from_slow_connections_are_joined_in_order() {
    let flow = flow(true, 8 * MIB);
    let part = Bytes::from(b"eleven byte".repeat(800_001));
    for _ in 0..8 {
        let read = |offset: u64, length: u64| {
            let range = part.slice(offset as usize..(offset + length) as usize);
            async move {
                sleep(Duration::from_micros(length - offset / 100)).await;
                Ok::<_, Infallible>(range)
            }
        };
        assert!(flow.admit(Load::Part, part.len() as u64).await.unwrap().read_part(read).await.unwrap() == part);
    }
    assert_eq!(flow.state().ranges.count(), 8);
    let slot = flow.admit(Load::Part, 9 * MIB).await.unwrap();
    let aligned = slot.in_ranges(2 * MIB, async |offset, length| Ok::<_, Infallible>((offset / MIB, length / MIB)));
    assert_eq!(aligned.await.unwrap(), [(0, 2), (2, 2), (4, 0), (4, 2), (6, 0), (6, 2), (8, 0), (8, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_throttles_gets_larger_parts_in_the_same_memory() {
    for (adapts, capacity, expected) in [(true, usize::MAX, 8..=8), (true, 3, 16..=64), (false, 3, 8..=8)] {
        let flow = flow(adapts, 128 * MIB);
        transfer(&flow, Load::Part, 8 * MIB, capacity).await;
        assert!(expected.contains(&(flow.part_size() / MIB)), "{capacity}: {}", flow.part_size());
    }
}
