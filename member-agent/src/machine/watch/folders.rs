//! Watches folders with inotify. All functions here may block.
//!
//! Invariants: a watch that may have missed an event reports an interruption; excluded and protected paths, which a
//! listing would not show, are never reported.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fluvial_base::storage::source_filter::Matcher;
use fluvial_model::protocol::desired::Endpoint;
use fluvial_stores::access::mount_table::{MountLine, mounted_below};
use fluvial_stores::access::protected::{self, Protected, real_path};
use notify::event::{CreateKind, ModifyKind, RemoveKind};
use notify::{Config, ErrorKind, Event, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::mpsc;

use super::inbox::Inbox;

/// The types of file systems that change only through this machine's kernel, so that inotify sees every change.
const LOCAL: &str =
    "bcachefs btrfs erofs exfat ext2 ext3 ext4 f2fs iso9660 jfs ntfs3 overlay ramfs rootfs squashfs tmpfs vfat xfs zfs";

/// Why a watch may no longer see every change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// The kernel has dropped events. They may have announced new directories, which are then not watched.
    Overflow,
    /// A source's path now leads to another directory, or to none.
    Replaced,
    Failed(String),
}

/// The directory that a source's path currently leads to. It is compared periodically, because inotify reports no new
/// mount, changed link or renamed parent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) root: PathBuf,
    inode: Option<(u64, u64)>,
    /// The mount that contains the directory, and the mounts below the directory.
    mounts: Vec<MountLine>,
}

/// For each source, the directory that its path leads to now, with its inode and the mounts that affect it.
pub(crate) fn places(sources: &[Endpoint]) -> Vec<Place> {
    let mount_table = mounted_below(Path::new("/")).unwrap_or_default();
    let place_of = |source: &Endpoint| {
        let root = real_path(&Path::new("/").join(source.uri.path()));
        let enclosing_mount =
            mount_table.iter().filter(|mount| root.starts_with(&mount.directory)).max_by_key(|mount| &mount.directory);
        let nested_mounts =
            mount_table.iter().filter(|mount| mount.directory != root && mount.directory.starts_with(&root));
        let mounts = enclosing_mount.into_iter().chain(nested_mounts).cloned().collect();
        Place { inode: std::fs::metadata(&root).ok().map(|metadata| (metadata.dev(), metadata.ino())), mounts, root }
    };
    sources.iter().map(place_of).collect()
}

struct Folder {
    root: PathBuf,
    /// The folder's path in the dataset.
    top: String,
    patterns: Matcher,
    protected: Protected,
}

impl Folder {
    /// Prepares a source for watching. Fails if it is protected, follows links, or has a file system on which inotify
    /// can miss changes.
    fn new(source: &Endpoint, Place { root, mounts, .. }: &Place) -> Result<Self, String> {
        let uri = &source.uri;
        protected::check(&source.folder_access, root).map_err(|why| format!("{uri} is refused: {why}"))?;
        if source.filter.follow_links {
            return Err(format!("{uri} follows links, whose targets cannot be watched"));
        }
        if let Some(MountLine { fs_type, .. }) =
            mounts.iter().find(|mount| !LOCAL.split(' ').any(|name| name == mount.fs_type))
        {
            return Err(format!("{uri} cannot be watched: it has a network or FUSE file system ({fs_type})"));
        }
        Ok(Self {
            root: root.clone(),
            top: source.path.trim_matches('/').to_owned(),
            patterns: source.filter.compile().map_err(|error| error.to_string())?,
            protected: Protected::against(&source.folder_access),
        })
    }

    /// Converts a changed path to the prefix that is reported for it. `None` if a listing would not show the path.
    ///
    /// The prefix is `PATH/.`, which stands for that entry of the dataset and everything below it. If the path is not
    /// valid UTF-8, the prefix is its valid beginning.
    fn path_of(&self, path: &Path, kind: EventKind) -> Option<String> {
        let below = path.strip_prefix(&self.root).ok()?.to_string_lossy();
        if self.protected.covers(path) {
            return None;
        }
        let skips = |is_directory| !below.is_empty() && self.patterns.skips(&below, is_directory);
        let is_skipped = match kind {
            EventKind::Create(CreateKind::Folder) | EventKind::Remove(RemoveKind::Folder) => skips(true),
            // These events do not say whether the path is a directory, so skip it only if it is excluded either way.
            EventKind::Modify(ModifyKind::Name(_) | ModifyKind::Metadata(_)) => skips(true) && skips(false),
            _ => skips(false),
        };
        let valid_part = below.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        let suffix = if valid_part.is_empty() || valid_part.len() < below.len() { "" } else { "/." };
        (!is_skipped).then(|| format!("{}/{valid_part}{suffix}", self.top).trim_matches('/').to_owned())
    }
}

/// Explains why folders cannot be watched. The message names no path, because the path may be a protected one.
fn explain(error: notify::Error) -> String {
    let why = match error.kind {
        ErrorKind::MaxFilesWatch => {
            "each directory needs a watch; raise the limit fs.inotify.max_user_watches".to_owned()
        }
        ErrorKind::Io(cause) if cause.raw_os_error() == Some(nix::libc::EMFILE) => {
            "each dataset needs an inotify instance; raise the limit fs.inotify.max_user_instances".to_owned()
        }
        kind => notify::Error::new(kind).to_string(),
    };
    format!("the folders cannot be watched: {why}")
}

/// Adds the paths of one inotify event to the inbox. Returns an interruption if the watch may no longer see every
/// change.
fn handle(folders: &[Folder], inbox: &Inbox, event: notify::Result<Event>) -> Result<(), Interruption> {
    // Ignore a failure to watch a directory that listings do not show. It needs no watch, and the other directories are
    // still watched.
    let is_listed = |path: &PathBuf| {
        folders.iter().any(|folder| folder.path_of(path, EventKind::Create(CreateKind::Folder)).is_some())
    };
    let event = match event {
        Err(notify::Error { kind: ErrorKind::Io(_), paths, .. })
            if !paths.is_empty() && !paths.iter().any(is_listed) =>
        {
            return Ok(());
        }
        event => event.map_err(|error| Interruption::Failed(explain(error)))?,
    };
    if event.need_rescan() {
        return Err(Interruption::Overflow);
    }
    let is_removal_or_rename = matches!(event.kind, EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_)));
    let is_being_written =
        matches!(event.kind, EventKind::Create(CreateKind::File) | EventKind::Modify(ModifyKind::Data(_)));
    for folder in folders {
        // Start again if the root is gone or a file system was unmounted, since mounting it again does not bring its
        // watches back.
        if is_removal_or_rename && (event.paths.contains(&folder.root) || event.info() == Some("unmount")) {
            return Err(Interruption::Replaced);
        }
        for path in event.paths.iter().filter_map(|path| folder.path_of(path, event.kind)) {
            if matches!(event.kind, EventKind::Create(CreateKind::File) | EventKind::Remove(RemoveKind::File)) {
                inbox.count(is_removal_or_rename);
            }
            inbox.add(path, is_being_written);
        }
    }
    Ok(())
}

/// An inotify watch on some folders. It ends when this is dropped.
pub(crate) struct Watch {
    watcher: RecommendedWatcher,
    pub(crate) interruptions: mpsc::Receiver<Interruption>,
}

fn config() -> Config {
    // Do not subscribe to read events: copying the folder would fill the kernel's queue with them.
    Config::default().with_follow_symlinks(false).with_event_kinds(EventKindMask::CORE | EventKindMask::ACCESS_CLOSE)
}

impl Watch {
    /// Starts watching the sources, whose current directories are `places`, and adds changed paths to `inbox`. Returns
    /// once every directory is watched, or says why that is not possible.
    pub(crate) fn start(sources: &[Endpoint], places: &[Place], inbox: Arc<Inbox>) -> Result<Self, String> {
        let folders = sources.iter().zip(places).map(|(source, place)| Folder::new(source, place));
        let folders = folders.collect::<Result<Vec<_>, _>>()?;
        let (interrupt, interruptions) = mpsc::channel(1);
        let handler = move |event| {
            if let Err(interruption) = handle(&folders, &inbox, event) {
                // Later interruptions may be dropped, because the first one already ends the watch.
                let _ = interrupt.try_send(interruption);
            }
        };
        let mut watcher = RecommendedWatcher::new(handler, config()).map_err(explain)?;
        places.iter().try_for_each(|place| watcher.watch(&place.root, RecursiveMode::Recursive)).map_err(explain)?;
        Ok(Self { watcher, interruptions })
    }

    /// Waits until the watcher has added watches for all directories that were created so far.
    ///
    /// Call it before listing a new directory. Otherwise a file that is created after the listing but before the watch
    /// would be missed.
    pub(crate) fn caught_up(mut self) -> Result<Self, String> {
        // The watcher's thread answers this call only between two rounds of events, so the call waits for the current
        // round.
        self.watcher.configure(config()).map_err(explain)?;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use notify::event::Flag;

    use super::*;

    fn folder(fs_type: &str) -> Result<Folder, String> {
        let source = serde_json::json!({ "uri": "file:///data", "path": "top", "filter": { "exclude": ["*.tmp"] } });
        let line = format!("1 1 8:0 / /data/below rw - {fs_type} disk rw");
        let mounts = fluvial_stores::access::mount_table::listed_below(&line, Path::new("/"));
        Folder::new(&serde_json::from_value(source).unwrap(), &Place { root: "/data".into(), inode: None, mounts })
    }

    #[tokio::test]
    async fn events_become_paths_of_the_dataset_and_losses_are_told() {
        let folders = [folder("ext4").unwrap()];
        let inbox = Inbox::default();
        let send = |event| handle(&folders, &inbox, event);
        let removal = |path: &str| Ok(Event::new(EventKind::Remove(RemoveKind::File)).add_path(path.into()));
        ["/data/a/b", "/data/c.tmp", "/database/d"].into_iter().for_each(|path| send(removal(path)).unwrap());
        assert_eq!(inbox.next().await, ["top/a/b/."]);

        assert_eq!(send(removal("/data")), Err(Interruption::Replaced));
        assert_eq!(send(removal("/data/below").map(|event| event.set_info("unmount"))), Err(Interruption::Replaced));
        assert_eq!(send(Ok(Event::new(EventKind::Other).set_flag(Flag::Rescan))), Err(Interruption::Overflow));
        let full = send(Err(notify::Error::new(ErrorKind::MaxFilesWatch)));
        assert!(matches!(full, Err(Interruption::Failed(why)) if why.contains("max_user_watches")));
        let denied =
            |path: &str| Err(notify::Error::io(std::io::ErrorKind::PermissionDenied.into()).add_path(path.into()));
        assert_eq!(send(denied("/data/excluded.tmp")), Ok(()));
        assert!(send(denied("/data/listed")).is_err());
        assert!(folder("nfs4").is_err_and(|why| why.contains("(nfs4)")));
    }
}
