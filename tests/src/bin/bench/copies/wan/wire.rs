//! Measures how many bytes cross the network between two agents when `--through` relays a copy between buckets.

use std::process::Command;

use anyhow::{Result, ensure};
use fluvial_tests::bed::{fluvial_bin, free_port};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::tree;

use super::deployment::{Deployment, TARGET};
use super::settings::{BUCKET, FAR, Run};
use super::workload::Place;
use crate::common::figures::Unit;

const READER: &str = "reader";
const IN_THE_CLOUD: Shape = Shape::new(1, 10_000);

/// Generates about `size` bytes of CSV: a table of trips with random times, places and fares.
fn csv(size: usize) -> Vec<u8> {
    let random = tree::bytes(1, size / 8);
    let row = |(number, random): (usize, &[u8; 7])| {
        let time = format!(
            "2026-03-{:02} {:02}:{:02}:{:02}",
            1 + number / 50_000 % 28,
            number / 2100 % 24,
            random[0] % 60,
            random[1] % 60
        );
        let payment = ["card", "card", "card", "cash"][usize::from(random[2] % 4)];
        format!(
            "{number},{time},{},{},{}.{},{}.50,{payment}\n",
            random[3],
            random[4],
            random[5] % 16,
            random[6] % 10,
            3 + random[5] % 16 * 2
        )
    };
    random.as_chunks::<7>().0.iter().enumerate().flat_map(|numbered| row(numbered).into_bytes()).collect()
}

/// Generates `size` bytes like model weights: BF16 numbers, roughly normally distributed with a standard deviation of
/// 0.02.
fn weights(size: usize) -> Vec<u8> {
    let random = tree::bytes(2, 4 * size);
    let sum = |bytes: &[u8]| bytes.chunks(2).map(|pair| f32::from(i16::from_le_bytes([pair[0], pair[1]]))).sum::<f32>();
    random.as_chunks::<8>().0.iter().flat_map(|bytes| (sum(bytes) / 1.9e6).to_le_bytes().into_iter().skip(2)).collect()
}

/// Returns the benchmark's file of random bytes, with one per cent of them changed in four places.
fn edited(size: usize) -> Vec<u8> {
    let mut bytes = tree::bytes(3, size);
    for (number, quarter) in bytes.chunks_exact_mut(size / 4).enumerate() {
        quarter[size / 9..][..size / 400].copy_from_slice(&tree::bytes(4 + number as u64, size / 400));
    }
    bytes
}

/// Measures the bytes sent for each kind of file, by syncing one of about `size` bytes. Random bytes stand in for JPEG
/// images.
pub(super) fn bytes_by_kind(run: &mut Run<'_>, size: usize) -> Result<()> {
    let old = run.settings.store();
    let new = run.settings.store();
    let [to_old, to_new] = [&old, &new].map(|store| Line::start(&store.endpoint(), IN_THE_CLOUD));
    let address = format!("127.0.0.1:{}", free_port());
    let priced = Line::start(&address, run.settings.shape(FAR));
    let mut ours = Deployment::without_agents(run.settings, "127.0.0.1");
    ours.add_agent(
        Command::new(fluvial_bin()),
        READER,
        None,
        &["--listen", &address, "--advertise", &priced.address()],
    )?;
    ours.add_agent(Command::new(fluvial_bin()), TARGET, None, &[])?;
    ours.create_storage(TARGET, TARGET, &Place::Prefix(&new, &to_new, "tree"))?;
    old.put_object(BUCKET, "tree/empty", b"");
    ours.create_dataset(&Place::Prefix(&old, &to_old, "tree"), &["--wait"])?;
    for (kind, key, contents, target) in [
        ("csv", "tree/trips.csv", csv(size), 35.0),
        ("weights", "tree/model", weights(size), 70.0),
        ("random", "tree/large", tree::bytes(3, size), 101.0),
        ("changed", "tree/large", edited(size), 5.0),
    ] {
        old.put_object(BUCKET, key, &contents);
        priced.take_traffic();
        ours.sync_with(&["--through", READER])?;
        ensure!(new.get_object(BUCKET, key).is_some_and(|copy| copy == contents), "the copy of {key} differs");
        let traffic = priced.take_traffic();
        let percent = (traffic.bytes_to_client + traffic.bytes_to_server) as f64 / contents.len() as f64 * 100.0;
        run.print(kind, Unit::Percent, percent, Some(target), &format!("{} bytes", contents.len()))?;
    }
    Ok(())
}
