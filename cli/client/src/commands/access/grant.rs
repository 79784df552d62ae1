//! `fluvial grant`: lets namespaces reach buckets with the cloud identity of a cluster's agents, instead of with keys.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args, Subcommand};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::sources::lending::ALL;
use fluvial_kinds::sources::loans::{GrantedLocation, IdentityGrantSpec};

use crate::{client, objects, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Allow the option credentials=agent for some buckets, in some namespaces, on some clusters.
    Create(Create),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("for_namespaces").args(["uri", "programs"]).multiple(true)))]
pub struct Create {
    name: String,
    /// The clusters whose agents lend their identity, separated by commas; '*' for all.
    #[arg(long, required = true, value_delimiter = ',')]
    cluster: Vec<String>,
    /// A bucket or prefix, such as s3://bucket/prefix. Can be repeated.
    #[arg(long, required_unless_present_any = ["storage", "programs"], requires = "namespace")]
    uri: Vec<String>,
    /// The namespaces that may use it, separated by commas; '*' for all.
    #[arg(short, long, value_delimiter = ',', requires = "for_namespaces")]
    namespace: Vec<String>,
    /// Also allow writing and deleting.
    #[arg(long, requires = "uri")]
    write: bool,
    /// An option that users must give too, such as endpoint, region or role_arn. Signed requests go to that endpoint.
    #[arg(long, value_name = "KEY=VALUE", requires = "uri")]
    option: Vec<String>,
    /// Let the namespaces run jobs and external engines on these clusters, although those may reach the whole identity.
    #[arg(long, requires = "namespace")]
    programs: bool,
    /// In place of --uri: a Storage with credentials=agent that these clusters may open too. Can be repeated.
    #[arg(long, conflicts_with_all = ["uri", "namespace", "write", "option", "programs"])]
    storage: Vec<String>,
    #[command(flatten)]
    print: output::CreateOutput,
}

/// Runs `fluvial grant create`: checks that the named clusters exist, and creates the `IdentityGrant`.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let Command::Create(Create { name, cluster, uri, namespace, write, option, programs, storage, print }) = command;
    let pair = |text: &String| text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    let options = option.iter().map(pair).collect::<Option<BTreeMap<_, _>>>().context("--option must be KEY=VALUE")?;
    let client = client::connect(kubeconfig).await?;
    for name in cluster.iter().filter(|name| *name != ALL) {
        objects::check_exists::<Cluster>(&client, "", name).await?;
    }
    let location = |uri| GrantedLocation { uri, options: options.clone(), write, dataset: String::new() };
    let locations = uri.into_iter().map(location).collect();
    let spec = IdentityGrantSpec {
        clusters: cluster,
        namespaces: namespace,
        locations,
        storages: storage,
        programs,
        owner: None,
    };
    let grant = IdentityGrant::new("", &name, spec).to_value().context("writing the grant as JSON")?;
    let path = objects::path(&IdentityGrant::INFO, "", None);
    let created = client::create(&client, &path, &grant).await?;
    let name = format!("identitygrant.fluvial.io/{name}");
    print.print_value(&format!("{name} created"), &name, || Ok(created))
}
