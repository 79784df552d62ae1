//! Benchmarks the first sequential read of a distant bucket's files through a mount, against rclone mount and s3fs.
//! Needs root.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use fluvial_tests::federation::{DEADLINE, Process};
use fluvial_tests::machines::line::Line;
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::wait::wait_for;

use super::deployment::{DATASET, Deployment};
use super::peers::Peer;
use super::results::{OURS, Results};
use super::settings::{BUCKET, FAR, Run};
use super::workload::{Place, Workload};
use crate::common::measured;

const READ: usize = 1 << 20;

pub(super) fn read(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let store = run.settings.store();
    let shape = run.settings.shape(FAR);
    let line = Line::start(&store.endpoint(), shape);
    let source = Place::Prefix(&store, &line, "tree");
    workload.write(&source)?;
    // Some releases of s3fs see a directory only if it has a marker object, so create one.
    store.put_object(BUCKET, "tree/", b"");
    let mut files = Vec::new();
    for path in (0..workload.files).map(Workload::path) {
        let (directory, _) = path.split_once('/').context("the file has no directory")?;
        store.put_object(BUCKET, &format!("tree/{directory}/"), b"");
        let contents = store.get_object(BUCKET, &format!("tree/{path}")).context("the file is missing")?;
        files.push((path, contents));
    }
    let mut results = Results::new(run.name, workload, Some(shape));
    for _ in 0..run.settings.rounds {
        let folder = tempfile::tempdir()?;
        let directory = folder.path().join("mount");
        let read = || {
            store.take_requests();
            // List the directories first, as a program that reads many files would. That saves the other mount tools a
            // request per file.
            if files.len() > 1 {
                for entry in fs::read_dir(&directory)? {
                    fs::read_dir(entry?.path())?.for_each(drop);
                }
            }
            files.iter().try_for_each(|(path, contents)| read_and_compare(&directory.join(path), contents))
        };
        let ours = Deployment::start(run.settings)?;
        ours.create_dataset(&source, &["--wait"])?;
        let mounted = Mounted::new(&ours.federation.api, DATASET, directory.clone());
        results.add(OURS, ours.measure(read)?, store.take_requests());
        mounted.end(&ours.federation.api);
        drop(ours);
        if run.settings.no_peers {
            continue;
        }
        for (name, mut command) in [("rclone mount", rclone(&source, folder.path())?), ("s3fs", s3fs(&line))] {
            fs::create_dir_all(&directory)?;
            let log = folder.path().join("log");
            let process = Process::start(command.arg(&directory), &log);
            let mounted = Mounted { directory: directory.clone() };
            wait_for(DEADLINE, name, || mounted.is_mounted().then_some(()).ok_or_else(|| fs::read_to_string(&log)));
            // This call waits until the mount program has connected to the store.
            fs::metadata(directory.join(Workload::path(0))).with_context(|| format!("asking {name} for the file"))?;
            results.add(name, measured::during(&[process.id()], read)?, store.take_requests());
        }
    }
    if workload.is_small() {
        return results.print(run, Some(3.0));
    }
    results.print(run, Some(1.0))?;
    results.print_share(run, workload, shape, None)
}

fn read_and_compare(path: &Path, contents: &[u8]) -> Result<()> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; READ.min(contents.len())];
    for expected in contents.chunks(READ) {
        file.read_exact(&mut buffer[..expected.len()])?;
        ensure!(buffer.starts_with(expected), "{} has other contents", path.display());
    }
    Ok(())
}

fn rclone(source: &Place<'_>, cache: &Path) -> Result<Command> {
    let mut command = Peer::Rclone.command("mount", &[source])?;
    command.args(["--read-only", "--vfs-cache-mode=full", "--vfs-read-chunk-streams=16", "--vfs-read-chunk-size=4M"]);
    command.arg("--cache-dir").arg(cache);
    Ok(command)
}

fn s3fs(line: &Line) -> Command {
    let mut command = Command::new("s3fs");
    let options = "use_path_request_style,parallel_count=16,multipart_size=16,ro";
    command.env_clear().envs([("AWS_ACCESS_KEY_ID", MemoryS3::KEY), ("AWS_SECRET_ACCESS_KEY", MemoryS3::KEY)]);
    command.args(["-f", "-o", &format!("url={},{options}", line.endpoint()), &format!("{BUCKET}:/tree")]);
    command
}
