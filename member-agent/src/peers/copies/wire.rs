//! Encodes the messages of a shared copy as JSON inside gRPC messages, and decodes them.

use fluvial_model::protocol::desired::Endpoint;
use fluvial_proto::v1;
use fluvial_transfer::copy::Settings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Status;

/// The first message to a node. The secret values travel in a separate field of the gRPC message, so that no JSON error
/// can quote them.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) sources: Vec<Endpoint>,
    pub(super) target: Endpoint,
    pub(super) settings: Settings,
}

pub(super) fn encode(message: &impl Serialize) -> Result<v1::CopyMessage, Status> {
    let json = serde_json::to_vec(message).map_err(|error| Status::internal(error.to_string()))?;
    Ok(v1::CopyMessage { json: json.into(), ..v1::CopyMessage::default() })
}

pub(super) fn decode<T: DeserializeOwned>(message: &v1::CopyMessage) -> Result<T, Status> {
    serde_json::from_slice(&message.json)
        .map_err(|error| Status::invalid_argument(format!("a message about a copy cannot be read: {error}")))
}
