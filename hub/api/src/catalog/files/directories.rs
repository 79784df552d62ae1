//! ② The scan of `directories`. The entry of a directory holds the totals of its subtree, so a row needs only its
//! parent's block. Blocks without directories, and those that the conditions rule out, are not read.

use std::sync::Arc;

use fluvial_base::manifest::block::{BlockRef, Item, Node, PageEntry};
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::manifest::read::ReadError;
use fluvial_base::table::Table;
use fluvial_kinds::catalog::files::{DIRECTORIES, DirectoryRow, VersionName};

use super::patterns;
use super::plan::{Condition, Conditions, Test};
use super::reading::Reading;
use super::scope::Scope;
use super::virtual_table::Scan;
use crate::catalog::query::Failure;

/// A prefix that the path of every matching directory has, when the path is written with a final slash. `LIKE` ignores
/// the case of ASCII letters, so the prefix has many spellings. `first` and `last` are those that sort first and last.
struct Prefix {
    first: String,
    last: String,
}

impl Prefix {
    fn exact(text: String) -> Self {
        Self { first: text.clone(), last: text }
    }

    /// Whether `directory`, or a directory below it, can have this prefix: the two agree as far as both go. `directory`
    /// ends with a slash.
    fn allows(&self, directory: &str) -> bool {
        let spellings = self.first.bytes().zip(self.last.bytes());
        spellings.zip(directory.bytes()).all(|((first, last), byte)| byte == first || byte == last)
    }

    /// Whether a path with this prefix can lie at or below an entry of `directory` whose name is in the range
    /// `from..until`. Without `until`, the range has no end.
    fn allows_names(&self, directory: &str, from: &str, until: Option<&str>) -> bool {
        // The part of the prefix after `directory`, in the spellings that sort first and last.
        let [first, last] = [&self.first, &self.last].map(|text| text.get(directory.len()..).unwrap_or_default());
        // A slash in the prefix ends the name. Without one, any name that begins with the prefix can match.
        let begins_early_enough = match last.split_once('/') {
            Some((name, _)) => from <= name,
            None => from <= last || from.starts_with(last),
        };
        let first_name = first.split('/').next().unwrap_or_default();
        begins_early_enough && until.is_none_or(|until| until > first_name)
    }
}

/// What the statement's conditions require of a directory.
struct Wanted {
    prefixes: Vec<Prefix>,
    max_depth: f64,
}

impl Wanted {
    /// Derives path prefixes and a maximum depth from the conditions on `path`, `parent` and `depth`.
    fn new(conditions: &Conditions) -> Self {
        let mut prefixes = Vec::new();
        let mut max_depth = f64::INFINITY;
        for Condition { column, test, value, .. } in &conditions.0 {
            let number = || value.parse::<f64>().ok().filter(|number| number.is_finite()).unwrap_or(f64::INFINITY);
            match (*column, test) {
                ("depth", Test::Equal | Test::AtMost) => max_depth = max_depth.min(number()),
                ("depth", Test::Less) => max_depth = max_depth.min(number().ceil() - 1.0),
                ("path" | "parent", Test::Equal) => {
                    let directory = if value.is_empty() { String::new() } else { format!("{value}/") };
                    let depth = directory.matches('/').count() + usize::from(*column == "parent");
                    max_depth = max_depth.min(depth as f64);
                    prefixes.push(Prefix::exact(directory));
                }
                // SQLite ends a pattern at a NUL, so derive no prefix from such a pattern.
                _ if value.contains('\0') => {}
                ("path" | "parent", Test::Like) => {
                    let text = patterns::prefix(value);
                    prefixes.push(Prefix { first: text.to_ascii_uppercase(), last: text.to_ascii_lowercase() });
                }
                ("path" | "parent", Test::Glob) => {
                    prefixes.push(Prefix::exact(value.split(['*', '?', '[']).next().unwrap_or_default().to_owned()));
                }
                _ => {}
            }
        }
        Self { prefixes, max_depth }
    }
}

/// A block whose entries are yet to be visited.
struct Frame {
    hash: BlockHash,
    /// `None` until the first entry is needed.
    node: Option<Arc<Node>>,
    next: usize,
    /// The path of the block's directory: empty at the top, and otherwise ending with a slash.
    directory: String,
    /// The depth of the block's entries.
    depth: u32,
}

pub(super) struct Directories {
    reading: Arc<Reading>,
    scope: Scope,
    wanted: Wanted,
    /// The versions of the current dataset that are still to be read, with their roots. They are taken from the end.
    versions: Vec<(Arc<VersionName>, String)>,
    version: Option<Arc<VersionName>>,
    stack: Vec<Frame>,
}

impl Scan for Directories {
    const TABLE: Table = DIRECTORIES;
    type Row = DirectoryRow;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        let wanted = Wanted::new(&conditions);
        let scope = Scope::new(&reading, conditions, None)?;
        Ok(Self { reading, scope, wanted, versions: Vec::new(), version: None, stack: Vec::new() })
    }

    /// Returns the next directory. For each version of each dataset, the top directory comes first, and then the
    /// directories below it.
    fn next_row(&mut self) -> Result<Option<DirectoryRow>, Failure> {
        loop {
            if let Some(version) = self.version.take() {
                let row = self.walk(&version).map_err(|error| self.reading.unreadable(&version, &error))?;
                if row.is_some() {
                    self.version = Some(version);
                    return Ok(row);
                }
            } else if let Some((version, root)) = self.versions.pop() {
                let hash = root.parse::<BlockHash>().map_err(|error| self.reading.unreadable(&version, &error))?;
                let totals =
                    self.reading.node(hash).map_err(|error| self.reading.unreadable(&version, &error))?.totals();
                self.descend(BlockRef { hash, totals }, String::new(), 1);
                self.version = Some(Arc::clone(&version));
                return Ok(Some(DirectoryRow { version, path: String::new(), depth: 0, totals }));
            } else if let Some(head) = self.scope.next_dataset()? {
                self.versions = self.scope.manifests(&head)?;
            } else {
                return Ok(None);
            }
        }
    }
}

impl Directories {
    /// Pushes a block onto the stack, so that it is visited next. Skips it if it has no directories, or if `depth`
    /// exceeds what the query asks for.
    fn descend(&mut self, block: BlockRef, directory: String, depth: u32) {
        if block.totals.dirs > 0 && f64::from(depth) <= self.wanted.max_depth {
            self.stack.push(Frame { hash: block.hash, node: None, next: 0, directory, depth });
        }
    }

    /// Continues the depth-first walk of a version's manifest, and returns the next directory that may match the query.
    /// `None` at the end of the version.
    fn walk(&mut self, version: &Arc<VersionName>) -> Result<Option<DirectoryRow>, ReadError> {
        while let Some(frame) = self.stack.last_mut() {
            let node = frame.node.take().map_or_else(|| self.reading.node(frame.hash), Ok)?;
            frame.node = Some(Arc::clone(&node));
            let position = frame.next;
            let depth = frame.depth;
            frame.next += 1;
            match &*node {
                // A large directory is split over child blocks by name. Enter only those whose range of names may
                // match.
                Node::Index { children, .. } if position < children.len() => {
                    let directory = frame.directory.clone();
                    let next_child_name = children.get(position + 1).map(|next| next.first.as_str());
                    let first_name = &children[position].first;
                    if self
                        .wanted
                        .prefixes
                        .iter()
                        .all(|prefix| prefix.allows_names(&directory, first_name, next_child_name))
                    {
                        self.descend(children[position].block, directory, depth);
                    }
                }
                Node::Page(entries) if position < entries.len() => {
                    let PageEntry { name, item: Item::Directory { block, .. } } = &entries[position] else { continue };
                    let directory = [frame.directory.as_str(), name, "/"].concat();
                    if self.wanted.prefixes.iter().all(|prefix| prefix.allows(&directory)) {
                        let path = [frame.directory.as_str(), name].concat();
                        self.descend(*block, directory, depth + 1);
                        return Ok(Some(DirectoryRow {
                            version: Arc::clone(version),
                            path,
                            depth,
                            totals: block.totals,
                        }));
                    }
                }
                // All entries of this block have been visited.
                _ => drop(self.stack.pop()),
            }
        }
        Ok(None)
    }
}
