//! Tells an agent for which datasets it need not keep what it has read of their tables.

use fluvial_hub_core::objects::Objects;
use fluvial_kinds::answers::locations::reads_contents;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_proto::v1::DatasetName;
use fluvial_raft::store::Consistency;
use tonic::Status;

use super::grpc_status::object_status;

const MAX_DATASETS: usize = 1000;

/// Returns those of `datasets` that no longer exist by that name and uid, or whose description is turned off.
pub(super) async fn find(objects: &Objects, datasets: Vec<DatasetName>) -> Result<Vec<DatasetName>, Status> {
    if datasets.len() > MAX_DATASETS {
        let message = format!("a request may name {MAX_DATASETS} datasets, not {}", datasets.len());
        return Err(Status::invalid_argument(message));
    }
    let mut undescribed = Vec::new();
    for asked in datasets {
        // A stale read is enough: after a wrong answer, the agent only reads some headers again.
        let found = objects.get::<Dataset>(&asked.namespace, &asked.name, Consistency::Stale).await;
        let metadata = found.map_err(|error| object_status(&error))?.map(|dataset| dataset.object.metadata);
        if !metadata.is_some_and(|metadata| metadata.uid == asked.uid && reads_contents(&metadata)) {
            undescribed.push(asked);
        }
    }
    Ok(undescribed)
}
