//! ② The scan of `files`: walks manifests from the top, and skips the blocks that cannot hold a match.
//!
//! The index marks the matching pages and the blocks above them. A block is skipped if it is indexed but not marked.
//! Only current versions are indexed, so a search of an earlier one reads the blocks that it does not share with them.

use std::collections::HashSet;
use std::sync::Arc;

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::block::{Item, Node, PageEntry};
use fluvial_base::manifest::hash::{BlockHash, Digest};
use fluvial_base::manifest::read::ReadError;
use fluvial_base::table::Table;
use fluvial_kinds::answers::search::{Query, Word};
use fluvial_kinds::catalog::files::{FILES, FileRow, VersionName};
use regex::Regex;

use super::gap::Gap;
use super::index::{Candidates, Key};
use super::patterns;
use super::plan::{Conditions, Test};
use super::reading::Reading;
use super::scope::Scope;
use super::virtual_table::Scan;
use crate::catalog::query::Failure;

/// The maximum number of blocks without a match that a scan remembers. Their hashes take about 8 MB.
const MAX_FRUITLESS: usize = 200_000;
/// The longest `LIKE` pattern that SQLite accepts on a query's connection.
const MAX_PATTERN_BYTES: usize = 256;

/// What the statement's conditions require of a file.
struct Wanted {
    path: Option<String>,
    /// The prefix of every matching path, ignoring case.
    prefix: String,
    key: Option<Key>,
    /// The compiled patterns, if `key` is [`Key::Patterns`].
    matcher: Option<Regex>,
    /// The words that the name must contain.
    words: Option<Query>,
}

impl Wanted {
    /// Derives a path prefix and a key for the index from the conditions. A digest is the preferred key, then an exact
    /// name, then patterns for the name.
    fn new(conditions: &Conditions) -> Self {
        let exact_value = |column| conditions.value(column, Test::Equal);
        let pattern = |column| {
            let like = conditions.value(column, Test::Like).map(str::to_owned);
            let pattern = like.or_else(|| conditions.value(column, Test::Glob).map(patterns::from_glob));
            pattern.filter(|pattern| pattern.len() <= MAX_PATTERN_BYTES && !pattern.contains('\0'))
        };
        // A malformed digest matches no file, so the zero digest can stand in for it.
        let digest_key =
            exact_value("digest").map(|text| Key::Digest(text.parse().unwrap_or(Digest::from_bytes([0; 32]))));
        let name = exact_value("name")
            .or_else(|| exact_value("path")?.rsplit('/').next())
            .map(|name| Key::Name(name.to_owned()));
        let name_patterns = pattern("name")
            .map(|pattern| vec![pattern])
            .or_else(|| pattern("path").map(|pattern| patterns::of_name(&pattern)));
        let key =
            digest_key.or(name).or(name_patterns.filter(|name_patterns| name_patterns[0] != "%").map(Key::Patterns));
        Self {
            path: exact_value("path").map(str::to_owned),
            prefix: patterns::prefix(&pattern("path").unwrap_or_default()).to_owned(),
            matcher: if let Some(Key::Patterns(name_patterns)) = &key {
                patterns::matcher(name_patterns)
            } else {
                None
            },
            key,
            words: None,
        }
    }

    /// Whether walking one dataset's manifest is faster than a lookup in the index of all datasets. That is the case
    /// for an exact path, and for a name pattern that begins with `%`.
    fn is_found_by_walking(&self) -> bool {
        self.path.is_some() || matches!(&self.key, Some(Key::Patterns(names)) if names[0].starts_with('%'))
    }

    /// Whether a manifest entry can match, judged by its name or digest alone. SQLite checks the other conditions.
    fn may_be(&self, PageEntry { name, item }: &PageEntry) -> bool {
        match &self.key {
            Some(Key::Name(wanted)) => name == wanted,
            Some(Key::Digest(wanted)) => matches!(item, Item::File(file) if file.digest == Some(*wanted)),
            _ if let Some(words) = &self.words => words.quality(name).is_some(),
            _ => self.matcher.as_ref().is_none_or(|matcher| matcher.is_match(name)),
        }
    }

    /// Whether a match can be below `directory`: it and the wanted path prefix agree, ignoring case, as far as the
    /// shorter one goes.
    fn may_be_in(&self, directory: &str) -> bool {
        self.prefix.bytes().zip(directory.bytes()).all(|(a, b)| a.eq_ignore_ascii_case(&b))
    }
}

/// A manifest block on the stack of a walk, with the position of its next entry.
struct Frame {
    hash: BlockHash,
    node: Arc<Node>,
    next: usize,
    /// The path of the block's directory: empty at the top, and otherwise ending with a slash.
    directory: String,
    is_indexed: bool,
    /// The value of [`Search::leads`], the count of possible matches, when the block was opened.
    leads_before: u64,
}

pub(super) struct Search {
    reading: Arc<Reading>,
    scope: Scope,
    wanted: Wanted,
    candidates: Option<Arc<Candidates>>,
    /// The versions of the current dataset that are still to be read, with their roots. They are taken from the end.
    versions: Vec<(Arc<VersionName>, String)>,
    version: Option<Arc<VersionName>>,
    stack: Vec<Frame>,
    /// Counts possible matches: matching files, and directories that were skipped only because of their path. If the
    /// count does not grow while a block is read, the block has no match at any path.
    leads: u64,
    /// The blocks that have no match below them. This speeds up older versions, which are not indexed but share most
    /// blocks with each other.
    fruitless: HashSet<BlockHash>,
}

impl Scan for Search {
    const TABLE: Table = FILES;
    type Row = FileRow;

    /// Starts a scan of files. Where it helps, the index narrows the blocks to read and, for current versions, the
    /// datasets.
    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        let wanted = Wanted::new(&conditions);
        // The datasets that lack digests include those that were never scanned.
        let gap = if matches!(wanted.key, Some(Key::Digest(_))) { Gap::Digests } else { Gap::Files };
        reading.note_gaps(gap, &conditions)?;
        let is_one_dataset = conditions.value("dataset", Test::Equal).is_some();
        let key = if is_one_dataset && wanted.is_found_by_walking() { None } else { wanted.key.as_ref() };
        let candidates = key.and_then(|key| reading.candidates(key));
        let is_current = conditions.on("version").next().is_none();
        let among = match &candidates {
            Some(candidates) if is_current && !is_one_dataset => reading.datasets_with(candidates),
            _ => None,
        };
        Ok(Self::new(Scope::new(&reading, conditions, among)?, reading, wanted, candidates))
    }

    /// Returns the next matching file. Continues in the version that is being read, then starts the dataset's next
    /// version, and then moves on to the next dataset.
    fn next_row(&mut self) -> Result<Option<FileRow>, Failure> {
        loop {
            let (version, next_match) = if let Some(version) = self.version.take() {
                (version, self.walk())
            } else if let Some((version, root)) = self.versions.pop() {
                let top_block = root.parse::<BlockHash>().map_err(|error| self.reading.unreadable(&version, &error))?;
                (version, self.first_below(top_block))
            } else if let Some(head) = self.scope.next_dataset()? {
                self.versions = self.scope.manifests(&head)?;
                continue;
            } else {
                return Ok(None);
            };
            if next_match.is_err() {
                // Abandon the unreadable version, so that a caller who continues after the error gets the next one.
                self.stack.clear();
            }
            if let Some((path, entry)) = next_match.map_err(|error| self.reading.unreadable(&version, &error))? {
                self.version = Some(Arc::clone(&version));
                return Ok(Some(FileRow { version, path, entry }));
            }
        }
    }
}

impl Search {
    fn new(scope: Scope, reading: Arc<Reading>, wanted: Wanted, candidates: Option<Arc<Candidates>>) -> Self {
        Self {
            scope,
            reading,
            wanted,
            candidates,
            versions: Vec::new(),
            version: None,
            stack: Vec::new(),
            leads: 0,
            fruitless: HashSet::new(),
        }
    }

    /// Starts a scan for the files whose names contain the words of `query`. The returned flag is true if `page_limit`
    /// has left some files out.
    ///
    /// With `is_path`, the scan returns every file of the candidate datasets, and the caller must match the paths.
    pub fn for_words(
        reading: &Arc<Reading>,
        conditions: Conditions,
        query: &Query,
        is_path: bool,
        page_limit: Option<usize>,
    ) -> Result<(Self, bool), Failure> {
        let parts = query.words().iter().flat_map(Word::parts).flat_map(|part| part.split('/')).map(str::to_owned);
        // The components of a path are stored in different manifest pages, so no page contains all of them. Look up
        // only the longest.
        let parts = if is_path { parts.max_by_key(String::len).into_iter().collect() } else { parts.collect() };
        let candidates = reading.candidates(&Key::Parts(parts, page_limit));
        let is_partial = candidates.as_ref().is_some_and(|candidates| candidates.is_partial);
        let reads_current_versions = conditions.on("version").next().is_none();
        let candidate_datasets = candidates
            .as_ref()
            .filter(|_| reads_current_versions)
            .and_then(|candidates| reading.datasets_with(candidates));
        let wanted = Wanted { words: (!is_path).then(|| query.clone()), ..Wanted::new(&conditions) };
        let scope = Scope::new(reading, conditions, candidate_datasets)?;
        Ok((Self::new(scope, Arc::clone(reading), wanted, candidates.filter(|_| !is_path)), is_partial))
    }

    /// Starts on the manifest whose top block is `top`, and returns its first match.
    fn first_below(&mut self, top: BlockHash) -> Result<Option<(String, Entry)>, ReadError> {
        let is_below_indexed = false;
        if self.can_skip(&top, is_below_indexed) {
            return Ok(None);
        }
        if let Some(path) = &self.wanted.path {
            return Ok(self.reading.find(top, path)?.map(|entry| (path.clone(), entry)));
        }
        self.open(top, String::new())?;
        self.walk()
    }

    /// Whether `block` is known to hold no match: either this scan has read it without a match, or it is indexed and is
    /// not among the index's candidates.
    ///
    /// `is_below_indexed` says that the block's parent is indexed. The block is then indexed too, which saves a lookup.
    fn can_skip(&self, block: &BlockHash, is_below_indexed: bool) -> bool {
        let is_no_candidate = self.candidates.as_ref().is_some_and(|candidates| !candidates.blocks.contains(block));
        self.fruitless.contains(block) || (is_no_candidate && (is_below_indexed || self.reading.is_indexed(block)))
    }

    /// Reads a block and pushes it on the stack, so that its entries are visited next.
    fn open(&mut self, hash: BlockHash, directory: String) -> Result<(), ReadError> {
        let is_indexed = self.candidates.as_ref().is_some_and(|candidates| candidates.blocks.contains(&hash));
        let node = self.reading.node(hash)?;
        self.stack.push(Frame { hash, node, next: 0, directory, is_indexed, leads_before: self.leads });
        Ok(())
    }

    /// Continues the depth-first walk of the current manifest, and returns the path and entry of the next match.
    fn walk(&mut self) -> Result<Option<(String, Entry)>, ReadError> {
        while let Some(frame) = self.stack.last_mut() {
            let position = frame.next;
            let is_indexed = frame.is_indexed;
            frame.next += 1;

            // Take the block's next entry. Return it if it is a matching file, or get the child block that it points
            // to.
            let (child_block, directory) = match &*frame.node {
                Node::Index { children, .. } if position < children.len() => {
                    (children[position].block.hash, frame.directory.clone())
                }
                Node::Page(entries) if position < entries.len() => match &entries[position] {
                    PageEntry { name, item: Item::Directory { block, .. } } => {
                        (block.hash, [frame.directory.as_str(), name, "/"].concat())
                    }
                    entry if self.wanted.may_be(entry) => {
                        self.leads += 1;
                        return Ok(Some(([frame.directory.as_str(), &entry.name].concat(), entry.item.entry())));
                    }
                    _ => continue,
                },
                _ => {
                    // The block is finished. If it had no possible match, remember to skip it in other versions.
                    if frame.leads_before == self.leads && self.fruitless.len() < MAX_FRUITLESS {
                        self.fruitless.insert(frame.hash);
                    }
                    self.stack.pop();
                    continue;
                }
            };

            // Descend into the child block unless it cannot hold a match. One that is skipped for its path counts as a
            // possible match, because the same block may appear at another path.
            if !self.wanted.may_be_in(&directory) {
                self.leads += 1;
            } else if !self.can_skip(&child_block, is_indexed) {
                self.open(child_block, directory)?;
            }
        }
        Ok(None)
    }
}
