//! Copies of a bucket with millions of generated objects of one byte, to another server.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::memory_s3::{MemoryS3, Requests};
use fluvial_tests::wait::{wait_for, wait_for_transient};

use super::deployment::{CLUSTER, DATASET, Deployment, TARGET};
use super::peers::Peer;
use super::results::{OURS, Results};
use super::settings::{BUCKET, Run};
use super::workload::{Place, Workload};
use crate::common::figures::Unit;

const NEAR: Shape = Shape::new(10, 10_000);
const CHANGES: u64 = 100;
const KEYS_PER_PAGE: u64 = 1000;
const PATIENCE: Duration = Duration::from_hours(1);

/// Returns the key of the generated object `number`. Its path below the prefix `tree/` is 40 bytes long.
fn key(number: u64) -> String {
    format!("tree/images/d{:06}/sample-{number:014}.jpg", number / 10_000)
}

/// The source and target S3 servers, each behind a simulated network link.
struct Stores {
    old: MemoryS3,
    new: MemoryS3,
    lines: [Line; 2],
}

impl Stores {
    fn start(run: &Run<'_>, files: usize) -> Self {
        let old = run.settings.store();
        let new = run.settings.store();
        old.generate(BUCKET, files as u64, key, b"1");
        let lines = [&old, &new].map(|store| Line::start(&store.endpoint(), run.settings.shape(NEAR)));
        Self { old, new, lines }
    }

    fn places(&self) -> [Place<'_>; 2] {
        [Place::Prefix(&self.old, &self.lines[0], "tree"), Place::Prefix(&self.new, &self.lines[1], "tree")]
    }

    fn has_copied(&self, number: u64) -> bool {
        self.new.get_object(BUCKET, &key(number)).is_some()
    }
}

/// The size of the files below a path. Files may come and go meanwhile.
fn size_of(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_of(&entry.path())).sum(),
        Err(_) => path.symlink_metadata().map_or(0, |file| file.len()),
    }
}

/// Runs `act`, and returns its result and the largest size in bytes that `directory` had meanwhile.
fn with_peak_size<T>(directory: &Path, act: impl FnOnce() -> T) -> (T, u64) {
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut peak = 0;
            while !has_ended.load(Ordering::Relaxed) {
                peak = peak.max(size_of(directory));
                std::thread::sleep(Duration::from_millis(250));
            }
            peak
        });
        let result = act();
        has_ended.store(true, Ordering::Relaxed);
        (result, sampler.join().unwrap_or_default())
    })
}

/// Benchmarks a full copy of a bucket against the peer programs, and then a cutover after a few changes.
pub(super) fn copy_and_cut_over(run: &mut Run<'_>, files: usize) -> Result<()> {
    let stores = Stores::start(run, files);
    let [source, target] = stores.places();
    let workload = Workload { files, size: 1 };
    let count = files as u64;
    let note = format!("{files} objects");
    let check = || {
        let copied = (0..count).filter(|number| stores.has_copied(*number)).count();
        ensure!(copied == files, "the copy has {copied} of {files} objects");
        Ok(())
    };
    let mut results = Results::new(run.name, workload, Some(run.settings.shape(NEAR)));
    let ours = Deployment::start(run.settings)?;
    ours.create_storage(TARGET, CLUSTER, &target)?;
    let hub = ours.federation.hub_dir(1);
    let hub_before = size_of(&hub);
    let (usage, agent_bytes) = with_peak_size(&ours.federation.member_dir(CLUSTER), || ours.first_copy(&source));
    results.add(OURS, usage?, stores.old.take_requests());
    check()?;
    run.print("agent-disk", Unit::BytesPerObject, agent_bytes as f64 / files as f64, Some(300.0), &note)?;
    run.print("hub-disk", Unit::BytesPerObject, (size_of(&hub) - hub_before) as f64 / files as f64, None, &note)?;

    (0..CHANGES).for_each(|number| stores.old.put_object(BUCKET, &key(number * count / CHANGES), b"22"));
    // Pause as a person would between stopping the writers and typing the cutover command.
    std::thread::sleep(Duration::from_secs(3));
    let cutover = ours.measure(|| ours.fluvial(&["cutover", DATASET, "--to", TARGET, "--timeout=3h"], &[]))?;
    let listings = stores.old.take_requests().list as f64 / count.div_ceil(KEYS_PER_PAGE) as f64;
    let note = format!("{note}; the source got the requests of {listings:.2} listings");
    run.print("cutover", Unit::Seconds, cutover.seconds, None, &note)?;
    drop(ours);

    for peer in Peer::all(run.settings) {
        target.clear()?;
        results.add(peer.name(), peer.sync(&source, &target, workload)?, stores.old.take_requests());
        check()?;
    }
    results.print(run, None)
}

/// Measures the time to the first copied byte, and how many list requests are repeated after the agent is killed
/// halfway through the listing. The copy is abandoned when the listing ends.
pub(super) fn start_and_kill(run: &mut Run<'_>, files: usize) -> Result<()> {
    let stores = Stores::start(run, files);
    let [source, target] = stores.places();
    let pages = (files as u64).div_ceil(KEYS_PER_PAGE);
    let note = format!("{files} objects");
    let mut ours = Deployment::start(run.settings)?;
    ours.create_storage(TARGET, CLUSTER, &target)?;
    let agent = ours.federation.member_dir(CLUSTER);
    let start = ours.measure(|| {
        ours.create_dataset(&source, &[])?;
        ours.fluvial(&["sync", DATASET, "--to", TARGET, "--path=/", "--name=huge"], &[])?;
        wait_for_transient(PATIENCE, "the first object", || stores.has_copied(0).then_some(()).ok_or("none is copied"));
        Ok(())
    })?;
    run.print("first-byte", Unit::Seconds, start.seconds, Some(10.0), &note)?;

    let mut listed = 0;
    let mut count = || {
        let Requests { list, .. } = stores.old.take_requests();
        listed += list;
        listed
    };
    let first_half = ours.measure(|| {
        wait_for_transient(PATIENCE, "half of the listing", || match count() {
            listed if listed >= pages / 2 => Ok(()),
            listed => Err(format!("{listed} pages")),
        });
        Ok(())
    })?;
    ours.kill_and_restart_agent();
    let list_the_rest = || {
        wait_for(PATIENCE, "the listing's end", || {
            let operation = ours.federation.api.get("datamigrate", "huge").unwrap_or_default();
            let total = operation["status"]["progress"]["filesTotal"].as_u64();
            if total == Some(files as u64) { Ok(()) } else { Err(total) }
        });
        Ok(())
    };
    let (second_half, agent_bytes) = with_peak_size(&agent, || ours.measure(list_the_rest));
    let whole = start.and_then(first_half).and_then(second_half?);
    let extra = count().saturating_sub(pages) as f64 / pages as f64 * 100.0;
    run.print("extra-requests", Unit::Percent, extra, None, &note)?;
    run.print("listing", Unit::Seconds, whole.seconds, None, &note)?;
    run.print("rss", Unit::Mib, whole.peak_mib, Some(300.0), &note)?;
    run.print("agent-disk", Unit::BytesPerObject, agent_bytes as f64 / files as f64, None, &note)
}
