//! `fluvial storage set`: gives a Storage another cluster, or other options and keys.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::kinds::core::SYSTEM_NAMESPACE;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use secrecy::SecretString;
use serde_json::json;

use super::check;
use crate::client;
use crate::commands::common::fleet_keys::OLD_NAMESPACE;
use crate::commands::common::options::{Options, OptionsSecret, SplitOptions};
use crate::{objects, output};

#[derive(Debug, Args)]
pub struct Set {
    name: String,
    /// The cluster that a bucket belongs to from now on. Its copies and their versions stay.
    #[arg(long)]
    cluster: Option<String>,
    #[command(flatten)]
    options: Options,
}

/// Describes the Secret that holds the secret options `values` of the Storage `name`. Nothing is stored yet.
pub(crate) fn secret_of(namespace: &str, name: &str, values: BTreeMap<String, SecretString>) -> OptionsSecret {
    OptionsSecret::new(namespace, format!("{name}-storage-options"), format!("storage.{name}"), values)
}

/// Runs `fluvial storage set`: changes the Storage's cluster or options, stores its new secret options, and checks that
/// it can still be written.
pub(super) async fn run(client: &Client, Set { name, cluster, options }: Set) -> Result<()> {
    let SplitOptions { plain, secret } = options.sorted()?;
    if cluster.is_none() && plain.is_empty() && secret.is_empty() {
        bail!("nothing to set: give --cluster, --option or --secret-option");
    }
    let storage = objects::require::<Storage>(client, "", &name).await?;
    if let Some(cluster) = &cluster {
        objects::require::<Cluster>(client, "", cluster).await?;
        if storage.is_local() && *cluster != storage.spec.cluster {
            bail!(
                "a folder stays with its cluster: create a Storage in {cluster}, and run `fluvial storage drain {name}`"
            );
        }
    }

    // Choose the Secret's namespace. A Secret that is stored in `OLD_NAMESPACE` is updated in place,
    // because other objects may refer to it too.
    let mut references = storage.spec.encrypt_options;
    let old_secret = secret_of(OLD_NAMESPACE, &name, BTreeMap::new());
    let mut secret_keys = references.iter().map(|option| &option.value_from.secret_key_ref);
    let uses_old_secret =
        secret_keys.any(|key| key.name == old_secret.name() && matches!(key.namespace.as_str(), "" | OLD_NAMESPACE));
    let namespace = if uses_old_secret || secret.is_empty() { OLD_NAMESPACE } else { SYSTEM_NAMESPACE };
    if uses_old_secret && !secret.is_empty() {
        eprintln!("warning: the editors of namespace {namespace} can read these keys: run `fluvial storage move-keys`");
    }

    // Build the patch. Each given option replaces any earlier reference to a Secret under the same name.
    references.retain(|option| !secret.contains_key(&option.name) && !plain.contains_key(&option.name));
    let with_namespace = true;
    references.extend(secret_of(namespace, &name, secret.clone()).references(with_namespace));
    let mut patch = json!({ "spec": { "options": plain, "encryptOptions": references } });
    // An option that is now secret must leave the plain options; null removes it in a merge patch.
    secret.keys().for_each(|key| patch["spec"]["options"][key] = serde_json::Value::Null);
    if let Some(cluster) = cluster {
        patch["spec"]["cluster"] = cluster.into();
    }
    let path = objects::path(&Storage::INFO, "", Some(&name));
    if !secret.is_empty() {
        // Make a dry run of the patch first, so that a refusal leaves the Secret as it was. Then add the new values to
        // the stored ones.
        let dry_run_path = client::with_query(&path, [("dryRun", "All")]);
        let owner = client::patch(client, &dry_run_path, &patch).await?;
        secret_of(namespace, &name, secret).add_to_stored(client, &owner).await?;
    }
    client::patch(client, &path, &patch).await?;
    output::print(&format!("storage.fluvial.io/{name} configured"))?;

    // Check that the agent can still write to the Storage.
    let check::Answer { writable, message, .. } = check::ask(client, &name, &[]).await?;
    match writable {
        Some(true) => {}
        Some(false) => bail!("storage \"{name}\" is changed, and cannot be written now: {}", text::plain(&message)),
        None => {
            eprintln!("warning: not checked: {}; to try again: fluvial storage check {name}", text::plain(&message))
        }
    }
    Ok(())
}
