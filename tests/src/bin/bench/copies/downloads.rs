//! Benchmarks downloads of large files from MinIO and Azurite to a directory. The time of each peer program includes a
//! sync of the file system.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use fluvial_tests::servers::azurite::Azurite;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use tokio::process::Command;

use crate::common::figures::{Case, Report, Unit, median};
use crate::common::measured::{self, Usage};
use crate::copies::azure::{self, RCLONE_FLAGS};
use crate::copies::copy_once;
use crate::copies::movers::{CopyTool, CopyTools, End};
use crate::copies::rclone::Setting;

const BUCKET: &str = "bench";

/// The runs of one case.
#[derive(Default)]
struct Runs {
    ours: Vec<Usage>,
    /// The runs of each peer program, by its name and settings.
    peers: BTreeMap<(&'static str, String), Vec<Usage>>,
}

pub(crate) async fn run(files: usize, size: usize, rounds: usize, report: &mut Report) -> Result<()> {
    let folder = tempfile::Builder::new().prefix("bench-downloads-").tempdir()?;
    let minio = Minio::start();
    let folder = folder.path();
    let azurite = Azurite::start();
    let [source, copy] = ["source", "copy"].map(|name| folder.join(name).display().to_string());
    fs::create_dir(&source)?;
    (0..files).try_for_each(|number| fs::write(format!("{source}/{number}"), tree::bytes(number as u64, size)))?;
    minio.create_bucket(BUCKET);
    let tools = CopyTools::new(&minio, BUCKET, folder)?;
    let blobs = azure::remote(&azurite);
    let from = End::Prefix("tree".to_owned());
    let to = End::Folder(copy.clone().into());
    tools.rclone.copy(Setting::Checksum, &source, &tools.remote("one", &from)).await?;
    tools.rclone.run(&[&["copy", &source, &blobs], &RCLONE_FLAGS[..]].concat()).await?;
    nix::unistd::sync();

    let ours = async |uri: &str| {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["copy-once", uri, &file_uri(Path::new(&copy))]).arg(folder.join("state"));
        command.env(copy_once::ENDPOINT, &minio.endpoint).env(copy_once::REGION, Minio::REGION);
        command.env(copy_once::ACCESS_KEY, &minio.access_key).env(copy_once::SECRET_KEY, &minio.secret_key);
        command.env(copy_once::AZURITE_ENDPOINT, &azurite.endpoint);
        let usage = measured::run(command, &folder.join("ours.log")).await?;
        fs::remove_dir_all(folder.join("state"))?;
        finish(usage, folder).await
    };
    let [mut s3, mut azure] = [(); 2].map(|()| Runs::default());
    for round in 1..=rounds {
        eprintln!("downloads: round {round} of {rounds}");
        s3.ours.push(ours(&format!("s3://{BUCKET}/tree")).await?);
        for tool in CopyTool::all(&from, &to) {
            let usage = finish(tools.copy(tool, &from, &to).await?, folder).await?;
            s3.peers.entry((tool.name(), tool.note())).or_default().push(usage);
        }
        azure.ours.push(ours("azblob://container/tree").await?);
        let usage = tools.rclone.run(&[&["copy", &blobs, &copy], &RCLONE_FLAGS[..]].concat()).await?;
        azure.peers.entry(("rclone", RCLONE_FLAGS.join(" "))).or_default().push(finish(usage, folder).await?);
    }
    let work = format!("{files} files of {size} bytes");
    s3.print("s3-path-synced", &work, report)?;
    azure.print("azure-path-synced", &work, report)
}

/// Syncs the file system and adds that time to the usage `copied`. Then compares the copy with its source, and removes
/// it.
async fn finish(copied: Usage, folder: &Path) -> Result<Usage> {
    let copy = folder.join("copy");
    let mut sync = Command::new("sync");
    sync.arg("--file-system").arg(&copy);
    let synced = measured::run(sync, &folder.join("sync.log")).await?;
    let compared = Command::new("diff").arg("-rq").arg(folder.join("source")).arg(&copy).output().await?;
    ensure!(compared.status.success(), "the copy is wrong: {}", String::from_utf8_lossy(&compared.stdout));
    fs::remove_dir_all(copy)?;
    nix::unistd::sync();
    Ok(copied.and_then(synced))
}

impl Runs {
    /// Prints Fluvial's time, CPU time and memory beside those of the fastest peer program.
    fn print(&self, case: &str, work: &str, report: &mut Report) -> Result<()> {
        let seconds = |runs: &[Usage]| median(&runs.iter().map(|run| run.seconds).collect::<Vec<_>>());
        let fastest = self.peers.iter().min_by(|(_, one), (_, other)| seconds(one).total_cmp(&seconds(other)));
        let ((peer_name, settings), peer) = fastest.context("no peer has run")?;
        let mut print = |suffix, unit, value: fn(&Usage) -> f64| {
            let [ours, peer] = &[&self.ours, peer].map(|runs| runs.iter().map(value).collect::<Vec<_>>());
            let case = format!("{case}{suffix}");
            let note = format!("{work}; {settings}");
            report.add(Case { area: "transfer", case, unit, ours, peer, peer_name, bar: None, note })
        };
        print("", Unit::Seconds, |run| run.seconds)?;
        print("-cpu", Unit::Seconds, |run| run.cpu_seconds)?;
        print("-rss", Unit::Mib, |run| run.peak_mib)
    }
}
