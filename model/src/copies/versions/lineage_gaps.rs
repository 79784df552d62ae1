//! ⑧ Says in words what a lineage lacks, so that the command line, the SDK and the web page all say the same.

use std::collections::BTreeSet;

use fluvial_base::helpers::text::count;
use fluvial_kinds::kinds::data::dataset::history::{Lineage, Producer, Run, VersionId};

const MAX_WARNINGS: usize = 20;

/// A reported job whose output has no version yet.
#[derive(Debug)]
pub(super) struct Waiting {
    pub job: Producer,
    /// The uid and the name of its output dataset.
    pub output: (String, String),
}

/// The warnings for a lineage of the dataset `uid`. `runs` and `waiting` are all jobs that the caller sees.
pub(super) fn warnings(lineage: &Lineage, uid: &str, runs: &[Run], waiting: &[Waiting]) -> Vec<String> {
    let mut gaps = BTreeSet::new();
    if lineage.truncated {
        gaps.insert("older jobs have also written files of it; their record is gone".to_owned());
    }
    let shown_runs = || lineage.upstream.iter().chain(&lineage.downstream);
    gaps.extend(shown_runs().flat_map(|run| gaps_of(&run.job)));

    // A job that is not shown may belong downstream, by an input that its record lacks.
    let is_cut = |run: &&Run| run.job.omitted_inputs > 0 || run.job.omitted_runs > 0;
    let cut_elsewhere = runs.iter().filter(is_cut).filter(|run| !shown_runs().any(|shown| shown == *run)).count();
    if cut_elsewhere > 0 {
        let jobs = count(cut_elsewhere as u64, "other job", "other jobs");
        gaps.insert(format!("more may have been made from it: inputs are missing in the records of {jobs}"));
    }

    let made = lineage.downstream.iter().flat_map(|run| run.outputs.iter().chain(&run.inherited_by));
    let made: BTreeSet<(&str, u64)> = made.map(|id| (id.uid.as_str(), id.version)).collect();
    let is_downstream = |input: &VersionId| {
        (input.uid == uid && lineage.version.is_none_or(|number| number == input.version))
            || made.contains(&(input.uid.as_str(), input.version))
    };
    for Waiting { job, output: (output_uid, output) } in waiting {
        if (output_uid == uid && lineage.version.is_none()) || job.inputs.iter().any(is_downstream) {
            gaps.insert(format!("job {} is not listed until its output {output} has been scanned", job.name));
        }
    }
    let more = gaps.len().saturating_sub(MAX_WARNINGS);
    gaps.into_iter().take(MAX_WARNINGS).chain((more > 0).then(|| format!("and {more} more"))).collect()
}

/// What the record of one job lacks.
fn gaps_of(job: &Producer) -> Vec<String> {
    let name = &job.name;
    let awaited = job.inputs.iter().filter(|input| input.awaited_write.is_some());
    let mut gaps: Vec<String> = awaited
        .map(|input| format!("job {name} has read a version of {} that no scan has found yet", input.dataset))
        .collect();
    if job.omitted_inputs > 0 {
        gaps.push(format!("the record of job {name} lacks about {}", count(job.omitted_inputs, "input", "inputs")));
    }
    if job.omitted_runs > 0 {
        let runs = count(job.omitted_runs, "run", "runs");
        gaps.push(format!("the version that job {name} has written lacks the records of {runs} of other jobs"));
    }
    gaps
}
