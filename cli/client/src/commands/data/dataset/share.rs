//! `fluvial dataset share|unshare`: read access to one dataset, as an ordinary Role and RoleBinding.
//!
//! Invariant: the dataset owns the Role and the RoleBinding, so they are deleted with it.

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::access::{RBAC_GROUP, SHARE_PREFIX, Subject};
use fluvial_kinds::decoding::names::{DATA_GROUP, FLUVIAL_GROUP};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::identity::rbac::{Role, RoleBinding};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use http::Method;
use kube::Client;
use serde_json::{Value, json};

use crate::args::Namespace;
use crate::client::{self, JSON};
use crate::commands::common::front_page;
use crate::kinds::in_path;
use crate::{objects, output};

#[derive(Debug, Args)]
pub struct Arguments {
    name: String,
    /// A user; repeat it for more.
    #[arg(long = "with", value_name = "USER")]
    users: Vec<String>,
    /// A group; repeat it for more.
    #[arg(long = "with-group", value_name = "GROUP")]
    groups: Vec<String>,
    #[command(flatten)]
    namespace: Namespace,
}

impl Arguments {
    /// The users and groups on the command line, as RBAC subjects.
    fn subjects(&self) -> Vec<Subject> {
        let named = self.users.iter().map(|name| ("User", name)).chain(self.groups.iter().map(|name| ("Group", name)));
        let subject = |(kind, name): (&str, &String)| Subject {
            kind: kind.to_owned(),
            api_group: RBAC_GROUP.to_owned(),
            name: name.clone(),
            ..Subject::default()
        };
        named.map(subject).collect()
    }

    async fn dataset(&self, client: &Client) -> Result<Dataset> {
        objects::require(client, in_path("namespace", self.namespace.of(client))?, &self.name).await
    }
}

/// Who a dataset is shared with.
pub(super) struct Shares<'a> {
    dataset: &'a Dataset,
    pub subjects: Vec<Subject>,
    /// The RoleBinding as it was read, or null if there is none. Its resource version makes a concurrent change a
    /// conflict.
    binding: Value,
}

fn role_name(dataset: &Dataset) -> String {
    format!("{SHARE_PREFIX}{}", dataset.metadata.name)
}

/// Fetches the Role or RoleBinding, as `info` says, with which the dataset is shared. Returns JSON null if there is
/// none.
async fn get_rbac_object(client: &Client, info: &KindInfo, dataset: &Dataset) -> Result<Value> {
    match client::get(client, &objects::path(info, &dataset.metadata.namespace, Some(&role_name(dataset))), JSON).await
    {
        Err(failure) if failure.is_not_found() => Ok(Value::Null),
        Err(failure) if failure.code() == Some(403) => {
            Err(failure).context(format!("sharing needs the role admin in namespace {}", dataset.metadata.namespace))
        }
        object => Ok(object?),
    }
}

impl<'a> Shares<'a> {
    /// Reads the users and groups that the dataset is shared with from its `RoleBinding`.
    pub(super) async fn read(client: &Client, dataset: &'a Dataset) -> Result<Self> {
        let binding = get_rbac_object(client, &RoleBinding::INFO, dataset).await?;
        // Ignore a binding that belongs to an earlier dataset of this name, and has not been garbage-collected yet.
        let is_ours = binding["metadata"]["ownerReferences"][0]["uid"] == dataset.metadata.uid;
        let subjects = match binding.get("subjects") {
            Some(subjects) if is_ours => serde_json::from_value(subjects.clone())?,
            _ => Vec::new(),
        };
        Ok(Self { dataset, subjects, binding })
    }

    /// Writes the Role that allows reading and mounting the dataset, and binds the subjects to it.
    pub(super) async fn save(&self, client: &Client) -> Result<()> {
        let name = &self.dataset.metadata.name;
        let role = json!({ "rules": [
            {
                "apiGroups": [DATA_GROUP], "verbs": ["get"], "resourceNames": [name],
                "resources": ["datasets", "datasets/tree", "datasets/file"],
            },
            {
                "apiGroups": [FLUVIAL_GROUP], "verbs": ["create", "get", "delete"],
                "resources": ["datasetmounts"], "resourceNames": [format!("dataset:{name}")],
            },
        ] });
        let old_role = get_rbac_object(client, &Role::INFO, self.dataset).await?;
        self.write(client, &Role::INFO, role, &old_role).await?;
        let role = json!({ "apiGroup": RBAC_GROUP, "kind": "Role", "name": role_name(self.dataset) });
        self.write(client, &RoleBinding::INFO, json!({ "roleRef": role, "subjects": self.subjects }), &self.binding)
            .await
    }

    /// Stores `object` as the dataset's Role or RoleBinding, owned by the dataset. It replaces `old`, or is created if
    /// `old` is null.
    async fn write(&self, client: &Client, info: &KindInfo, mut object: Value, old: &Value) -> Result<()> {
        let owner = &self.dataset.metadata;
        let name = role_name(self.dataset);
        object["apiVersion"] = json!(format!("{}/{}", info.group, info.version));
        object["kind"] = json!(info.kind);
        object["metadata"] = old.get("metadata").cloned().unwrap_or_else(|| json!({ "name": name }));
        object["metadata"]["ownerReferences"] = json!([{ "apiVersion": self.dataset.api_version, "kind": "Dataset", "name": owner.name, "uid": owner.uid }]);
        let (method, name) = if old.is_null() { (Method::POST, None) } else { (Method::PUT, Some(name.as_str())) };
        client::write(client, method, &objects::path(info, &owner.namespace, name), Some((JSON, &object))).await?;
        Ok(())
    }

    fn summary(&self) -> String {
        let names: Vec<String> =
            self.subjects.iter().map(|subject| format!("{} {}", subject.kind.to_lowercase(), subject.name)).collect();
        let names = if names.is_empty() { "nobody".to_owned() } else { text::plain(&names.join(", ")) };
        format!("dataset \"{}\" is shared with {names}", self.dataset.metadata.name)
    }
}

/// Shares a dataset with more users and groups. If none are given, prints who may read it.
pub(super) async fn share(client: &Client, arguments: Arguments) -> Result<()> {
    let dataset = arguments.dataset(client).await?;
    let mut shares = Shares::read(client, &dataset).await?;
    let added = arguments.subjects();
    if !added.is_empty() {
        shares.subjects.retain(|subject| !added.contains(subject));
        shares.subjects.extend(added);
        shares.save(client).await?;
        return output::print(&shares.summary());
    }
    output::print(&shares.summary())?;
    let about = front_page::get(client, &dataset.metadata.namespace, &arguments.name, &[]).await;
    let Some(readers) = about.ok().and_then(|about| about.readers) else { return Ok(()) };
    output::print(&text::plain(&format!("With their roles, these may read it: {}", front_page::readers(&readers))))
}

/// Runs `fluvial dataset unshare`: removes users and groups from those that a dataset is shared with. Fails if one of
/// them is not among those.
pub(super) async fn unshare(client: &Client, arguments: Arguments) -> Result<()> {
    let removed = arguments.subjects();
    ensure!(!removed.is_empty(), "specify who loses access: --with USER or --with-group GROUP");
    let dataset = arguments.dataset(client).await?;
    let mut shares = Shares::read(client, &dataset).await?;
    if let Some(unknown) = removed.iter().find(|subject| !shares.subjects.contains(subject)) {
        bail!("{}, not with {}", shares.summary(), unknown.name);
    }
    shares.subjects.retain(|subject| !removed.contains(subject));
    shares.save(client).await?;
    output::print(&format!("{}; the mounts of those who lost access end", shares.summary()))
}
