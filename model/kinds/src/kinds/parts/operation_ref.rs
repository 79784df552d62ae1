//! ① How dependencies and triggers refer to an operation: its kind, name and phase.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The operation kinds that Fluid defines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum OperationKind {
    DataLoad,
    DataBackup,
    DataMigrate,
    DataProcess,
}

impl OperationKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DataLoad => "DataLoad",
            Self::DataBackup => "DataBackup",
            Self::DataMigrate => "DataMigrate",
            Self::DataProcess => "DataProcess",
        }
    }
}

/// An operation by kind and name.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationRef {
    pub api_version: Option<String>,
    pub kind: OperationKind,
    pub name: String,
    pub namespace: Option<String>,
}

/// The phase of an operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OperationPhase {
    #[default]
    #[serde(alias = "")]
    Pending,
    Executing,
    /// Paused on request.
    Paused,
    Complete,
    Failed,
    Cancelled,
}

impl OperationPhase {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Executing => "Executing",
            Self::Paused => "Paused",
            Self::Complete => "Complete",
            Self::Failed => "Failed",
            Self::Cancelled => "Cancelled",
        }
    }

    /// Whether the operation will not change any more.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Complete | Self::Failed | Self::Cancelled)
    }
}
