//! Watches folders with inotify. All functions here may block.
//!
//! Invariants: a watch that may have missed an event says so; no path is reported that a listing would not show because it is
//! excluded or protected.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fluvial_model::desired::Endpoint;
use fluvial_model::source_filter::Matcher;
use fluvial_transfer::mount_table::{MountLine, mounted_below};
use fluvial_transfer::protected::{self, Protected, real_path};
use notify::event::{CreateKind, ModifyKind, RemoveKind};
use notify::{Config, ErrorKind, Event, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::mpsc;

use super::inbox::Inbox;

/// The file systems that change only through this machine's kernel.
const LOCAL: &str =
    "bcachefs btrfs erofs exfat ext2 ext3 ext4 f2fs iso9660 jfs ntfs3 overlay ramfs rootfs squashfs tmpfs vfat xfs zfs";

/// Why a watch no longer sees everything.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// The kernel has dropped events, perhaps those of new directories.
    Overflow,
    /// Another directory, or none, is at a source's path.
    Replaced,
    Failed(String),
}

/// What a source's path leads to. No event tells of a new mount, a changed link or a renamed parent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) root: PathBuf,
    inode: Option<(u64, u64)>,
    /// The one that it is on, and those below it.
    mounts: Vec<MountLine>,
}

pub(crate) fn places(sources: &[Endpoint]) -> Vec<Place> {
    let table = mounted_below(Path::new("/")).unwrap_or_default();
    let place = |source: &Endpoint| {
        let root = real_path(&Path::new("/").join(source.uri.path()));
        let own = table.iter().filter(|it| root.starts_with(&it.directory)).max_by_key(|it| &it.directory);
        let below = table.iter().filter(|it| it.directory != root && it.directory.starts_with(&root));
        let mounts = own.into_iter().chain(below).cloned().collect();
        Place { inode: std::fs::metadata(&root).ok().map(|it| (it.dev(), it.ino())), mounts, root }
    };
    sources.iter().map(place).collect()
}

struct Folder {
    root: PathBuf,
    /// Its path in the dataset.
    top: String,
    patterns: Matcher,
    protected: Protected,
}

impl Folder {
    fn new(source: &Endpoint, Place { root, mounts, .. }: &Place) -> Result<Self, String> {
        let uri = &source.uri;
        protected::check(&source.folder_access, root).map_err(|why| format!("{uri} is refused: {why}"))?;
        if source.filter.follow_links {
            return Err(format!("{uri} follows links, whose targets cannot be watched"));
        }
        if let Some(MountLine { fs_type, .. }) =
            mounts.iter().find(|it| !LOCAL.split(' ').any(|name| name == it.fs_type))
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

    /// The prefix `PATH/.`, which stands for one entry of the dataset and all below it; or as much of the path as is UTF-8.
    fn path_of(&self, path: &Path, kind: EventKind) -> Option<String> {
        let below = path.strip_prefix(&self.root).ok().filter(|_| !self.protected.covers(path))?.to_string_lossy();
        let skips = |is_directory| !below.is_empty() && self.patterns.skips(&below, is_directory);
        let is_skipped = match kind {
            EventKind::Create(CreateKind::Folder) | EventKind::Remove(RemoveKind::Folder) => skips(true),
            EventKind::Modify(ModifyKind::Name(_) | ModifyKind::Metadata(_)) => skips(true) && skips(false),
            _ => skips(false),
        };
        let valid = below.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        let exactly = if valid.is_empty() || valid.len() < below.len() { "" } else { "/." };
        (!is_skipped).then(|| format!("{}/{valid}{exactly}", self.top).trim_matches('/').to_owned())
    }
}

/// It names no path, since that may be a protected one.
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

fn handle(folders: &[Folder], inbox: &Inbox, event: notify::Result<Event>) -> Result<(), Interruption> {
    // The other directories are watched all the same, and one that no listing shows needs no watch.
    let is_listed =
        |path: &PathBuf| folders.iter().any(|it| it.path_of(path, EventKind::Create(CreateKind::Folder)).is_some());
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
    let is_gone = matches!(event.kind, EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_)));
    let is_unfinished =
        matches!(event.kind, EventKind::Create(CreateKind::File) | EventKind::Modify(ModifyKind::Data(_)));
    for folder in folders {
        // A file system that is mounted again has lost its watches.
        if is_gone && (event.paths.contains(&folder.root) || event.info() == Some("unmount")) {
            return Err(Interruption::Replaced);
        }
        for path in event.paths.iter().filter_map(|path| folder.path_of(path, event.kind)) {
            if matches!(event.kind, EventKind::Create(CreateKind::File) | EventKind::Remove(RemoveKind::File)) {
                inbox.count(is_gone);
            }
            inbox.add(path, is_unfinished);
        }
    }
    Ok(())
}

/// Watches until it is dropped.
pub(crate) struct Watch {
    watcher: RecommendedWatcher,
    pub(crate) interruptions: mpsc::Receiver<Interruption>,
}

fn config() -> Config {
    // Reads, such as those of a pass, would fill the kernel's queue.
    Config::default().with_follow_symlinks(false).with_event_kinds(EventKindMask::CORE | EventKindMask::ACCESS_CLOSE)
}

impl Watch {
    /// Returns once every directory is watched, or else why not.
    pub(crate) fn start(sources: &[Endpoint], places: &[Place], inbox: Arc<Inbox>) -> Result<Self, String> {
        let folders = sources.iter().zip(places).map(|(source, place)| Folder::new(source, place));
        let folders = folders.collect::<Result<Vec<_>, _>>()?;
        let (interrupt, interruptions) = mpsc::channel(1);
        let handler = move |event| {
            if let Err(interruption) = handle(&folders, &inbox, event) {
                // The first one ends the watch.
                let _ = interrupt.try_send(interruption);
            }
        };
        let mut watcher = RecommendedWatcher::new(handler, config()).map_err(explain)?;
        places.iter().try_for_each(|place| watcher.watch(&place.root, RecursiveMode::Recursive)).map_err(explain)?;
        Ok(Self { watcher, interruptions })
    }

    /// Waits until the new directories among the paths so far are watched. A file that came between their listing and their watch
    /// would be missed.
    pub(crate) fn caught_up(mut self) -> Result<Self, String> {
        // The watcher's thread answers between two rounds of events.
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
        let mounts = fluvial_transfer::mount_table::listed_below(&line, Path::new("/"));
        Folder::new(&serde_json::from_value(source).unwrap(), &Place { root: "/data".into(), inode: None, mounts })
    }

    #[tokio::test]
    async fn events_become_paths_of_the_dataset_and_losses_are_told() {
        let (folders, inbox) = ([folder("ext4").unwrap()], Inbox::default());
        let send = |event| handle(&folders, &inbox, event);
        let removal = |path: &str| Ok(Event::new(EventKind::Remove(RemoveKind::File)).add_path(path.into()));
        ["/data/a/b", "/data/c.tmp", "/database/d"].into_iter().for_each(|path| send(removal(path)).unwrap());
        assert_eq!(inbox.next().await, ["top/a/b/."]);

        assert_eq!(send(removal("/data")), Err(Interruption::Replaced));
        assert_eq!(send(removal("/data/below").map(|it| it.set_info("unmount"))), Err(Interruption::Replaced));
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
