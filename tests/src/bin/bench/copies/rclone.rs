//! Runs rclone in two configurations; the faster one is the baseline.

use std::path::{Path, PathBuf};

use anyhow::Result;
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::servers::minio::Minio;
use tokio::process::Command;

use crate::common::measured::{self, Usage};
use crate::common::programs;

/// An rclone configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setting {
    /// Safest: whole-file MD5 in the metadata, compared where both ends have one.
    Checksum,
    /// Fastest: no checksums beyond what S3 requires, and no checks after upload.
    Fast,
}

impl Setting {
    pub(crate) const ALL: [Self; 2] = [Self::Checksum, Self::Fast];

    fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Checksum => &["--checksum", "--transfers", "8", "--checkers", "16"],
            Self::Fast => &[
                "--ignore-checksum",
                "--s3-disable-checksum",
                "--s3-no-head",
                "--s3-no-check-bucket",
                "--no-traverse",
                "--transfers",
                "32",
                "--checkers",
                "32",
                "--s3-upload-concurrency",
                "8",
                "--s3-chunk-size",
                "8M",
                "--multi-thread-streams",
                "8",
            ],
        }
    }

    /// Returns a note for the results that names rclone's flags in this setting and says what it verifies.
    pub(crate) fn note(self) -> String {
        let verifies = match self {
            Self::Checksum => "checks sizes and MD5 sums that S3 reports, reads nothing back",
            Self::Fast => "checks sizes only",
        };
        format!("rclone {}: {verifies}", self.flags().join(" "))
    }
}

/// rclone with two remotes, `one` and `two`, for the same server. Because their names differ, rclone streams between
/// them as it would between two clouds, instead of using server-side copies.
pub(crate) struct Rclone {
    program: PathBuf,
    environment: Vec<(String, String)>,
    log: PathBuf,
}

/// Environment variables that define these upper-case remotes on one server.
pub(crate) fn environment(minio: &Minio, remotes: &[&str]) -> Vec<(String, String)> {
    environment_at(&minio.endpoint, [&minio.access_key, &minio.secret_key], remotes)
}

fn environment_at(endpoint: &str, [access_key, secret_key]: [&str; 2], remotes: &[&str]) -> Vec<(String, String)> {
    let settings = [
        ("TYPE", "s3"),
        ("PROVIDER", "Minio"),
        ("ENDPOINT", endpoint),
        ("REGION", Minio::REGION),
        ("ACCESS_KEY_ID", access_key),
        ("SECRET_ACCESS_KEY", secret_key),
    ];
    let of = |remote: &&str| settings.map(|(key, value)| (format!("RCLONE_CONFIG_{remote}_{key}"), value.to_owned()));
    remotes.iter().flat_map(of).collect()
}

impl Rclone {
    pub(crate) fn new(minio: &Minio, folder: &Path) -> Result<Self> {
        Self::at(&minio.endpoint, [&minio.access_key, &minio.secret_key], folder)
    }

    /// For a [`MemoryS3`] at `endpoint`, or behind it.
    pub(crate) fn for_memory_s3(endpoint: &str, folder: &Path) -> Result<Self> {
        Self::at(endpoint, [MemoryS3::KEY; 2], folder)
    }

    fn at(endpoint: &str, keys: [&str; 2], folder: &Path) -> Result<Self> {
        let mut environment = vec![("HOME".to_owned(), folder.display().to_string())];
        environment.extend(environment_at(endpoint, keys, &["ONE", "TWO"]));
        Ok(Self { program: programs::peer("rclone")?, environment, log: folder.join("rclone.log") })
    }

    /// Runs rclone with these arguments.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<Usage> {
        let mut command = Command::new(&self.program);
        // Isolate rclone from the user's configuration.
        command.env_clear().envs(self.environment.iter().map(|(key, value)| (key, value)));
        command.args(["--config", "", "--quiet"]).args(arguments);
        measured::run(command, &self.log).await
    }

    /// Copies a tree.
    pub(crate) async fn copy(&self, setting: Setting, source: &str, target: &str) -> Result<Usage> {
        self.run(&[&["copy", source, target], setting.flags()].concat()).await
    }

    /// Compares two trees by reading every byte of both.
    pub(crate) async fn check(&self, source: &str, target: &str) -> Result<Usage> {
        self.run(&["check", "--download", "--checkers", "8", source, target]).await
    }
}
