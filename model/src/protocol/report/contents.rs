//! ⑦ The report on describing a version or computing its digests.

use fluvial_base::contents::Gaps;
use fluvial_base::reporting::problem::Problem;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContentsReport {
    /// The root that the assignment named. `request` repeats the assignment's request ID.
    pub root: String,
    pub request: String,
    /// The root of the description, or of the manifest with digests.
    pub result_root: Option<String>,
    /// What the description leaves out.
    pub gaps: Gaps,
    /// The number of files that got no digest. `example` names one of them, with the reason.
    pub missing: u64,
    pub example: Option<String>,
    pub problem: Option<Problem>,
}
