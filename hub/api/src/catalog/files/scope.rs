//! ② The datasets and versions that a scan covers.
//!
//! A reference to a version, such as a tag, selects the datasets that have that version. If none of the scanned
//! datasets has it, the scan fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::text::printable;
use fluvial_kinds::catalog::files::VersionName;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::reference::UnknownVersion;

use super::heads::{self, DatasetName, Head};
use super::plan::{Condition, Conditions, Test};
use super::reading::Reading;
use crate::catalog::query::{Failure, QueryError};

pub(super) struct Scope {
    reading: Arc<Reading>,
    conditions: Conditions,
    page: std::vec::IntoIter<Head>,
    /// The dataset after which the next page begins. `None` if there are no more pages.
    after: Option<DatasetName>,
    /// For each version reference, the error from the first dataset that lacks it, or `None` once some dataset has it.
    references: BTreeMap<String, Option<String>>,
}

fn invalid(message: String) -> Failure {
    Failure::Query(QueryError::Sql { message })
}

impl Scope {
    /// Creates a scope over the datasets that the caller may see and the conditions allow. If `candidates` is given and
    /// no condition names a dataset, only those datasets are considered.
    pub fn new(
        reading: &Arc<Reading>,
        conditions: Conditions,
        candidates: Option<BTreeSet<DatasetName>>,
    ) -> Result<Self, Failure> {
        let catalog = reading.catalog.locked();
        let mut page = Vec::new();
        let mut next_page_after = None;
        match (conditions.value("namespace", Test::Equal), conditions.value("dataset", Test::Equal), candidates) {
            (Some(namespace), Some(name), _) => page.extend(heads::get(&catalog, &(namespace.into(), name.into()))?),
            (None, Some(name), _) => page = heads::named(&catalog, name)?,
            (_, None, Some(names)) => {
                for name in &names {
                    page.extend(heads::get(&catalog, name)?);
                }
            }

            // Read the catalog page by page, from the start of the namespace if one is named.
            (namespace, None, None) => {
                next_page_after = Some((namespace.unwrap_or_default().to_owned(), String::new()));
            }
        }
        Ok(Self {
            reading: Arc::clone(reading),
            conditions,
            page: page.into_iter(),
            after: next_page_after,
            references: BTreeMap::new(),
        })
    }

    /// The next dataset that the caller may see and the conditions allow. After the last one, fails if no dataset had a
    /// version that the conditions name.
    pub fn next_dataset(&mut self) -> Result<Option<Head>, Failure> {
        loop {
            self.reading.check_deadline()?;
            if let Some(head) = self.page.next() {
                let (namespace, name) = &head.name;
                if self.reading.filter.shows_files(namespace, name) && self.conditions.allow_dataset(namespace, name) {
                    return Ok(Some(head));
                }
            } else if let Some(after) = self.after.take() {
                // Load the next page. Another one follows unless this one is empty or ends beyond the requested
                // namespace.
                let page = heads::after(&self.reading.catalog.locked(), &after)?;
                let namespace = self.conditions.value("namespace", Test::Equal);
                let last_head =
                    page.last().filter(|last_head| namespace.is_none_or(|namespace| namespace == last_head.name.0));
                self.after = last_head.map(|last_head| last_head.name.clone());
                self.page = page.into_iter();
            } else {
                return self.check_references().map(|()| None);
            }
        }
    }

    /// Whether the statement has a condition on `column`.
    pub fn asks_for(&self, column: &str) -> bool {
        self.conditions.on(column).next().is_some()
    }

    /// Returns the versions of a dataset that meet the conditions on `version`, each with the root hash of its
    /// manifest. Without such a condition, returns only the current version.
    pub fn manifests(&mut self, head: &Head) -> Result<Vec<(Arc<VersionName>, String)>, Failure> {
        if !self.asks_for("version") {
            return Ok(head.root.iter().map(|root| (head.version(head.number), root.clone())).collect());
        }
        let status = self.reading.status(&head.name)?;
        let versions = self.versions("version", head, &status)?;
        Ok(versions.iter().rev().map(|version| (head.version(Some(version.number)), version.digests().root)).collect())
    }

    /// Returns the versions of a dataset that meet the conditions on `column`. Also records which version references
    /// the dataset has, for `check_references`.
    pub fn versions<'a>(
        &mut self,
        column: &str,
        head: &Head,
        status: &'a DatasetStatus,
    ) -> Result<Vec<&'a Version>, Failure> {
        let mut versions: Vec<&Version> = status.versions.iter().collect();
        for Condition { test, value, .. } in
            self.conditions.on(column).filter(|condition| condition.test != Test::Later)
        {
            // An inequality compares version numbers.
            if *test != Test::Equal {
                let bound: f64 = value.parse().map_err(|_| {
                    invalid(format!(
                        "{column} is compared with \"{}\": a tag or a root needs = or IN",
                        printable(value)
                    ))
                })?;
                versions.retain(|version| is_within(version.number, *test, bound));
                continue;
            }

            // An equality names one version by a reference, such as a number, a tag or a time.
            let message = |error| format!("dataset {}/{} {error}", head.name.0, head.name.1);
            let now = jiff::Timestamp::now();
            match status.resolve_listing(value, now) {
                Ok(named_version) => {
                    self.references.insert(value.clone(), None);
                    versions.retain(|version| version.number == named_version.number);
                }
                Err(error @ UnknownVersion::Ambiguous(_)) => return Err(invalid(message(error))),
                // The dataset may have had a version at that time, but its history no longer says which. Fail instead
                // of skipping the dataset, since the answer would look complete without it.
                Err(error @ (UnknownVersion::Forgotten { .. } | UnknownVersion::TooEarly { .. }))
                    if !status.is_newer_than(value, now) =>
                {
                    let advice = format!("to query the other datasets, add the condition dataset != '{}'", head.name.1);
                    return Err(invalid(format!("{}; {advice}", message(error))));
                }
                Err(error) => {
                    // Skip this dataset. The scan fails at its end only if no other dataset has the version.
                    self.references.entry(value.clone()).or_insert_with(|| Some(message(error)));
                    versions.clear();
                }
            }
        }
        Ok(versions)
    }

    /// Whether a condition on `column` names a time before the dataset's first version. If so, records that time as a
    /// known reference, so that the scan does not fail over it at its end.
    pub fn asks_for_earlier_time(&mut self, column: &str, status: &DatasetStatus) -> bool {
        let value = self.conditions.value(column, Test::Equal);
        let earlier = value.filter(|value| status.is_newer_than(value, jiff::Timestamp::now()));
        self.references.extend(earlier.map(|value| (value.to_owned(), None)));
        earlier.is_some()
    }

    /// Fails if a condition names a version, such as a tag, that none of the scanned datasets has.
    fn check_references(&mut self) -> Result<(), Failure> {
        let conditions = &self.conditions;
        let is_joined =
            conditions.on("namespace").chain(conditions.on("dataset")).any(|condition| !condition.is_literal);
        for (reference, error) in std::mem::take(&mut self.references) {
            let Some(error) = error else { continue };
            // A join runs a separate scan for each dataset. A tag that is written in the statement is therefore
            // accepted if any other dataset of the join has it.
            let is_literal = conditions.0.iter().any(|condition| condition.is_literal && condition.value == reference);
            if !(is_joined && is_literal && self.is_known_elsewhere(reference)?) {
                return Err(invalid(error));
            }
        }
        Ok(())
    }

    /// Whether any dataset that the join can reach has the version `reference`.
    fn is_known_elsewhere(&self, reference: String) -> Result<bool, Failure> {
        if self.reading.known_references.locked().contains(&reference) {
            return Ok(true);
        }
        let literal = self.conditions.0.iter().filter(|condition| condition.is_literal).cloned().collect();
        let mut all = Self::new(&self.reading, Conditions(literal), None)?;
        while let Some(head) = all.next_dataset()? {
            if self.reading.status(&head.name)?.resolve_listing(&reference, jiff::Timestamp::now()).is_ok() {
                self.reading.known_references.locked().insert(reference);
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a version number passes an inequality against `bound`. Other tests always pass.
fn is_within(number: u64, test: Test, bound: f64) -> bool {
    let order = (number as f64).total_cmp(&bound);
    match test {
        Test::Less => order.is_lt(),
        Test::AtMost => order.is_le(),
        Test::AtLeast => order.is_ge(),
        Test::Greater => order.is_gt(),
        Test::NotEqual => order.is_ne(),
        Test::Equal | Test::Like | Test::Glob | Test::Later => true,
    }
}
