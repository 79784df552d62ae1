//! Decides whether a target on a server overlaps a nearby place, and which question to ask the servers next. Pure.

use fluvial_base::storage::place::{Overlap, StoreKind};

use super::types::Intent;

/// What is known, before any request, about a target and one nearby place: another source, repository or copy that it
/// might overlap.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pair {
    pub(super) intent: Intent,
    /// The kind of store that the nearby place is in.
    pub(super) kind: StoreKind,
    /// Whether the two URIs alone prove or rule out an overlap.
    pub(super) by_name: Overlap,
    /// Whether one place would contain the other if both were on the same server.
    pub(super) is_nested: bool,
    /// Whether the agent has credentials for the nearby place.
    pub(super) has_keys: bool,
    /// Whether a recent check found the two places to be separate.
    pub(super) was_separate: bool,
    /// Whether the nearby place's server has recently failed to answer a probe.
    pub(super) was_silent: bool,
}

/// The result of writing a file through the target's address, and looking for it through the nearby place's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    Seen,
    NotSeen,
    /// The file could not be written, or the nearby place's server gave no clear answer.
    Inconclusive,
}

/// The answers to the questions that have been asked so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Answers {
    pub(super) probe: Option<Probe>,
    pub(super) has_same_address: Option<bool>,
    pub(super) is_nested_after_links: Option<bool>,
}

/// The verdict, or the question that must be answered first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Find out [`Answers::probe`].
    SendProbe,
    /// Find out [`Answers::has_same_address`].
    CompareAddresses,
    /// Find out [`Answers::is_nested_after_links`].
    ResolveLinks,
    Overlapping,
    Separate,
    /// The places are separate, and later passes may rely on this result.
    RememberSeparate,
}

/// Decides whether a target overlaps a nearby location, from the `answers` so far. Returns the verdict, or the next
/// question to ask the servers.
pub(super) fn next_step(pair: &Pair, answers: &Answers) -> Step {
    match pair.by_name {
        Overlap::Yes => return Step::Overlapping,
        Overlap::No => return Step::Separate,
        Overlap::Possible => {}
    }
    // A removal cannot be undone, so it relies on no earlier result.
    let trusts_earlier_results = pair.intent != Intent::Remove;
    if trusts_earlier_results && pair.was_separate {
        return Step::Separate;
    }
    // No probe is sent for a plan, which must write nothing, or to a server that has recently failed to answer one.
    // Without a probe, the result is too uncertain to be remembered.
    let skips_probe = pair.intent == Intent::Plan || (trusts_earlier_results && pair.was_silent);
    let separate_verdict = if skips_probe { Step::Separate } else { Step::RememberSeparate };

    // First probe: write a file through one address, and look for it through the other.
    let probe = match answers.probe {
        Some(probe) => probe,
        None if pair.has_keys && pair.is_nested && !skips_probe => return Step::SendProbe,
        None => Probe::Inconclusive,
    };
    match probe {
        Probe::Seen => return Step::Overlapping,
        // Buckets have no links, so there is no other way for them to overlap.
        Probe::NotSeen if pair.kind == StoreKind::Bucket => return separate_verdict,
        Probe::NotSeen | Probe::Inconclusive => {}
    }
    // Then compare the servers' addresses.
    match answers.has_same_address {
        None => return Step::CompareAddresses,
        Some(false) => return separate_verdict,
        Some(true) => {}
    }
    // Nested paths at one address overlap, unless a probe has shown otherwise.
    if pair.is_nested && probe == Probe::Inconclusive {
        return Step::Overlapping;
    }
    // On one SSH server, links may still join two paths that look separate.
    if pair.kind != StoreKind::Sftp {
        return separate_verdict;
    }
    match answers.is_nested_after_links {
        None => Step::ResolveLinks,
        Some(true) => Step::Overlapping,
        Some(false) => separate_verdict,
    }
}

#[cfg(test)]
mod tests {
    use super::Probe::{Inconclusive, NotSeen, Seen};
    use super::Step::{CompareAddresses, Overlapping, RememberSeparate, ResolveLinks, SendProbe, Separate};
    use super::*;

    #[test]
    fn each_combination_of_facts_and_answers_has_its_step() {
        let bucket = Pair {
            intent: Intent::Change,
            kind: StoreKind::Bucket,
            by_name: Overlap::Possible,
            is_nested: true,
            has_keys: true,
            was_separate: false,
            was_silent: false,
        };
        let sftp = Pair { kind: StoreKind::Sftp, ..bucket };
        let side_by_side = Pair { is_nested: false, ..sftp };
        let plan = Pair { intent: Intent::Plan, ..bucket };
        let removal = Pair { intent: Intent::Remove, ..bucket };
        let keyless = Pair { has_keys: false, ..bucket };
        let silent = Pair { was_silent: true, ..bucket };
        for (pair, probe, has_same_address, is_nested_after_links, expected) in [
            (Pair { by_name: Overlap::Yes, was_separate: true, ..bucket }, None, None, None, Overlapping),
            (Pair { by_name: Overlap::No, ..bucket }, None, None, None, Separate),
            (Pair { was_separate: true, ..bucket }, None, None, None, Separate),
            (Pair { was_separate: true, was_silent: true, ..removal }, None, None, None, SendProbe),
            (Pair { was_silent: true, ..removal }, Some(NotSeen), None, None, RememberSeparate),
            (bucket, None, None, None, SendProbe),
            (bucket, Some(Seen), None, None, Overlapping),
            (bucket, Some(NotSeen), None, None, RememberSeparate),
            (bucket, Some(Inconclusive), None, None, CompareAddresses),
            (bucket, Some(Inconclusive), Some(false), None, RememberSeparate),
            (bucket, Some(Inconclusive), Some(true), None, Overlapping),
            (keyless, None, None, None, CompareAddresses),
            (keyless, None, Some(false), None, RememberSeparate),
            (keyless, None, Some(true), None, Overlapping),
            (plan, None, None, None, CompareAddresses),
            (plan, None, Some(false), None, Separate),
            (plan, None, Some(true), None, Overlapping),
            (silent, None, None, None, CompareAddresses),
            (silent, None, Some(false), None, Separate),
            (silent, None, Some(true), None, Overlapping),
            (sftp, Some(NotSeen), None, None, CompareAddresses),
            (sftp, Some(NotSeen), Some(false), None, RememberSeparate),
            (sftp, Some(NotSeen), Some(true), None, ResolveLinks),
            (sftp, Some(Inconclusive), Some(true), None, Overlapping),
            (side_by_side, None, None, None, CompareAddresses),
            (side_by_side, None, Some(true), None, ResolveLinks),
            (side_by_side, None, Some(true), Some(true), Overlapping),
            (side_by_side, None, Some(true), Some(false), RememberSeparate),
        ] {
            let answers = Answers { probe, has_same_address, is_nested_after_links };
            assert_eq!(next_step(&pair, &answers), expected, "{pair:?}, {answers:?}");
        }
    }
}
