//! Finds or registers the dataset whose source is a location.

use anyhow::{Context as _, Result, bail};
use fluvial_kinds::kinds::dataset::annotations;
use fluvial_kinds::kinds::{Dataset, Mount};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use serde::Deserialize;
use serde_json::json;

use super::{REGISTERED, Registrar, access, is_name_taken};
use crate::commands::dataset::{self, CreateParams};
use crate::commands::options::SplitOptions;
use crate::commands::query;
use crate::{client, location, objects};

#[derive(Deserialize)]
struct Source {
    dataset: String,
    uri: String,
}

impl Registrar<'_> {
    /// Finds or registers the dataset that has exactly the files at a location. If there are several, prefers one that
    /// already has a copy at one of `targets`.
    pub(super) async fn dataset_at(&mut self, text: &str, targets: &[Uri]) -> Result<Dataset> {
        let uri = location::parse(text)?;
        location::require_source(text, &uri)?;
        let options = self.options(&uri)?;
        let mut known = self.datasets_at(&uri, &options).await?;
        known.sort_by_key(|dataset| !targets.iter().any(|target| super::mirrors_at(dataset, target).next().is_some()));
        let Some(dataset) = known.into_iter().next() else { return self.register_dataset(&uri, options).await };
        let secret = dataset::options_secret(self.namespace, &dataset.metadata.name, options.secret);
        let mount = Mount { encrypt_options: secret.references(false), ..dataset.spec.mounts[0].clone() };
        if !dataset.spec.mounts[0].encrypt_options.is_empty() {
            self.renew_keys(&dataset, &secret, json!({ "mounts": [mount] })).await?;
        }
        Ok(dataset)
    }

    async fn datasets_at(&self, uri: &Uri, options: &SplitOptions) -> Result<Vec<Dataset>> {
        let quoted = |text: &str| text.replace('\'', "''");
        let near = if uri.is_folder() { ":///".to_owned() } else { format!("://{}", quoted(uri.authority())) };
        let sql = format!(
            "select dataset, uri from sources where namespace = '{}' and instr(uri, '{near}') > 0 order by dataset",
            quoted(self.namespace)
        );
        let answer = query::ask(self.client, &sql, query::Form::Json, "linearizable").await?;
        let sources: Vec<Source> = serde_json::from_slice(&answer).context("reading the hub's response")?;
        let mut found = Vec::new();
        for source in
            sources.iter().filter(|it| location::path_within(&it.uri, uri).is_some_and(|path| path.is_empty()))
        {
            let dataset = objects::get::<Dataset>(self.client, self.namespace, &source.dataset).await?;
            found.extend(dataset.filter(|dataset| self.has_all_files(dataset, uri, options)));
        }
        Ok(found)
    }

    /// Whether a dataset with a source at `uri` consists of exactly that source: on the same server or machine,
    /// unfiltered, and not rolled back.
    fn has_all_files(&self, dataset: &Dataset, uri: &Uri, options: &SplitOptions) -> bool {
        let ([mount], [_]) = (dataset.sources(), dataset.spec.mounts.as_slice()) else { return false };
        let (status, meta) = (dataset.status.clone().unwrap_or_default(), &dataset.metadata);
        let cluster = status.source_cluster.as_ref().or(meta.annotations.get(annotations::SOURCE_CLUSTERS));
        let is_same_store = if uri.is_folder() {
            cluster.is_some_and(|cluster| self.local_clusters().any(|local| local == cluster))
        } else {
            access::is_same_server(uri, &options.plain, &mount.options, &mount.encrypt_options)
        };
        let is_whole = mount.path == "/" && mount.filter() == Mount::default().filter();
        is_same_store && is_whole && status.rollback.is_none() && meta.deletion_timestamp.is_none()
    }

    async fn register_dataset(&mut self, uri: &Uri, options: SplitOptions) -> Result<Dataset> {
        // A folder can be read only by a cluster on this machine. Try each, since the folder may be granted on only
        // one.
        let mut clusters: Vec<Vec<String>> = self.local_clusters().map(|name| vec![name.clone()]).collect();
        if !uri.is_folder() {
            clusters = vec![Vec::new()];
        }
        let mut refusal = None;
        for clusters in clusters {
            for name in location::names(uri) {
                let request = CreateParams {
                    name,
                    mounts: vec![Mount { mount_point: uri.to_string(), path: "/".to_owned(), ..Mount::default() }],
                    labels: [(REGISTERED.to_owned(), "true".to_owned())].into(),
                    clusters: clusters.clone(),
                    options: options.clone(),
                    ..CreateParams::default()
                };
                match dataset::create(self.client, self.namespace, request).await {
                    Ok(dataset) => {
                        self.announce(&format!("dataset {} for {uri}", dataset.metadata.name));
                        self.registered.push((Dataset::INFO, dataset.metadata.clone()));
                        return Ok(dataset);
                    }
                    Err(error) if is_name_taken(&error) => {}
                    Err(error) if client::is_forbidden(&error) => {
                        refusal.get_or_insert(error);
                        break;
                    }
                    Err(error) => return Err(error.context(format!("registering {uri}"))),
                }
            }
        }
        match refusal {
            Some(refusal) if options.plain.contains_key(fluvial_kinds::lending::OPTION) => bail!(
                "to read {uri} with your own keys, which the namespace's editors can then see, add --secret-option \
                 access_key_id=env:AWS_ACCESS_KEY_ID --secret-option secret_access_key=env:AWS_SECRET_ACCESS_KEY; \
                 the agents' identity is refused: {refusal:#}"
            ),
            Some(refusal) => Err(refusal),
            None => {
                bail!("every name for {uri} is taken: choose one with `fluvial dataset create NAME --source {uri}`")
            }
        }
    }
}
