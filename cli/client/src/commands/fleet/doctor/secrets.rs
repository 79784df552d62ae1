//! Findings about the Secrets that the hubs cannot decrypt.

use anyhow::Result;
use fluvial_base::reporting::health::{Finding, Severity};
use fluvial_kinds::kinds::core::UNREADABLE;
use kube::Client;
use serde_json::Value;

use crate::client::{self, JSON};
use crate::output::cell;

/// A finding for each unreadable Secret, if the user may list the Secrets of all namespaces.
pub(super) async fn findings(client: &Client) -> Result<Vec<Finding>> {
    let path = client::with_query("/api/v1/secrets", [("labelSelector", UNREADABLE)]);
    let list = match client::get(client, &path, JSON).await {
        Err(failure) if failure.code() == Some(403) => return Ok(Vec::new()),
        answer => answer?,
    };
    let finding = |metadata: &Value| Finding {
        severity: Severity::Error,
        subject: format!("secret {}/{}", cell(&metadata["namespace"]), cell(&metadata["name"])),
        check: "secrets",
        problem: "it cannot be decrypted with the fleet's key, and snapshots leave it out".to_owned(),
        advice: "apply it again with its data, or delete it".to_owned(),
    };
    let labelled = list["items"].as_array().into_iter().flatten().map(|secret| &secret["metadata"]);
    // Anyone can put the label on a readable Secret, but only an unreadable one is listed without a uid.
    Ok(labelled.filter(|metadata| metadata["uid"].is_null()).map(finding).collect())
}
