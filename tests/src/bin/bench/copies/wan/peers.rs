//! Runs the programs that Fluvial is compared with, rclone and juicefs sync, tuned for a high-latency link. Neither
//! calls fsync, and only `RcloneWithChecksums` verifies what it writes.

use std::process::Command;

use anyhow::Result;
use fluvial_tests::servers::memory_s3::MemoryS3;
use tokio::runtime::Handle;

use super::settings::{BUCKET, Settings};
use super::workload::{Place, Workload};
use crate::common::measured::{self, Usage};
use crate::common::programs;

/// Flags that limit rclone to one request for each object, and one listing for all directories.
const RCLONE_FLAGS: &str = "--size-only --fast-list --use-server-modtime --s3-no-head --s3-no-check-bucket \
    --s3-upload-cutoff=16M --s3-chunk-size=8M --s3-upload-concurrency=8 --multi-thread-cutoff=16M \
    --multi-thread-streams=8";
/// The flags that turn off rclone's checksums. Without them, it compares each file's MD5 with the upload's response.
const RCLONE_WITHOUT_CHECKSUMS: [&str; 2] = ["--ignore-checksum", "--s3-disable-checksum"];

#[derive(Debug, Clone, Copy)]
pub(super) enum Peer {
    Rclone,
    RcloneWithChecksums,
    Juicefs,
}

impl Peer {
    pub(super) const fn all(settings: &Settings) -> &'static [Self] {
        if settings.no_peers {
            &[]
        } else if settings.peer_checksums {
            &[Self::RcloneWithChecksums]
        } else {
            &[Self::Rclone, Self::Juicefs]
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Rclone => "rclone",
            Self::RcloneWithChecksums => "rclone with checksums",
            Self::Juicefs => "juicefs sync",
        }
    }

    pub(super) fn sync(self, source: &Place<'_>, target: &Place<'_>, workload: Workload) -> Result<Usage> {
        let threads = if workload.is_small() { "128" } else { "32" };
        let mut command = self.command("sync", &[source, target])?;
        let rclone_flags = ["--transfers", threads, "--checkers", threads].into_iter().chain(RCLONE_FLAGS.split(' '));
        match self {
            Self::Rclone => command.args(rclone_flags).args(RCLONE_WITHOUT_CHECKSUMS),
            Self::RcloneWithChecksums => command.args(rclone_flags),
            Self::Juicefs => command.args(["--threads", threads]),
        };
        measure(command)
    }

    /// A command for this program that ignores the user's configuration.
    pub(super) fn command(self, verb: &str, places: &[&Place<'_>]) -> Result<Command> {
        let (program, flag) = match self {
            Self::Rclone | Self::RcloneWithChecksums => ("rclone", "--config="),
            Self::Juicefs => ("juicefs", "--no-agent"),
        };
        let mut command = Command::new(programs::peer(program)?);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs([("HOME", "/nonexistent"), ("AWS_EC2_METADATA_DISABLED", "true")]);
        command.args([flag, verb]).args(places.iter().map(|place| self.address(place)));
        Ok(command)
    }

    fn address(self, place: &Place<'_>) -> String {
        let (line, prefix, key, secret) = match place {
            Place::Folder(folder) => return format!("{}/", folder.display()),
            Place::Prefix(_, line, prefix) => (line, prefix, MemoryS3::KEY, MemoryS3::KEY),
            Place::Minio(minio, line, prefix) => (line, prefix, &*minio.access_key, &*minio.secret_key),
        };
        match self {
            Self::Rclone | Self::RcloneWithChecksums => format!(
                ":s3,provider=Minio,access_key_id={key},secret_access_key={secret},endpoint='{}':{BUCKET}/{prefix}/",
                line.endpoint()
            ),
            Self::Juicefs => format!("minio://{key}:{secret}@{}/{BUCKET}/{prefix}/", line.address()),
        }
    }
}

pub(super) fn measure(command: Command) -> Result<Usage> {
    let log = tempfile::NamedTempFile::new()?;
    Handle::current().block_on(measured::run(command.into(), log.path()))
}
