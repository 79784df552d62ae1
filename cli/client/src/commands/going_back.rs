//! Before `fluvial cutover NAME@REF --source-lost`, lists the files that the dataset loses by going back to that
//! version.

use anyhow::Result;
use fluvial_kinds::kinds::dataset::history::VersionInfo;
use http::Method;
use kube::Client;
use serde_json::Value;

use super::dataset::path;
use crate::client::{self, Call, JSON};
use crate::{lines, objects, output};

/// The maximum number of files that are listed by name.
const NAMED: usize = 20;

/// Prints the files that were added or changed since the version `reference`. Returns that version's number, because a
/// reference by time could mean another version later.
pub(super) async fn show_loss(client: &Client, namespace: &str, name: &str, reference: &str) -> Result<Option<u64>> {
    let dataset = path(namespace, name)?;
    let url = client::with_query(&format!("{dataset}/versions"), [("version", reference)]);
    let versions: Vec<VersionInfo> = objects::decode_answer(&client::get(client, &url, JSON).await?["items"])?;
    let Some(VersionInfo { version, current, .. }) = versions.first() else { return Ok(None) };
    let number = version.number.to_string();
    if *current {
        return Ok(Some(version.number));
    }
    let (mut named, mut lost) = (Vec::new(), 0);
    let count = |change: &Value| {
        let is_file = change["change"] != "removed" && change["after"]["type"] != "directory";
        if is_file && let Some(path) = change["path"].as_str() {
            let what = if change["change"] == "added" { "added since" } else { "changed since" };
            if named.len() < NAMED {
                named.push(format!("  {} ({what})", output::plain(path)));
            }
            lost += 1;
        }
        Ok(String::new())
    };
    let url = client::with_query(&format!("{dataset}/diff"), [("from", number.as_str())]);
    let compared = async {
        let call = Call { method: Method::GET, path: &url, content: None, accept: "*/*" };
        lines::print(client::open(client, call).await?.into_body(), &url, "diff", count).await
    };
    // Only warn: the cutover must still work for a user who may not list files, or if a manifest is gone.
    if let Err(error) = compared.await {
        eprintln!("warning: the files that are lost by going back cannot be listed: {error:#}");
        return Ok(Some(version.number));
    }
    let files = output::count(lost, "file", "files");
    eprintln!("going back to version {number} of {:.0} loses {files} that the source has had since", version.time);
    named.iter().for_each(|line| eprintln!("{line}"));
    if lost > NAMED as u64 {
        eprintln!("  … `fluvial dataset diff {name}@{number} -n {namespace}` lists all");
    }
    Ok(Some(version.number))
}
