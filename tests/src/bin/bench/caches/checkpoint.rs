//! The case `close` of the `mount` benchmark: how long a writer waits for the end of a checkpoint's upload.

use std::fs::File;
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::steps::s3_options_at;
use fluvial_tests::tree;

use crate::caches::mounted::World;
use crate::common::figures::{Case, Report, Unit};

const BUCKET: &str = "checkpoints";
const LINE: Shape = Shape::new(30, 400);
/// The writer's speed, as a share of the line's.
const PACE: f64 = 0.9;

/// Writes a file of `bytes` through a writable mount in each round, and compares the time of its `close` with the time
/// that the line needs for the file.
pub(crate) fn run(report: &mut Report, world: &World<'_>, bytes: usize, rounds: usize) -> Result<()> {
    world.minio.create_bucket(BUCKET);
    world.minio.put_object(BUCKET, "last", b"");
    let line = Line::start(&world.minio.endpoint, LINE);
    let source = format!("s3://{BUCKET}");
    let options = s3_options_at(world.minio, &line.endpoint());
    let mut create = vec!["dataset", "create", BUCKET, "--access-mode", "ReadWriteMany", "--wait", "--source", &source];
    create.extend(options.iter().map(String::as_str));
    world.server.run(&create)?;
    let directory = world.folder.join(BUCKET);
    let mount_point = directory.to_str().context("a UTF-8 path")?;
    world.server.run(&["mount", BUCKET, mount_point, "--detach"])?;

    let block = tree::bytes(1, 1 << 20);
    let seconds_on_line = |bytes: usize| bytes as f64 / LINE.bytes_per_second as f64;
    let mut closes = Vec::new();
    for _ in 0..rounds {
        let mut file = File::create(directory.join("last"))?;
        let started = Instant::now();
        for written in (0..bytes).step_by(block.len()) {
            let due = Duration::from_secs_f64(seconds_on_line(written) / PACE);
            std::thread::sleep(due.saturating_sub(started.elapsed()));
            file.write_all(&block)?;
        }
        let closing = Instant::now();
        nix::unistd::close(file)?;
        closes.push(closing.elapsed().as_secs_f64());
    }
    world.server.run(&["unmount", mount_point])?;
    report.add(Case {
        area: "mount",
        case: "close".into(),
        unit: Unit::Seconds,
        ours: &closes,
        peer: &vec![seconds_on_line(bytes); rounds],
        peer_name: "the upload",
        bar: Some(10.0),
        note: format!("{} MiB, written at 90 % of a line of 400 Mbit/s and 30 ms", bytes >> 20),
    })
}
