//! Asks for the modes of the source's and the target's top directory, which no listing has.

use std::sync::Arc;

use fluvial_base::manifest::RelativePath;
use tokio::sync::OnceCell;

use crate::backend::StorageBackend;
use crate::copy::job::{CopyJob, Mode};
use crate::flow::{Flow, Step};
use crate::records::listing::{OpenMount, top_mode};

/// The modes of the top directories, once they are known.
pub(crate) struct TopModes {
    pub(crate) source: OnceCell<Option<u32>>,
    pub(crate) target: OnceCell<Option<u32>>,
}

impl TopModes {
    /// Fetches the modes while the listings run, which saves a first pass two round trips. After an error, a mode stays
    /// unknown.
    pub(crate) async fn ask_early(
        job: &CopyJob,
        sources: &[OpenMount],
        target: &dyn StorageBackend,
        flow: &Arc<Flow>,
    ) -> Self {
        let is_first = !job.dry_run && !matches!(job.mode, Mode::Check | Mode::Mirror { previous: Some(_), .. });
        let is_far_mirror = is_first && job.mode.is_in_place() && !target.capabilities().is_local;
        let source = async { if is_first { top_mode(sources).await.ok() } else { None } };
        let target =
            async { if is_far_mirror { target.directory_mode(&RelativePath::root()).await.ok() } else { None } };
        let (source, target) = tokio::join!(flow.observe(Step::Source, source), flow.observe(Step::Target, target));
        Self { source: OnceCell::new_with(source), target: OnceCell::new_with(target) }
    }
}
