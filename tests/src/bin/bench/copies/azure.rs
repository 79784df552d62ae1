//! Benchmarks copies to and from Azurite against rclone. Both programs make the store verify a checksum of each upload.

use std::fs;
use std::path::Path;

use anyhow::Result;
use fluvial_tests::servers::azurite::Azurite;
use tokio::process::Command;

use crate::common::figures::{Case, Report, Unit};
use crate::common::measured;
use crate::copies::copy_once;
use crate::copies::rclone::Rclone;

pub(crate) const RCLONE_FLAGS: [&str; 5] =
    ["--checksum", "--transfers=32", "--checkers=32", "--no-traverse", "--azureblob-chunk-size=8M"];

/// A file tree in the benchmark's folder. `amount` is its size in the quantity that `unit` counts: files or MiB.
pub(crate) struct Workload<'a> {
    pub name: &'a str,
    pub amount: f64,
    pub unit: Unit,
    pub rounds: usize,
}

/// The rclone path of the prefix `tree` in Azurite's container.
pub(crate) fn remote(azurite: &Azurite) -> String {
    format!(":azureblob,use_emulator,no_check_container,endpoint='{}':container/tree", azurite.endpoint)
}

pub(crate) async fn run(
    this: &Path,
    folder: &Path,
    rclone: &Rclone,
    workload: Workload<'_>,
    report: &mut Report,
) -> Result<()> {
    let Workload { name, amount, unit, rounds } = workload;
    let [tree, copy, state] = [name, "from-azure", "state"].map(|below| folder.join(below).display().to_string());
    let [mut our_uploads, mut our_downloads, mut peer_uploads, mut peer_downloads] = [const { Vec::new() }; 4];
    for round in 1..=rounds {
        eprintln!("azure-{name}: round {round} of {rounds}");
        // Azurite slows down with every blob that it holds, so each program gets an empty server.
        let azurite = Azurite::start();
        let local = |path: &str| format!("file://{path}");
        let remote = "azblob://container/tree";
        for (from, to, speeds) in
            [(&*local(&tree), remote, &mut our_uploads), (remote, &*local(&copy), &mut our_downloads)]
        {
            let mut command = Command::new(this);
            command.args(["copy-once", from, to, &state]).env(copy_once::AZURITE_ENDPOINT, &azurite.endpoint);
            nix::unistd::sync();
            speeds.push(amount / measured::run(command, &folder.join("ours.log")).await?.seconds);
            fs::remove_dir_all(&state)?;
        }
        fs::remove_dir_all(&copy)?;
        drop(azurite);

        let azurite = Azurite::start();
        let remote = self::remote(&azurite);
        for (from, to, speeds) in [(&tree, &remote, &mut peer_uploads), (&remote, &copy, &mut peer_downloads)] {
            nix::unistd::sync();
            speeds.push(amount / rclone.run(&[&["copy", from, to], &RCLONE_FLAGS[..]].concat()).await?.seconds);
        }
        fs::remove_dir_all(&copy)?;
    }
    for (route, ours, peer) in
        [("path-azure", &our_uploads, &peer_uploads), ("azure-path", &our_downloads, &peer_downloads)]
    {
        let case = format!("{route}-{name}");
        let note = format!("rclone {}", RCLONE_FLAGS.join(" "));
        report.add(Case { area: "transfer", case, unit, ours, peer, peer_name: "rclone", bar: None, note })?;
    }
    Ok(())
}
