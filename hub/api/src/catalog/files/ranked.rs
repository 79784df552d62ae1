//! ② The ranked search for datasets and files.
//!
//! The index only proposes candidates. Each hit is checked against the dataset as it is now, with the caller's rights.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};
use std::sync::Arc;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::memory::Reservation;
use fluvial_kinds::answers::search::{self, DatasetHit, FileHit, Only, Query, Request, Results};
use fluvial_kinds::catalog::files::FileRow;
use fluvial_kinds::meta::DESCRIPTION;
use rusqlite::Connection;

use super::gap::Gap;
use super::heads::{self, DatasetName};
use super::plan::{Condition, Conditions, Test};
use super::reading::{FileAccess, Reading};
use super::search::Search;
use super::virtual_table::Scan as _;
use super::words::{self, Document};
use crate::catalog::query::{Failure, QueryError};

const DEFAULT_LIMIT: u16 = 50;
/// How many candidates beyond the limit are read. The index ranks datasets only by the fields in which the words occur,
/// so the final ranking needs spare candidates to pick the closest matches from.
const SPARE_CANDIDATES: usize = 100;
/// The first search for files looks only at this many pages of manifests, which is enough for a common word.
const FIRST_PAGES: usize = 500;
/// The maximum number of warnings about missing manifests that one search returns.
const MOST_WARNINGS: usize = 5;
/// The memory of one hit, apart from its path or description.
const HIT_BYTES: usize = 1024;

/// Searches for datasets, files or both, and cuts each list of hits to the request's limit.
pub(in crate::catalog) fn run(access: &FileAccess, request: &Request) -> Result<Results, Failure> {
    let reading = &access.reading()?;
    let hit_memory = RefCell::new(reading.memory.empty("search results"));
    let searcher = Searcher { reading, request, hit_memory, limit: request.limit.unwrap_or(DEFAULT_LIMIT).into() };
    let mut results = Results::default();
    if request.only != Some(Only::Files) {
        results.datasets = searcher.datasets()?;
        results.more_datasets = results.datasets.len() > searcher.limit;
        results.datasets.truncate(searcher.limit);
        reading.note_gaps(Gap::Columns, &searcher.conditions())?;
        reading.note_gaps(Gap::Readme, &searcher.conditions())?;
    }
    if request.only != Some(Only::Datasets) {
        results.files = searcher.files(&mut results.warnings)?;
        results.more_files = results.files.len() > searcher.limit;
        results.files.truncate(searcher.limit);
        reading.note_gaps(Gap::Files, &searcher.conditions())?;
    }
    results.warnings.extend(access.warnings());
    Ok(results)
}

struct Searcher<'a> {
    reading: &'a Arc<Reading>,
    request: &'a Request,
    hit_memory: RefCell<Reservation>,
    limit: usize,
}

impl Searcher<'_> {
    /// Reserves the memory of a hit with this path or description, which the response holds once more.
    fn reserve_hit(&self, text: &str) -> Result<(), Failure> {
        Ok(self.hit_memory.borrow_mut().grow(HIT_BYTES + 2 * text.len())?)
    }

    /// Whether a dataset is in the requested namespace and visible to the caller.
    fn is_searched(&self, (namespace, name): &DatasetName) -> bool {
        let is_asked = self.request.namespace.is_empty() || self.request.namespace == *namespace;
        is_asked && self.reading.filter.shows_dataset(namespace, name)
    }

    /// The datasets that match the request's words, best first. Without a usable index, every dataset is checked.
    fn datasets(&self) -> Result<Vec<DatasetHit>, Failure> {
        let query = Query::new(&self.request.text);
        let mut hits = Vec::new();
        let mut checked_datasets = BTreeSet::new();
        // `check_dataset` adds a dataset to `hits` if it matches, and returns the number of hits so far.
        let mut check_dataset = |name: DatasetName| {
            self.reading.check_deadline()?;
            if self.is_searched(&name) && checked_datasets.insert(name.clone()) {
                hits.extend(self.hit(&query, &name)?);
            }
            Ok::<_, Failure>(hits.len())
        };

        // Use the index only if the datasets that changed since its last update are known too.
        let index_lookup = self.reading.changed_datasets().and_then(|changed_datasets| {
            Some((changed_datasets, self.reading.ask_index(|index| Candidates::find(index.connection(), &query))?))
        });
        if let Some((changed_datasets, mut candidates)) = index_lookup {
            let mut hit_count = 0;
            // The index covers neither the latest writes nor the descriptions that it could not read, so those datasets
            // are always checked.
            let unread = self.reading.ask_index(|index| words::unread(index.connection())).unwrap_or_default();
            changed_datasets
                .iter()
                .chain(&unread)
                .try_for_each(|name| check_dataset(name.clone()).map(|total| hit_count = total))?;

            // Then check the index's candidates, best first, until there are enough hits.
            let wanted_hits = hit_count + self.limit + SPARE_CANDIDATES;
            while hit_count < wanted_hits {
                let next = self.reading.ask_index(|index| candidates.next(index.connection(), self));
                let Some(name) = next.ok_or_else(|| self.reading.index_failure())? else { break };
                hit_count = check_dataset(name)?;
            }
        } else {
            // There is no usable index, so check all datasets page by page.
            let mut page = heads::after(&self.reading.catalog.locked(), &DatasetName::default())?;
            while let Some(last_name) = page.last().map(|head| head.name.clone()) {
                page.into_iter().try_for_each(|head| check_dataset(head.name).map(drop))?;
                page = heads::after(&self.reading.catalog.locked(), &last_name)?;
            }
        }
        hits.sort_by_cached_key(|(score, hit)| {
            (Reverse(*score), hit.name.len(), hit.name.clone(), hit.namespace.clone())
        });
        Ok(hits.into_iter().map(|(_, hit)| hit).collect())
    }

    /// Matches the query against those of a dataset's texts that the caller may read. Returns the score and the hit, or
    /// `None` if the dataset is gone or does not match.
    fn hit(&self, query: &Query, name: &DatasetName) -> Result<Option<(u32, DatasetHit)>, Failure> {
        let Some(mut dataset) = heads::dataset(&self.reading.catalog.locked(), name)? else { return Ok(None) };
        let contents_root =
            dataset.status.as_ref().and_then(|status| status.described_version()?.contents_root.as_ref());
        let contents_root = contents_root.filter(|_| self.reading.filter.shows_contents(&name.0, &name.1));
        let mut memory = self.reading.memory.empty("descriptions of tables");
        let contents =
            contents_root.map(|root| self.reading.contents(root, &mut memory)).transpose()?.and_then(Result::ok);
        if contents_root.is_some() && contents.is_none() {
            self.reading.gaps.locked().note(Gap::LostDescription, name, None);
        }
        let Some((score, matches)) = query.rank(&search::texts(&dataset, contents.as_ref())) else { return Ok(None) };
        let status = dataset.status.unwrap_or_default();
        let hit = DatasetHit {
            description: dataset.metadata.annotations.remove(DESCRIPTION),
            namespace: dataset.metadata.namespace,
            name: dataset.metadata.name,
            files: status.files,
            size: status.total_bytes,
            matches,
        };
        self.reserve_hit(hit.description.as_deref().unwrap_or_default())?;
        Ok(Some((score, hit)))
    }

    /// The conditions that restrict a scan of files to the request's namespace and versions.
    fn conditions(&self) -> Conditions {
        let condition =
            |column, test, value: &str| Condition { column, test, is_literal: true, value: value.to_owned() };
        let Request { namespace, all_versions, .. } = self.request;
        let namespace = (!namespace.is_empty()).then(|| condition("namespace", Test::Equal, namespace));
        let every_version = all_versions.then(|| condition("version", Test::Greater, "0"));
        Conditions(namespace.into_iter().chain(every_version).collect())
    }

    /// The files whose names or paths match the request, best first. If the text begins with a digest, the files with
    /// that digest come before all others.
    fn files(&self, warnings: &mut Vec<String>) -> Result<Vec<FileHit>, Failure> {
        let text = self.request.text.trim();
        let query = Query::for_files(text);
        let is_path = text.contains('/');
        let quality = |row: &FileRow| query.quality(if is_path { &row.path } else { file_name(row) });
        let mut rows = Vec::new();

        // Search a limited number of manifest pages first. Search all pages only if the limit cut the search short,
        // more hits are needed, and time remains.
        for page_limit in [Some(FIRST_PAGES), None] {
            let (search, is_partial) = Search::for_words(self.reading, self.conditions(), &query, is_path, page_limit)?;
            rows = self.collect(search, |row| quality(row).is_some(), warnings)?;
            if !is_partial || rows.len() > self.limit || self.reading.check_deadline().is_err() {
                break;
            }
        }
        rows.sort_by_cached_key(|row| (Reverse(quality(row)), file_name(row).len()));
        // Only the first word is parsed as a digest, so that a pasted line of `b3sum` (a digest and a file name) works.
        if let Ok(digest) = text.split_whitespace().next().unwrap_or(text).to_ascii_lowercase().parse::<Digest>() {
            let mut conditions = self.conditions();
            conditions.0.push(Condition {
                column: "digest",
                test: Test::Equal,
                is_literal: true,
                value: digest.to_string(),
            });
            // Files are often named after their digest, and must not be listed twice.
            rows.retain(|row| row.entry.digest() != Some(digest));
            rows.splice(..0, self.collect(Search::start(Arc::clone(self.reading), conditions)?, |_| true, warnings)?);
        }
        Ok(rows.into_iter().map(file_hit).collect())
    }

    /// Collects the rows of `search` that pass `matches`, up to the limit plus `SPARE_CANDIDATES`. If time runs out or
    /// a manifest is missing, adds a warning instead of failing.
    fn collect(
        &self,
        mut search: Search,
        matches: impl Fn(&FileRow) -> bool,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<FileRow>, Failure> {
        let mut rows = Vec::new();
        while rows.len() < self.limit + SPARE_CANDIDATES {
            match search.next_row() {
                Ok(Some(row)) if matches(&row) => {
                    self.reserve_hit(&row.path)?;
                    rows.push(row);
                }
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) if self.reading.check_deadline().is_err() => {
                    warnings
                        .push("time ran out before all files were searched: use longer words, or a namespace".into());
                    break;
                }
                // One dataset's lost manifest must not hide the hits among all others.
                Err(Failure::Query(QueryError::Manifest { version, dataset, .. })) => {
                    let warning = format!(
                        "not all files were searched, because the list of files of {version} is missing: start the agents \
                         that have it, or run `fluvial dataset rescan {dataset}`"
                    );
                    if warnings.len() < MOST_WARNINGS && !warnings.contains(&warning) {
                        warnings.push(warning);
                    }
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(rows)
    }
}

fn file_name(row: &FileRow) -> &str {
    row.path.rsplit('/').next().unwrap_or_default()
}

fn file_hit(FileRow { version, path, entry }: FileRow) -> FileHit {
    let modified =
        if let Entry::File(file) = &entry { jiff::Timestamp::from_nanosecond(file.mtime_ns.into()).ok() } else { None };
    FileHit {
        namespace: version.namespace.clone(),
        dataset: version.dataset.clone(),
        version: version.number,
        path,
        size: entry.totals().bytes,
        modified_at: modified,
        digest: entry.digest().map(String::from),
    }
}

/// The datasets that the index has found, highest weight first. Among datasets of equal weight, shorter names come
/// first, because they are likely to be closer matches.
struct Candidates {
    /// For each word of the query, maps each dataset to a bit mask of the fields that may contain the word.
    fields: Vec<HashMap<Document, u16>>,
    /// The candidates not yet returned, each with its weight and the length of its name.
    waiting: BinaryHeap<(u32, Reverse<i64>, Reverse<Document>)>,
}

impl Candidates {
    /// Looks up each word of the query, and queues the datasets that may contain all of them.
    fn find(db: &Connection, query: &Query) -> rusqlite::Result<Self> {
        let fields = query.words().iter().map(|word| words::find(db, word)).collect::<Result<_, _>>()?;
        let mut candidates = Self { fields, waiting: BinaryHeap::new() };
        let with_rarest_word =
            candidates.fields.iter().min_by_key(|found| found.len()).into_iter().flat_map(HashMap::keys);

        // The caller's rights are not known yet, so weigh all fields. `next` lowers the weight where necessary.
        let entry = |document: &Document| {
            Some((candidates.weight(*document, true)?, Reverse(document.name_length()), Reverse(*document)))
        };
        candidates.waiting = with_rarest_word.filter_map(entry).collect();
        Ok(candidates)
    }

    /// Computes a dataset's rank: for each word, takes the weight of the best field that has the word, and sums these.
    /// Returns `None` if no field that the caller may see has one of the words.
    fn weight(&self, document: Document, may_see_contents: bool) -> Option<u32> {
        self.fields.iter().map(|found| words::weight(*found.get(&document)?, may_see_contents)).sum()
    }

    /// Removes and returns the candidate with the highest weight among those that the caller may see.
    fn next(&mut self, db: &Connection, searcher: &Searcher<'_>) -> rusqlite::Result<Option<DatasetName>> {
        while let Some((weight, length, Reverse(document))) = self.waiting.pop() {
            let Some(name) = document.name(db)?.filter(|name| searcher.is_searched(name)) else { continue };
            // Fields that the caller may not read must not improve a dataset's rank. Compute the weight again with the
            // caller's rights, and requeue the dataset if its weight has dropped.
            match self.weight(document, searcher.reading.filter.shows_contents(&name.0, &name.1)) {
                Some(visible_weight) if visible_weight == weight => return Ok(Some(name)),
                Some(lower) => self.waiting.push((lower, length, Reverse(document))),
                None => {}
            }
        }
        Ok(None)
    }
}
