//! `fluvial dataset cp`: copies a file or a directory out of a dataset ([`mod@download`]) or into one ([`upload`]),
//! through the hub.
//!
//! Invariants: a file appears only when it is complete; nothing is overwritten without `--force`.

mod copied;
mod download;
mod outage;
mod upload;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::reference::{split_path, split_reference};
use kube::Client;

use self::copied::Copied;
use self::download::{Download, Existing};
use self::upload::Upload;
use super::common;
use crate::args::Namespace;
use crate::commands::common::times::explain_time;
use crate::output;

#[derive(Debug, Args)]
pub struct Arguments {
    #[arg(help = "A dataset, and a file or directory in it: NAME[@REF][:PATH]. Or a local file or directory")]
    source: String,
    /// A local path, or NAME:PATH in a writable dataset. As with cp, the copy goes inside a directory that exists.
    destination: PathBuf,
    /// Overwrite existing files. A whole dataset then replaces the copy that this command made in DESTINATION, instead
    /// of going inside.
    #[arg(short, long)]
    force: bool,
    /// Download only the files that DESTINATION lacks, and leave the others as they are.
    #[arg(long, conflicts_with = "force")]
    skip_existing: bool,
    /// The version to copy instead of the current one.
    #[arg(long)]
    root: Option<String>,
    #[command(flatten)]
    namespace: Namespace,
}

/// Splits `NAME[@REF][:PATH]` into `NAME[@REF]` and the path. `None` if the text cannot name a dataset.
fn split_dataset_path(text: &str) -> Option<(&str, &str)> {
    let (dataset, path) = split_path(text);
    let (name, _) = split_reference(dataset);
    (!name.is_empty() && !name.contains(['/', '.'])).then_some((dataset, path))
}

/// Runs `fluvial dataset cp` until it ends or is interrupted, and prints how much it copied.
pub(super) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let destination = arguments.destination.clone();
    let Copied { files, bytes, target } = tokio::select! {
        copied = Box::pin(copy(client, arguments)) => copied?,
        _ = tokio::signal::ctrl_c() => bail!("interrupted: {} is incomplete", destination.display()),
    };
    output::print(&format!(
        "copied {}, {} to {target}",
        text::count(files, "file", "files"),
        display::human_bytes(bytes)
    ))
}

/// A file or directory in one version of a dataset.
pub(super) struct Version<'a> {
    /// The dataset's API path.
    pub dataset: String,
    pub number: u64,
    pub file: &'a str,
    /// The name that it gets inside an existing directory.
    pub name: &'a str,
}

/// Downloads a file or directory of a version to `target`, or into `target` if that is a directory. Symbolic links are
/// copied as links, and `force` overwrites existing files.
pub(super) async fn download(client: &Client, version: Version<'_>, target: PathBuf, force: bool) -> Result<Copied> {
    let existing = if force { Existing::Overwrite } else { Existing::Refuse };
    let download = Download::open(client, version.dataset, &version.number.to_string(), existing).await?;
    download.restoring().copy(version.name, version.file, target).await
}

/// Uploads or downloads, depending on which argument names a dataset.
async fn copy(client: &Client, arguments: Arguments) -> Result<Copied> {
    let Arguments { source, destination, force, skip_existing, root, namespace } = arguments;
    let namespace = namespace.of(client);
    let local_source = Path::new(&source);
    let destination_in_dataset = destination.to_str().filter(|text| text.contains(':')).and_then(split_dataset_path);
    match (split_dataset_path(&source), destination_in_dataset) {
        // Upload if the destination is `NAME:PATH`, unless the source could be a dataset too and is no local file.
        (source_in_dataset, Some((dataset, path))) if source_in_dataset.is_none() || local_source.exists() => {
            let (name, version) = common::name_and_version(dataset, root.as_deref())?;
            ensure!(version.is_none(), "a version never changes: copy to {name}:{path}");
            ensure!(!skip_existing, "--skip-existing is for downloads");
            let upload = Upload { client, source: format!("{}/source", common::path(namespace, name)?), force };
            let Copied { files, bytes, target } = upload.copy(local_source, path).await?;
            Ok(Copied { files, bytes, target: format!("{name}:{target} (version {})", upload.scanned().await?) })
        }
        // Otherwise download, if the source can name a dataset.
        (Some((dataset, path)), _) => {
            let (name, version) = common::name_and_version(dataset, root.as_deref())?;
            if destination_in_dataset.is_some() {
                eprintln!("warning: there is no local {source:?}, so it is a dataset and {destination:?} a local path");
            }
            explain_time(client, namespace, (name, version)).await;
            let version = version.unwrap_or_default();
            let if_exists = match (force, skip_existing) {
                (true, _) => Existing::Overwrite,
                (_, true) => Existing::Skip,
                _ => Existing::Refuse,
            };
            let download = Download::open(client, common::path(namespace, name)?, version, if_exists).await?;
            let path = path.trim_matches('/');
            let name = path.rsplit('/').next().filter(|last| !last.is_empty()).unwrap_or(name);
            download.copy(name, path, destination).await
        }
        (None, _) => bail!("neither {source:?} nor {destination:?} is in a dataset: write one as NAME:PATH"),
    }
}
