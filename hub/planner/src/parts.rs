//! Splits a change that is too large for one transaction.
//!
//! A dataset in ten thousand clusters has as many assignments. A partial commit is harmless: a change to any assignment
//! reconciles the whole dataset, and the next plan writes what is missing.
//!
//! Invariants: every part carries the decision's preconditions. The first part writes the owner and the others are
//! conditional on that write, so any newer decision aborts the remaining parts.

use std::collections::{HashMap, HashSet};

use fluvial_base::store::{Compare, Op, Revision, Txn};
use fluvial_hub_core::objects::ObjectError;
use futures::stream::StreamExt as _;

use super::apply::{Change, committed};
use super::context::PlannerContext;

/// Maximum writes per part: below the store's 512, leaving headroom for preconditions.
const PART_OPS: usize = 250;
/// Maximum bytes per part: a transaction may have 2 MiB, and four parts are in flight.
const PART_BYTES: usize = 512 * 1024;
/// Parts committed concurrently, sharing the store's group commits.
const CONCURRENCY: usize = 4;

/// Splits `txn` into transactions of limited size.
///
/// Returns the transaction that writes the key `owner` (without writes if there is none), the other parts, and the
/// preconditions that the caller must add to each of those parts.
fn split(txn: Txn, owner: &str) -> (Txn, Vec<Txn>, Vec<Compare>) {
    // A precondition on a written key goes with that write. The others are shared by all parts.
    let written_keys: HashSet<String> = txn.ops.iter().map(|op| op.key().to_owned()).collect();
    let (write_compares, mut shared_compares): (Vec<_>, Vec<_>) =
        txn.compares.into_iter().partition(|compare| written_keys.contains(compare.key()));
    let mut write_compares: HashMap<String, Compare> =
        write_compares.into_iter().map(|compare| (compare.key().to_owned(), compare)).collect();
    let mut owner_txn = Txn { compares: shared_compares.clone(), ops: Vec::new(), audit: txn.audit };
    shared_compares.retain(|compare| compare.key() != owner);

    // Fill each part up to its limits on writes and bytes.
    let mut parts: Vec<Txn> = Vec::new();
    let mut part = Txn::default();
    let mut part_bytes = 0;
    for op in txn.ops {
        let compare = write_compares.remove(op.key());
        if op.key() == owner {
            owner_txn.compares.extend(compare);
            owner_txn.ops.push(op);
            continue;
        }
        let op_bytes = op.key().len() + if let Op::Put { value, .. } = &op { value.len() } else { 0 };
        if part.ops.len() >= PART_OPS || (part_bytes + op_bytes > PART_BYTES && !part.ops.is_empty()) {
            parts.push(std::mem::take(&mut part));
            part_bytes = 0;
        }
        part_bytes += op_bytes;
        part.compares.extend(compare);
        part.ops.push(op);
    }
    if !part.ops.is_empty() {
        parts.push(part);
    }
    (owner_txn, parts, shared_compares)
}

impl Change {
    /// Commits the plan for `owner`, read at `revision`, in as many transactions as needed. Returns true if all
    /// committed; otherwise the rest is planned again.
    pub(super) async fn commit_for(
        self,
        context: &PlannerContext,
        owner: String,
        revision: Option<Revision>,
    ) -> Result<bool, ObjectError> {
        self.commit_in_parts(context, Some((owner, revision))).await
    }

    /// Commits in as many transactions as needed, none of them conditional on an owning object. Returns true if all of
    /// them committed.
    pub(super) async fn commit_without_owner(self, context: &PlannerContext) -> Result<bool, ObjectError> {
        self.commit_in_parts(context, None).await
    }

    /// Commits the change, split into several transactions if it is too large for one. The write of `owner` goes first,
    /// and the other parts are conditional on it. Returns true if all parts committed.
    async fn commit_in_parts(
        self,
        context: &PlannerContext,
        owner: Option<(String, Option<Revision>)>,
    ) -> Result<bool, ObjectError> {
        let value_bytes: usize =
            self.txn.ops.iter().map(|op| if let Op::Put { value, .. } = op { value.len() } else { 0 }).sum();
        if self.txn.ops.len() <= PART_OPS && value_bytes <= PART_BYTES {
            return self.commit(context).await;
        }

        // Write the owner first, and make the other parts conditional on its resulting revision.
        let owner_key = owner.as_ref().map_or("", |(owner_key, _)| owner_key.as_str());
        let (owner_txn, parts, mut shared_compares) = split(self.txn, owner_key);
        if let Some((key, mut revision)) = owner {
            if !owner_txn.ops.is_empty() {
                let Some(written_revision) = committed(context, owner_txn).await? else { return Ok(false) };
                revision = Some(written_revision);
            }
            shared_compares.push(match revision {
                Some(revision) => Compare::UnchangedSince { key, revision },
                None => Compare::Absent { key },
            });
        }

        // Commit the other parts concurrently.
        let commits = parts.into_iter().map(|mut part| {
            part.compares.extend(shared_compares.iter().cloned());
            committed(context, part)
        });
        let mut commits = futures::stream::iter(commits).buffer_unordered(CONCURRENCY);
        let mut is_complete = true;
        let mut permanent_error = None;
        while let Some(outcome) = commits.next().await {
            match outcome {
                Ok(revision) => is_complete &= revision.is_some(),
                // Report a permanent error only at the end, so that one oversized assignment does not keep the other
                // clusters from getting theirs.
                Err(error) if error.is_permanent() => permanent_error = Some(error),
                Err(error) => return Err(error),
            }
        }
        permanent_error.map_or(Ok(is_complete), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: String, bytes: usize) -> (Compare, Op) {
        (Compare::Absent { key: key.clone() }, Op::Put { key, value: vec![0; bytes] })
    }

    #[test]
    fn split_keeps_writes_with_their_preconditions_and_owner_first() {
        let mut txn = Txn::default();
        txn.compares.push(Compare::UnchangedSince { key: "basis".into(), revision: Revision(3) });
        for n in 0..1000 {
            let (compare, op) = put(format!("k{n}"), 10);
            txn.compares.push(compare);
            txn.ops.push(op);
        }
        txn.compares.push(Compare::UnchangedSince { key: "owner".into(), revision: Revision(4) });
        txn.ops.push(Op::Put { key: "owner".into(), value: Vec::new() });
        // Reports are deleted unconditionally.
        txn.ops.push(Op::Delete { key: "report".into() });
        let (first, parts, base) = split(txn, "owner");
        assert_eq!(first.ops.iter().map(Op::key).collect::<Vec<_>>(), ["owner"]);
        assert_eq!(first.compares.len(), 2);
        assert_eq!(base.iter().map(Compare::key).collect::<Vec<_>>(), ["basis"]);
        assert_eq!(parts.iter().map(|part| part.ops.len()).collect::<Vec<_>>(), [250, 250, 250, 250, 1]);
        let keys = |part: &Txn| part.ops.iter().map(|op| op.key().to_owned()).collect::<Vec<_>>();
        let compared = |part: &Txn| part.compares.iter().map(|c| c.key().to_owned()).collect::<Vec<_>>();
        assert!(parts[..4].iter().all(|part| keys(part) == compared(part)));
        assert_eq!(keys(&parts[4]), ["report"]);
    }

    #[test]
    fn split_respects_the_byte_limit() {
        let mut txn = Txn::default();
        for n in 0..4 {
            let (compare, op) = put(format!("k{n}"), PART_BYTES / 2);
            txn.compares.push(compare);
            txn.ops.push(op);
        }
        let (first, parts, _) = split(txn, "owner");
        assert!(first.ops.is_empty());
        assert_eq!(parts.len(), 4, "two halves and their keys are more than one part");
    }
}
