//! The copy tools to compare against, and their settings. The fastest one is the baseline.

use std::path::{Path, PathBuf};

use anyhow::Result;
use fluvial_tests::servers::minio::Minio;
use tokio::process::Command;

use crate::common::measured::{self, Usage};
use crate::common::programs;
use crate::copies::rclone::{Rclone, Setting};

/// A copy's source or target.
#[derive(Debug, Clone)]
pub(crate) enum End {
    Folder(PathBuf),
    /// A prefix of the bucket.
    Prefix(String),
}

/// A program with its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyTool {
    Rclone(Setting),
    /// s5cmd cannot copy between two S3 endpoints.
    S5cmd,
    Juicefs,
}

/// Concurrency for tools with a single setting, matching rclone's fast setting.
const THREADS: &str = "32";

impl CopyTool {
    /// The tools that support this source and target.
    pub(crate) fn all(from: &End, to: &End) -> Vec<Self> {
        let mut all: Vec<_> = Setting::ALL.into_iter().map(Self::Rclone).collect();
        all.push(Self::Juicefs);
        if matches!((from, to), (End::Folder(_), _) | (_, End::Folder(_))) {
            all.push(Self::S5cmd);
        }
        all
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Rclone(_) => "rclone",
            Self::S5cmd => "s5cmd",
            Self::Juicefs => "juicefs sync",
        }
    }

    /// Returns a note for the results that names the tool's flags and says what it verifies.
    pub(crate) fn note(self) -> String {
        match self {
            Self::Rclone(setting) => setting.note(),
            Self::S5cmd => format!("s5cmd --numworkers {THREADS}: sends checksums, reads nothing back"),
            Self::Juicefs => format!("juicefs sync --threads {THREADS}: reads nothing back"),
        }
    }
}

/// All copy tools, configured for one server.
pub(crate) struct CopyTools {
    pub(crate) rclone: Rclone,
    minio: (String, String, String),
    bucket: &'static str,
    home: PathBuf,
}

impl CopyTools {
    pub(crate) fn new(minio: &Minio, bucket: &'static str, folder: &Path) -> Result<Self> {
        let rclone = Rclone::new(minio, folder)?;
        let access = (minio.endpoint.clone(), minio.access_key.clone(), minio.secret_key.clone());
        Ok(Self { rclone, minio: access, bucket, home: folder.to_owned() })
    }

    /// Copies a tree with the tool `mover`.
    pub(crate) async fn copy(&self, mover: CopyTool, from: &End, to: &End) -> Result<Usage> {
        let (endpoint, access, secret) = &self.minio;
        let bucket = self.bucket;
        let mut command = match mover {
            CopyTool::Rclone(setting) => {
                return self.rclone.copy(setting, &self.remote("one", from), &self.remote("two", to)).await;
            }
            CopyTool::S5cmd => {
                let at = |end: &End, all: &str| match end {
                    End::Folder(folder) => format!("{}/", folder.display()),
                    End::Prefix(prefix) => format!("s3://{bucket}/{prefix}/{all}"),
                };
                let mut command = Command::new(programs::peer("s5cmd")?);
                command.args(["--endpoint-url", endpoint, "--numworkers", THREADS, "cp", &at(from, "*"), &at(to, "")]);
                command
            }
            CopyTool::Juicefs => {
                let host = endpoint.trim_start_matches("http://");
                let at = |end: &End| match end {
                    End::Folder(folder) => format!("{}/", folder.display()),
                    End::Prefix(prefix) => format!("minio://{access}:{secret}@{host}/{bucket}/{prefix}/"),
                };
                let mut command = Command::new(programs::peer("juicefs")?);
                command.args(["sync", "--threads", THREADS, &at(from), &at(to)]);
                command
            }
        };
        // Isolate the tools from the user's configuration.
        command.env_clear().env("HOME", &self.home).env("AWS_EC2_METADATA_DISABLED", "true");
        command.env("AWS_ACCESS_KEY_ID", access).env("AWS_SECRET_ACCESS_KEY", secret).env("AWS_REGION", Minio::REGION);
        measured::run(command, &self.home.join(format!("{}.log", mover.name()))).await
    }

    /// Formats a source or target for rclone.
    pub(crate) fn remote(&self, remote: &str, end: &End) -> String {
        match end {
            End::Folder(folder) => folder.display().to_string(),
            End::Prefix(prefix) => format!("{remote}:{}/{prefix}", self.bucket),
        }
    }
}
