//! Names what was made from a dataset, for a dry run of its deletion.

use std::collections::BTreeSet;

use anyhow::Result;
use fluvial_base::helpers::text;
use fluvial_kinds::kinds::data::dataset::history::Lineage;
use kube::Client;

use crate::client::{self, JSON};
use crate::objects;

/// The most datasets that the warning names.
const MAX_NAMED: usize = 20;

/// Warns of the datasets that jobs have made from the dataset at `path`, directly or not. A failure is a warning too,
/// because the right to delete a dataset does not include its lineage.
pub(super) async fn warn(client: &Client, path: &str, name: &str) {
    let warnings = match lineage(client, path).await {
        Ok(lineage) => warnings(name, &lineage),
        Err(error) => vec![format!("what was made from dataset {name} is not known: {error:#}")],
    };
    warnings.iter().for_each(|warning| eprintln!("warning: {}", text::plain(warning)));
}

async fn lineage(client: &Client, path: &str) -> Result<Lineage> {
    objects::decode_answer(&client::get(client, &format!("{path}/lineage"), JSON).await?)
}

fn warnings(name: &str, lineage: &Lineage) -> Vec<String> {
    let outputs = lineage.downstream.iter().flat_map(|run| &run.outputs).filter(|id| !id.deleted);
    let mut made: BTreeSet<String> =
        outputs.map(|id| format!("{}/{}", id.namespace, id.dataset).trim_start_matches('/').to_owned()).collect();
    made.remove(name);
    let mut names: Vec<String> = made.iter().take(MAX_NAMED).cloned().collect();
    if made.len() > MAX_NAMED {
        names.push(format!("and {} more", made.len() - MAX_NAMED));
    }
    let summary = (!names.is_empty())
        .then(|| format!("made from dataset {name}: {}; `fluvial dataset lineage {name}` shows how", names.join(", ")));
    summary.into_iter().chain(lineage.warnings.iter().map(|gap| format!("its lineage is incomplete: {gap}"))).collect()
}
