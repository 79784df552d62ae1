//! ① Who may use which agent's cloud identity: a pure, default-deny function of what administrators have written.
//!
//! A Storage or BackupRepository with `credentials=agent` lends the identity for the locations that the hub derives
//! from that object. A location that a user has specified needs an IdentityGrant, even inside a Storage. A program on
//! an agent's machine could use the identity directly, so a cluster that lends its identity runs users' programs only
//! if a grant allows programs.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::helpers::quoting::shell_word;
use fluvial_base::storage::command_environment::DIGEST_OPTION;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::sources::dialect;
use crate::sources::lending::{self, ALL};
use crate::uri::Uri;

/// Whose identity is lent, to whom and for what.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct IdentityGrantSpec {
    /// The clusters whose agents lend their identity; `*` for all.
    pub clusters: Vec<String>,
    /// The namespaces that may use `locations` and `programs`; `*` for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub locations: Vec<GrantedLocation>,
    /// Storages with `credentials=agent` that these clusters may open too, for every namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<String>,
    /// Let the namespaces run jobs and external engines on these clusters, although such programs can use the identity
    /// without restriction.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub programs: bool,
    /// Set by the hub if it created the grant automatically for an administrator's object. The grant ends when that
    /// object is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<GrantOwner>,
}

/// A bucket or prefix, with everything below it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GrantedLocation {
    pub uri: String,
    /// The options that users must give, such as `endpoint` or `role_arn`. They may add none that affects where a
    /// request goes or who signs it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// Also allow writing and deleting.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub write: bool,
    /// The only dataset that may use this location; any dataset if empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dataset: String,
}

/// An object in a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GrantOwner {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

/// What is done with a location. Writing includes reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    Read,
    Write,
}

/// On whose behalf a location is opened. Fields that do not apply are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Borrower {
    /// The Storage or BackupRepository from which the hub took the location and all its options.
    pub storage: String,
    pub namespace: String,
    pub dataset: String,
    /// The Kubernetes cluster in which the object was created. A grant must name this cluster too, because its
    /// namespaces have different users than the hub's.
    pub origin: String,
}

/// A request to open a location with an agent's identity.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub borrower: &'a Borrower,
    pub uri: &'a Uri,
    /// The location's options, by their native names.
    pub options: &'a BTreeMap<String, String>,
    pub access: Access,
}

/// A Storage or BackupRepository with `credentials=agent`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lender {
    pub name: String,
    pub uri: Uri,
    /// The cluster whose agent lends its identity. Empty for a repository that any agent may open.
    pub cluster: String,
}

/// All permissions to use the cloud identities of agents: the IdentityGrants, and the Storages and repositories with
/// `credentials=agent`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Loans {
    pub grants: Vec<IdentityGrantSpec>,
    pub lenders: Vec<Lender>,
    /// The clusters with [`lending::LOCAL_ANNOTATION`].
    pub local: BTreeSet<String>,
}

/// Whether a grant's list has `name` or the wildcard. An empty name never matches.
fn includes(names: &[String], name: &str) -> bool {
    !name.is_empty() && names.iter().any(|listed| listed == name || listed == ALL)
}

impl Loans {
    /// Whether the agent of `cluster` may use its cloud identity for the request. Either the request's own Storage or
    /// repository lends that identity, or an IdentityGrant covers the request.
    pub fn allow(&self, cluster: &str, request: Request<'_>) -> bool {
        // A command's environment variables may be used only on the clusters that `fluvial up` runs.
        if request.options.contains_key(DIGEST_OPTION) && !self.local.contains(cluster) {
            return false;
        }
        let grants = || self.grants_on(cluster);
        let lends_on_cluster = |lender: &Lender| {
            lender.cluster.is_empty()
                || self.share_identity(&lender.cluster, cluster)
                || grants().any(|grant| includes(&grant.storages, &lender.name))
        };
        let is_origin_of_request =
            |lender: &&Lender| lender.name == request.borrower.storage && lender.uri.contains(request.uri);
        self.lenders.iter().filter(is_origin_of_request).any(lends_on_cluster)
            || grants().any(|grant| request.is_covered_by(grant))
    }

    /// Why `cluster` must not run jobs or external engines for users of `namespace`, and how to allow it; `None` if it
    /// may. Such programs could misuse a cloud identity that the cluster lends.
    pub fn program_refusal(&self, cluster: &str, namespace: &str) -> Option<String> {
        let is_allowed = |grant: &IdentityGrantSpec| grant.programs && includes(&grant.namespaces, namespace);
        (self.lends_anything(cluster) && !self.grants_on(cluster).any(is_allowed)).then(|| {
            format!(
                "cluster \"{cluster}\" lends its cloud identity, which a program there could take, so it runs only \
                 administrators' jobs and engines; an administrator can run: fluvial grant create NAME --cluster \
                 {cluster} --namespace {namespace} --programs"
            )
        })
    }

    /// Whether a grant, a Storage or a repository lends the identity that this cluster's agent has.
    fn lends_anything(&self, cluster: &str) -> bool {
        let lends = |grant: &IdentityGrantSpec| {
            let covers_data = !grant.locations.is_empty() || !grant.storages.is_empty();
            covers_data && grant.clusters.iter().any(|named| named == ALL || self.share_identity(named, cluster))
        };
        self.grants.iter().any(lends)
            || self
                .lenders
                .iter()
                .any(|lender| lender.cluster.is_empty() || self.share_identity(&lender.cluster, cluster))
    }

    /// Whether two clusters have the same cloud identity: they are the same cluster, or `fluvial up` runs both.
    fn share_identity(&self, one: &str, other: &str) -> bool {
        one == other || (self.local.contains(one) && self.local.contains(other))
    }

    fn grants_on(&self, cluster: &str) -> impl Iterator<Item = &IdentityGrantSpec> {
        self.grants.iter().filter(move |grant| includes(&grant.clusters, cluster))
    }
}

impl Request<'_> {
    /// Whether the grant allows this request on the grant's clusters.
    pub fn is_covered_by(self, grant: &IdentityGrantSpec) -> bool {
        self.locations_in(grant)
            .any(|location| (location.write || self.access == Access::Read) && self.has_options_of(location))
    }

    /// A hint that names the granted options, if the grant covers this URI only with other options than the request
    /// has.
    pub fn other_options(self, grant: &IdentityGrantSpec) -> Option<String> {
        let location = self.locations_in(grant).find(|location| !self.has_options_of(location))?;
        let options = option_flags(&dialect::options(self.uri.scheme(), &location.options));
        Some(format!("{} is granted with exactly --option credentials=agent{options}", location.uri))
    }

    /// The grant's locations that contain the requested URI and apply to the borrower, whatever their options.
    fn locations_in(self, grant: &IdentityGrantSpec) -> impl Iterator<Item = &GrantedLocation> {
        let Borrower { namespace, dataset, origin, .. } = self.borrower;
        let applies =
            includes(&grant.namespaces, namespace) && (origin.is_empty() || includes(&grant.clusters, origin));
        grant.locations.iter().filter(move |location| {
            applies
                && (location.dataset.is_empty() || location.dataset == *dataset)
                && Uri::parse(&location.uri).is_ok_and(|granted| granted.contains(self.uri))
        })
    }

    /// Whether the request has the same restricted options as a granted location.
    fn has_options_of(self, location: &GrantedLocation) -> bool {
        lending::restricted(&dialect::options(self.uri.scheme(), &location.options))
            == lending::restricted(self.options)
    }

    /// A message that refuses the request on `cluster`, or on all clusters if `None`, and says how an administrator can
    /// allow it.
    pub fn refusal(self, cluster: Option<&str>) -> String {
        let Borrower { storage, namespace, origin, .. } = self.borrower;
        let uri = self.uri;
        if self.options.contains_key(DIGEST_OPTION) {
            return format!(
                "{uri} is opened with the variables of an administrator's command, which apply only to that command's \
                 objects, and only on the clusters of `fluvial up`; for other uses, create a dataset or Storage with \
                 keys or an identity of its own"
            );
        }

        // Suggest a grant for the Storage if the location is from one, and otherwise a grant for the URI.
        let identity =
            cluster.map_or("the agents' identity".to_owned(), |name| format!("the identity of cluster \"{name}\""));
        let cluster = cluster.unwrap_or("CLUSTER");
        let command = format!("an administrator can run: fluvial grant create NAME --cluster {cluster}");
        if !storage.is_empty() {
            return format!("{identity} is not lent for storage \"{storage}\"; {command} --storage {storage}");
        }
        let (verb, write) = if self.access == Access::Write { ("write", " --write") } else { ("read", "") };
        // The grant must also name the cluster in which the object was created.
        let extra_cluster =
            if origin.is_empty() || origin == cluster { String::new() } else { format!(",{}", quoted(origin)) };
        format!(
            "{identity} is not lent to namespace \"{namespace}\" to {verb} {uri} with these options; \
             {command}{extra_cluster} --namespace {namespace} --uri {}{write}{}",
            quoted(&uri.to_string()),
            option_flags(self.options)
        )
    }
}

/// The restricted options as `--option` flags of a command, each with a leading space.
fn option_flags(options: &BTreeMap<String, String>) -> String {
    let flag = |(key, value)| format!(" --option {}", quoted(&format!("{key}={value}")));
    lending::restricted(options).into_iter().map(flag).collect()
}

/// Quotes text from a user as one shell word, because an administrator may paste the command into a shell.
fn quoted(text: &str) -> String {
    shell_word(&text.replace(char::is_control, " "))
}
