//! What a backend can do, as data. Callers ask this, never which backend they have.

/// How a backend stores a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// In directories, which exist without contents and restrict access. A listing has all metadata.
    Directories,
    /// As objects with attributes. A listing has sizes and version tags; the other metadata comes with the contents.
    Objects,
}

/// Which version tags prove that two files of one backend have equal bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentTags {
    /// None: a tag only tells the versions of one path apart.
    None,
    /// Those with an ETag that is shaped like an MD5.
    Md5,
    /// All: a tag names an inode, or is a hash.
    All,
}

/// The properties of a backend that its callers depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities {
    pub layout: Layout,
    pub content_tags: ContentTags,
    /// The files are on this machine, so even a copy inside the backend reads them here.
    pub is_local: bool,
    /// Modification times are unsigned 32-bit seconds instead of nanoseconds.
    pub has_whole_seconds: bool,
    /// The option `metadata=listing`: every object is a file with the default mode and its upload time, except to a copy.
    pub has_listed_metadata: bool,
}

impl Capabilities {
    /// A tree on a server, of which nothing more is known.
    pub const TREE: Self = Self {
        layout: Layout::Directories,
        content_tags: ContentTags::None,
        is_local: false,
        has_whole_seconds: false,
        has_listed_metadata: false,
    };
    /// An object store, of which nothing more is known.
    pub const OBJECTS: Self = Self { layout: Layout::Objects, ..Self::TREE };

    /// Whether the layout is [`Layout::Directories`].
    #[must_use]
    pub fn has_directories(self) -> bool {
        self.layout == Layout::Directories
    }

    /// The time that a file has after it was written with `mtime_ns`.
    #[must_use]
    pub fn stored_time(self, mtime_ns: i64) -> i64 {
        const SECOND: i64 = 1_000_000_000;
        if self.has_whole_seconds { (mtime_ns / SECOND).clamp(0, u32::MAX.into()) * SECOND } else { mtime_ns }
    }
}
