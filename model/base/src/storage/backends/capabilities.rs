//! Describes what a backend can do. Callers test these capabilities instead of the backend's type.

/// How a backend stores a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// The tree is stored in real directories, which can be empty and can restrict access. A listing includes all
    /// metadata.
    Directories,
    /// The tree is stored as objects with attributes. A listing has only sizes and version tags; the other metadata is
    /// read with the contents.
    Objects,
}

/// Which version tags prove that two files of one backend have equal bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentTags {
    /// No tag proves equal contents: a tag only tells the versions of one path apart.
    None,
    /// Only tags whose ETag looks like an MD5 prove equal contents.
    Md5,
    /// Every tag proves equal contents, because it names an inode or is a hash.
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
    /// Set by the option `metadata=listing`: listings treat every object as a file with the default mode and its upload
    /// time. Only a copy still reads the object's own metadata.
    pub has_listed_metadata: bool,
}

impl Capabilities {
    /// The capabilities to assume for an unknown server with directories.
    pub const TREE: Self = Self {
        layout: Layout::Directories,
        content_tags: ContentTags::None,
        is_local: false,
        has_whole_seconds: false,
        has_listed_metadata: false,
    };
    /// The capabilities to assume for an unknown object store.
    pub const OBJECTS: Self = Self { layout: Layout::Objects, ..Self::TREE };

    /// Whether the layout is [`Layout::Directories`].
    pub fn has_directories(self) -> bool {
        self.layout == Layout::Directories
    }

    /// Returns the modification time that this backend stores for `mtime_ns`. A backend with 32-bit seconds truncates
    /// and clamps it.
    pub fn stored_time(self, mtime_ns: i64) -> i64 {
        const SECOND: i64 = 1_000_000_000;
        if self.has_whole_seconds { (mtime_ns / SECOND).clamp(0, u32::MAX.into()) * SECOND } else { mtime_ns }
    }
}
