//! Benchmarks a repeated sync to a local directory after one of many files has changed: its speed, and how its memory
//! grows with the number of files.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use tokio::process::Command;

use crate::common::figures::{Case, Report, Unit};
use crate::common::measured::{self, Usage};
use crate::common::programs;

const ROUNDS: usize = 3;

/// Runs the cases on 30,000 files, and again after growing the tree to 300,000. `this` is the path of the benchmark
/// program.
pub(crate) async fn run(this: &Path, folder: &Path, report: &mut Report) -> Result<()> {
    let [source, our_copy, their_copy] =
        ["resync", "ours", "theirs"].map(|name| folder.join(name).display().to_string());
    for (first, thousands) in [(0, 30), (30, 300)] {
        eprintln!("resync: making {thousands},000 files");
        for directory in first..thousands {
            fs::create_dir_all(format!("{source}/{directory}"))?;
            (0..1000).try_for_each(|file| {
                fs::write(format!("{source}/{directory}/{file}"), format!("{directory} {file}"))
            })?;
        }
        let mut ours = Vec::new();
        let mut peer = Vec::new();
        for round in 0..=ROUNDS {
            let changed = "changed".repeat(round + 1);
            fs::write(format!("{source}/7/7"), &changed)?;
            let mut command = Command::new(this);
            command.args(["copy-once", "--mirror", &format!("file://{source}"), &format!("file://{our_copy}")]);
            command.arg(folder.join("resync-state"));
            nix::unistd::sync();
            ours.push(measured::run(command, &folder.join("ours.log")).await?);
            let mut rclone = Command::new(programs::peer("rclone")?);
            rclone.args(["sync", "--config", "", &source, &their_copy]);
            peer.push(measured::run(rclone, &folder.join("theirs.log")).await?);
            for copy in [&our_copy, &their_copy] {
                ensure!(fs::read_to_string(format!("{copy}/7/7"))? == changed, "{copy} lacks the change");
            }
        }
        let speed = |runs: &[Usage]| runs[1..].iter().map(|run| f64::from(thousands * 1000) / run.seconds).collect();
        let peak = |runs: &[Usage]| vec![runs.iter().map(|run| run.peak_mib).fold(0.0, f64::max)];
        for (suffix, unit, ours, peer, note) in [
            ("", Unit::FilesPerSecond, speed(&ours), speed(&peer), "rclone sync compares sizes and times"),
            ("-rss", Unit::Mib, peak(&ours), peak(&peer), "highest resident memory, the first copy included"),
        ] {
            let case = format!("resync-{thousands}k{suffix}");
            let note = note.to_owned();
            report.add(Case {
                area: "transfer",
                case,
                unit,
                ours: &ours,
                peer: &peer,
                peer_name: "rclone",
                bar: None,
                note,
            })?;
        }
    }
    Ok(())
}
