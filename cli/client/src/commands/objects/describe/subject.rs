//! Finds the object that `fluvial describe` means if it is given no kind.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, bail};
use fluvial_kinds::answers::locations::holders;
use fluvial_kinds::kinds::OPERATIONS;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::uri::redacted;
use kube::Client;

use crate::client::{self, JSON};
use crate::kinds::Kinds;
use crate::location::{self, is_location};
use crate::objects;

/// Returns the kind and the name of the object that `word` stands for: a name, `KIND/NAME`, or a folder or URI. A
/// folder or URI stands for a dataset whose source or copy contains it.
pub(super) async fn find(client: &Client, namespace: &str, word: &str) -> Result<(String, String)> {
    // `dataset/trips` could also be a relative path. A folder of that name takes precedence.
    if let Some((kind, name)) = word.split_once('/')
        && !name.contains('/')
        && !Path::new(word).exists()
        && Kinds::discover(client).await?.named(kind).is_ok()
    {
        return Ok((kind.to_owned(), name.to_owned()));
    }
    if is_location(word) {
        let datasets = objects::list::<Dataset>(client, namespace).await?;
        let remote_clusters = &[];
        let holders = holders(&datasets, &location::parse(word)?, remote_clusters);
        let Some(holder) = holders.first() else {
            bail!("{} lies in no source or copy that this fleet knows; `fluvial status` lists those", redacted(word));
        };
        let other_datasets: BTreeSet<&str> =
            holders.iter().map(|holder| holder.dataset).filter(|dataset| *dataset != holder.dataset).collect();
        if !other_datasets.is_empty() {
            let other_datasets = Vec::from_iter(other_datasets).join(", ");
            eprintln!("note: other datasets have {} too, each with its own copies: {other_datasets}", redacted(word));
        }
        return Ok((Dataset::INFO.plural.to_owned(), holder.dataset.to_owned()));
    }
    if let Some((name, _)) = word.split_once('@') {
        bail!(
            "only the current version is described: use `fluvial describe {name}`, or `fluvial dataset versions {word}`"
        );
    }
    // Try datasets first. A rule or a Storage often has the same name as its dataset, whose summary mentions them too.
    let likeliest_kinds: [&KindInfo; 5] =
        [&Dataset::INFO, &Storage::INFO, &Cluster::INFO, &CopyRule::INFO, &Placement::INFO];
    for info in likeliest_kinds.into_iter().chain(OPERATIONS).filter(|info| info.name_rule.problem(word).is_none()) {
        let path = client::with_query(&objects::path(info, namespace, Some(word)), [client::VISIBLE]);
        match client::get(client, &path, JSON).await {
            Ok(_) => return Ok((info.plural.to_owned(), word.to_owned())),
            Err(failure) if matches!(failure.code(), Some(403 | 404)) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    bail!(
        "no dataset, Storage, cluster, rule, placement or operation is named {word:?}; for other objects, give the kind first"
    )
}
