//! ② Writes to the file index: adds the blocks of a new current version, and removes the blocks that no dataset uses
//! any more.
//!
//! Blocks are added from the bottom and removed from the top, so that a commit at any point leaves a valid index.

use std::sync::atomic::AtomicBool;

use fluvial_base::contents::Contents;
use fluvial_base::manifest::block::{Item, Node, decode};
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::memory::Account;
use fluvial_kinds::answers::search::{self, fold};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_raft::vacuum;
use rusqlite::{Connection, OptionalExtension as _};

use super::heads::DatasetName;
use super::index::{BUSY, FORMAT, FileIndex, SCHEMA, block_hash, block_id};
use super::index_batches::{Batches, Edit, PURPOSE};
use super::index_error::IndexError;
use super::index_space::IndexSpace;
use super::words;

/// The assumed size of the names in a block that cannot be read.
const UNKNOWN_BLOCK_BYTES: usize = 4096;
const MAX_IDLE_LOG_BYTES: i64 = 16 * 1024 * 1024;
const IS_UNUSED: &str =
    "NOT EXISTS (SELECT 1 FROM edges WHERE child = id) AND NOT EXISTS (SELECT 1 FROM heads WHERE block = id)
     AND NOT EXISTS (SELECT 1 FROM heads WHERE twin = id)";

/// Opens or creates the index.
pub(super) fn open(index: &FileIndex) -> Result<Connection, IndexError> {
    let db = vacuum::open(&index.path, BUSY)?;
    db.pragma_update(None, "synchronous", "NORMAL")?;
    db.pragma_update(None, "journal_size_limit", MAX_IDLE_LOG_BYTES)?;
    db.set_prepared_statement_cache_capacity(48);
    match db.query_row("PRAGMA user_version", [], |row| row.get(0))? {
        0 => db.execute_batch(&format!("BEGIN; {SCHEMA} PRAGMA user_version = {FORMAT}; COMMIT"))?,
        FORMAT => {}
        other => return Err(IndexError::Format(other)),
    }
    Ok(db)
}

/// Writes to the index in a series of transactions. After an error, the connection must be closed.
pub(super) struct IndexWriter<'a> {
    db: &'a Connection,
    index: &'a FileIndex,
    memory: &'a Account,
    batches: Batches<'a>,
}

impl<'a> IndexWriter<'a> {
    pub fn begin(
        db: &'a Connection,
        index: &'a FileIndex,
        space: &'a mut IndexSpace,
        memory: &'a Account,
        stopped: &'a AtomicBool,
    ) -> Result<Self, IndexError> {
        Ok(Self { db, index, memory, batches: Batches::begin(db, space, memory, stopped)? })
    }

    pub fn commit(&mut self) -> Result<(), IndexError> {
        self.batches.commit()
    }

    /// Replaces the searchable texts of a dataset in the index. `dataset` is `None` if it was deleted, which removes
    /// its texts.
    pub fn set_texts(&mut self, name: &DatasetName, dataset: Option<&Dataset>) -> Result<(), IndexError> {
        let described = dataset
            .and_then(|dataset| dataset.status.as_ref()?.described_version()?.contents_root.as_ref()?.parse().ok());
        // The index must have every description, so a refusal does not stop it. It holds only one at a time.
        let mut memory = self.memory.empty(PURPOSE);
        let reserve = |bytes| memory.grow(bytes).or(Ok(()));
        let contents = described.and_then(|root| Contents::read(root, &self.index.block, reserve).ok());
        let mut texts = dataset.map(|dataset| search::texts(dataset, contents.as_ref())).unwrap_or_default();
        // A nearly full disk takes no new description. Searches then read it from its blocks.
        let lacks_room = !self.batches.space.has_room()
            && texts.iter().map(|(_, text)| text.len()).sum::<usize>() > words::stored_bytes(self.db, name)?;
        if lacks_room {
            texts = dataset.map(|dataset| search::texts(dataset, None)).unwrap_or_default();
        }
        words::set_unread(self.db, name, described.is_some() && (contents.is_none() || lacks_room))?;
        if dataset.is_none() {
            self.batches.space.add_dead(self.db, words::stored_bytes(self.db, name)?)?;
        }
        words::set(self.db, name, &texts)?;
        // A text is stored whole, and its entries take three times as much.
        self.batches.count_added(4 * texts.iter().map(|(_, text)| text.len()).sum::<usize>())
    }

    /// Indexes a dataset's current version, and removes the blocks that only its earlier versions used. `root` is
    /// `None` if the dataset has no version or was deleted.
    pub fn set_head(&mut self, (namespace, name): &DatasetName, root: Option<&str>) -> Result<(), IndexError> {
        self.batches.check_running()?;
        let db = self.db;
        let mut select = db.prepare_cached("SELECT block, twin FROM heads WHERE namespace = ?1 AND dataset = ?2")?;
        let row: Option<(Option<i64>, Option<i64>)> =
            select.query_row([namespace, name], |row| row.try_into()).optional()?;
        // In `old_head` and `new_head`, `None` means no row, and `Some(None)` a version that could not be indexed.
        let old_head = row.map(|(block, _)| block);
        let twin = row.and_then(|(_, twin)| twin);
        let new_head = root.map(|root| root.parse().map_or(Ok(None), |top| self.add(top))).transpose()?;
        if new_head == old_head {
            return Ok(());
        }
        db.prepare_cached("DELETE FROM heads WHERE namespace = ?1 AND dataset = ?2")?.execute([namespace, name])?;
        if let Some(block) = new_head {
            let old_head = old_head.flatten();
            // Choose the twin: the dataset's last version of the other sort (with or without digests). It stays
            // indexed, because the next version of that sort will share most of its blocks.
            let twin = match (self.is_digested(old_head)?, self.is_digested(block)?) {
                (Some(true), Some(false)) => old_head,
                // The old version becomes the twin only if the dataset already has one, because a dataset that is
                // copied just once needs no twin.
                (Some(false), Some(true)) => twin.and(old_head),
                _ => twin,
            };
            db.prepare_cached("INSERT INTO heads VALUES (?1, ?2, ?3, ?4)")?.execute((namespace, name, block, twin))?;
        }
        let is_deleted = root.is_none();
        if is_deleted && old_head == Some(None) {
            // A version that was indexed only in part has left blocks that no head reaches.
            self.remove_unused(is_deleted)?;
        }
        self.release(old_head.flatten().into_iter().chain(twin).collect(), is_deleted)
    }

    /// Whether all files below the block `id` have digests. Returns `None` if there is no such block.
    fn is_digested(&self, id: Option<i64>) -> rusqlite::Result<Option<bool>> {
        self.db
            .prepare_cached("SELECT is_digested FROM blocks WHERE id = ?1")?
            .query_row([id], |row| row.get(0))
            .optional()
    }

    /// Removes the unused blocks that an interrupted run has left behind.
    pub fn remove_unused(&mut self, is_deleted: bool) -> Result<(), IndexError> {
        let sql = format!("SELECT id FROM blocks WHERE {IS_UNUSED}");
        let unused = self.db.prepare(&sql)?.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        self.release(unused, is_deleted)
    }

    /// Reads and decodes a manifest block. Returns `None` if it is missing or invalid.
    fn node(&self, hash: &BlockHash) -> Option<Node> {
        decode(&(self.index.block)(hash)?).ok()
    }

    /// Indexes the blocks of a tree that are not indexed yet. Returns the id of the top block, or `None` if a block
    /// cannot be read or the disk is nearly full.
    fn add(&mut self, top: BlockHash) -> Result<Option<i64>, IndexError> {
        // Each block is taken from the stack twice: first without its node, to be read, and then with its node, to be
        // inserted once its children are indexed.
        let mut stack = vec![(top, None::<Node>)];
        while let Some((hash, node)) = stack.pop() {
            if let Some(node) = node {
                // Second visit: insert the block. It is digested if its own files and all of its children have digests.
                let lacks_digest = |item: &Item| matches!(item, Item::File(file) if file.digest.is_none());
                let mut is_digested =
                    !matches!(&node, Node::Page(entries) if entries.iter().any(|entry| lacks_digest(&entry.item)));
                let children: Vec<_> =
                    node.below().iter().map(|child| block_id(self.db, child)).collect::<Result<_, _>>()?;
                for child in &children {
                    is_digested = is_digested && self.is_digested(*child)? == Some(true);
                }
                let sql = "INSERT INTO blocks (hash, is_digested) VALUES (?1, ?2)";
                let id = self.db.prepare_cached(sql)?.insert((hash.as_bytes(), is_digested))?;
                for child in children {
                    self.db.prepare_cached("INSERT OR IGNORE INTO edges VALUES (?1, ?2)")?.execute((child, id))?;
                }
                self.edit_keys(id, node, Edit::Insert)?;
            } else if block_id(self.db, &hash)?.is_none() {
                // First visit: read the block, and schedule its children before its second visit.
                if !self.batches.space.has_room() {
                    return Ok(None);
                }
                let Some(node) = self.node(&hash) else { return Ok(None) };
                let child_hashes = node.below();
                stack.push((hash, Some(node)));
                stack.extend(child_hashes.into_iter().rev().map(|child| (child, None)));
            }
        }
        Ok(block_id(self.db, &top)?)
    }

    /// Removes these blocks and their descendants from the index, unless something else still uses them. `is_deleted`
    /// says that their dataset is gone, so that no new version takes their space.
    fn release(&mut self, mut block_ids: Vec<i64>, is_deleted: bool) -> Result<(), IndexError> {
        let db = self.db;
        let mut delete = db.prepare_cached(&format!("DELETE FROM blocks WHERE id = ?1 AND {IS_UNUSED}"))?;
        let mut unlink = db.prepare_cached("DELETE FROM edges WHERE parent = ?1 RETURNING child")?;
        while let Some(id) = block_ids.pop() {
            let Some(hash) = block_hash(db, id)? else { continue };
            if delete.execute([id])? > 0 {
                let node = self.node(&hash);
                if is_deleted {
                    self.batches.space.add_dead(db, node.as_ref().map_or(UNKNOWN_BLOCK_BYTES, name_bytes))?;
                }
                db.prepare_cached("DELETE FROM page_words WHERE rowid = ?1")?.execute([id])?;
                block_ids.extend(unlink.query_map([id], |row| row.get(0))?.collect::<Result<Vec<i64>, _>>()?);
                // If the block can no longer be read, its keys stay in the index. They match nothing, because its id is
                // never reused.
                if let Some(node) = node {
                    self.edit_keys(id, node, Edit::Delete)?;
                }
                self.batches.count_removed_block()?;
            }
        }
        Ok(())
    }

    /// Inserts or deletes the file names and digests of a manifest page. An insertion also adds the page's names to the
    /// full-text table.
    fn edit_keys(&mut self, id: i64, node: Node, edit: Edit) -> Result<(), IndexError> {
        self.batches.check_running()?;
        let Node::Page(entries) = node else { return Ok(()) };
        if edit == Edit::Insert {
            let names = Vec::from_iter(entries.iter().map(|entry| fold(&entry.name))).join("\n");
            self.db.prepare_cached("INSERT INTO page_words (rowid, text) VALUES (?1, ?2)")?.execute((id, names))?;
        }
        self.batches.edit_keys(id, entries, edit)
    }
}

/// The length of all names in a manifest page.
fn name_bytes(node: &Node) -> usize {
    if let Node::Page(entries) = node { entries.iter().map(|entry| entry.name.len()).sum() } else { 0 }
}
