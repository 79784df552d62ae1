//! ④⑦ Assignments and reports as JSON, the form in which they are sent and stored.
//!
//! These functions are not generic, so their code is compiled once, and not in each crate that calls them.

use crate::endpoint::Endpoint;
use crate::protocol::desired::Work;
use crate::protocol::report::{AgentReport, Report, StoredReport};

macro_rules! json_methods {
    ($($name:ty),*) => {$(
        impl $name {
            /// Decodes the value from JSON.
            ///
            /// # Errors
            /// If `json` is not a value of this type.
            pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
                serde_json::from_slice(json)
            }

            /// Encodes the value as JSON.
            ///
            /// # Errors
            /// If a field cannot be written as JSON.
            pub fn to_json(&self) -> serde_json::Result<String> {
                serde_json::to_string(self)
            }
        }
    )*};
}

json_methods!(Work, Report, StoredReport, AgentReport, Endpoint);
