//! Lists a tree, many directories at once. An entry that vanishes meanwhile is left out.

use std::fmt::Display;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::SKIPPING_ADVICE;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;

use super::clock::Settling;
use super::place::{describe, tag_of};
use super::tree::{CONCURRENT_DIRECTORIES, CONCURRENT_ENTRIES, Tree};
use crate::backend::local::is_temporary;
use crate::backend::selector::Selector;
use crate::backend::skipped::{self, SkipLog};
use crate::backend::types::{Found, Tag, check_link};
use crate::error::TransferError;

/// The settings that decide what the listings of an SFTP tree show, and the log of what they skip.
#[derive(Default)]
pub(super) struct View {
    pub(super) selector: Selector,
    /// Whether unsupported entries, such as sockets, are left out instead of failing the listing.
    pub(super) skips_unsupported: bool,
    /// Whether links that are absolute or leave the tree are listed like any other.
    pub(super) keeps_links: bool,
    /// Whether a directory that cannot be read is recorded, instead of failing the listing.
    pub(super) reports_unreadable: bool,
    /// Whether an unreadable directory counts as a failure even if unsupported entries are left out.
    pub(super) needs_readable: bool,
    /// Whether other programs may write to the files. A listing then waits until the tags of recently written files are
    /// reliable.
    pub(super) settles: bool,
    pub(super) skipped: SkipLog,
}

#[derive(Default)]
struct Contents {
    entries: Vec<Found>,
    temporaries: Vec<(RelativePath, Tag)>,
}

impl View {
    /// Sends every entry except temporary files to `output`, and returns those temporary files. `single_file` is the
    /// only entry, if the root is a file.
    pub(super) async fn walk(
        &self,
        tree: &Tree,
        single_file: Option<Found>,
        output: &mpsc::Sender<Found>,
    ) -> Result<Vec<(RelativePath, Tag)>, TransferError> {
        let root = RelativePath::root();
        let mut pass = self.selector.pass();
        let mut settling = Settling::default();
        let mut queued_directories = Vec::new();
        let mut running_reads = FuturesUnordered::new();
        let mut temporaries = Vec::new();
        let mut contents = match single_file {
            Some(file) if self.selector.skips(file.path.as_str(), false) => Contents::default(),
            Some(file) => Contents { entries: vec![file], ..Contents::default() },
            None => self.read(tree, &root).await?,
        };
        while !output.is_closed() {
            // Send the files of the directory that was read last, and queue its subdirectories.
            temporaries.extend(contents.temporaries);
            for entry in contents.entries {
                if entry.entry.is_directory() {
                    queued_directories.push(entry);
                } else {
                    settling.saw(&entry.entry);
                    send(output, pass.offer(entry)?).await;
                }
            }

            // Start reading queued directories, and wait for one. A directory is listed only after it was read.
            while running_reads.len() < CONCURRENT_DIRECTORIES
                && let Some(directory) = queued_directories.pop()
            {
                running_reads.push(async move { (self.read(tree, &directory.path).await, directory) });
            }
            let Some((read_result, directory)) = running_reads.next().await else { break };
            contents = Contents::default();
            match read_result {
                Ok(directory_contents) => {
                    contents = directory_contents;
                    send(output, pass.offer(directory)?).await;
                }
                Err(TransferError::NotFound { .. }) => {}
                Err(TransferError::Denied { .. }) if self.skips_unsupported || self.reports_unreadable => {
                    if self.record_unreadable(&directory.path) {
                        send(output, pass.keep(directory)?).await;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        drop(running_reads);
        // Check the root again, so that a tree that was moved away during the walk is reported as missing instead of as
        // smaller.
        tree.run("list", &root, |place| async move { place.stat().await }).await?;
        if self.settles {
            settling.wait().await;
        }
        Ok(temporaries)
    }

    /// Lists one directory, keeping temporary files apart from the other entries.
    async fn read(&self, tree: &Tree, directory: &RelativePath) -> Result<Contents, TransferError> {
        let names = tree
            .run_listed("list", directory, |place| async move { place.session.read_directory(&place.full).await })
            .await?;
        let child_path =
            |name: &dyn Display| if directory.is_root() { name.to_string() } else { format!("{directory}/{name}") };
        let mut contents = Contents::default();
        let mut paths_to_look_up = Vec::new();
        for (name, stat) in names {
            let path_text = child_path(&String::from_utf8_lossy(&name));
            if self.selector.skips(&path_text, stat.is_directory()) {
                continue;
            }
            match str::from_utf8(&name).map(|name| directory.join(name)) {
                Err(_) => {
                    self.unsupported(tree, &child_path(&name.escape_ascii()), skipped::not_utf8(stat.is_directory()))?
                }
                Ok(Err(error)) => self.unsupported(tree, &path_text, error)?,
                Ok(Ok(path)) if !stat.is_directory() && path.name().is_some_and(is_temporary) => {
                    contents.temporaries.push((path, tag_of(stat)));
                }
                Ok(Ok(path)) => match describe(path.clone(), stat) {
                    Ok(found) => contents.entries.push(found),
                    Err(_) => paths_to_look_up.push(path),
                },
            }
        }
        // Links, and entries that the server lists without their attributes, need a lookup each.
        let look_up = |path| async move {
            (tree.run_listed("list", &path, |place| async move { place.describe().await }).await, path)
        };
        let mut lookups = stream::iter(paths_to_look_up).map(look_up).buffer_unordered(CONCURRENT_ENTRIES);
        while let Some((lookup, path)) = lookups.next().await {
            match lookup {
                Ok(Found { entry: Entry::Symlink { target }, .. })
                    if !self.keeps_links
                        && let Err(why) = check_link(&path, &target) =>
                {
                    self.unsupported(tree, path.as_str(), why)?;
                }
                Ok(found) => contents.entries.push(found),
                Err(TransferError::NotFound { .. }) => {}
                Err(TransferError::BadEntry { why, .. }) => self.unsupported(tree, path.as_str(), why)?,
                Err(error) => return Err(error),
            }
        }
        Ok(contents)
    }

    /// Reports an unreadable directory. Returns whether it is listed anyway, so that it is not mistaken for deleted.
    fn record_unreadable(&self, directory: &RelativePath) -> bool {
        let is_listed = (self.needs_readable || !self.skips_unsupported) && directory.name() != Some("lost+found");
        let reason = if is_listed { FileReason::Unreadable } else { FileReason::Unsupported };
        self.skipped.extend([ReportedFile::new(directory, reason, "the user may not list it")]);
        is_listed
    }

    /// Records an unsupported entry as skipped, or fails if the listing may not skip any.
    fn unsupported(&self, tree: &Tree, path: &str, why: impl Display) -> Result<(), TransferError> {
        if self.skips_unsupported {
            self.skipped.record(path, why);
            return Ok(());
        }
        let why = format!("{why}; {SKIPPING_ADVICE}");
        Err(TransferError::BadEntry { backend: tree.name.clone(), name: path.escape_debug().to_string(), why })
    }
}

async fn send(found: &mpsc::Sender<Found>, entries: Vec<Found>) {
    for entry in entries {
        // A failed send is ignored, because the walk stops by itself when it sees that the receiver is gone.
        let _ = found.send(entry).await;
    }
}
