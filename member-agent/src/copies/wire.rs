//! Puts the messages of a copy into those of the protocol.

use fluvial_model::desired::Endpoint;
use fluvial_proto::v1;
use fluvial_transfer::copy::Settings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Status;

/// The first message to a node. The values of its secrets travel beside it, where no error can quote them.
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
