//! `fluvial storage`: locations for copies of datasets.

mod adopt;
mod check;
mod drain;
mod set;

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use fluvial_base::helpers::text;
use fluvial_base::storage::backends::{self, Backend};
use fluvial_kinds::kinds::core::SYSTEM_NAMESPACE;
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::resource::Resource as _;
use kube::Client;

pub(crate) use self::set::secret_of;
use crate::args::bytes;
use crate::commands::common::fleet_keys;
use crate::commands::common::options::{self, Options, SplitOptions};
use crate::commands::data::dataset::target_uri;
use crate::wait::Unusable;
use crate::{client, objects, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a Storage, and check that its cluster can write to it.
    Create(Box<Create>),
    /// Try every call that Fluvial needs. This names missing permissions, and what the store can do.
    Check(check::Check),
    /// Give a bucket's Storage another cluster, or any Storage other options and keys.
    Set(set::Set),
    /// Move all copies and kept versions to other Storages, so that this one can be deleted.
    Drain(drain::Drain),
    /// Take the copies in a Storage into this fleet, with their datasets, versions and tags. No file is copied.
    Adopt(adopt::Adopt),
    /// Move the keys of all Storages and repositories to fluvial-system. They leave the namespace default, and work
    /// goes on.
    MoveKeys(fleet_keys::MoveKeys),
}

#[derive(Debug, Args)]
pub struct Create {
    name: String,
    #[arg(long, help = format!("The location: {} or a local folder", backends::forms(Backend::is_writable)))]
    uri: String,
    /// The cluster that it belongs to; for file://, the only one that can access it. Optional if the fleet has only
    /// one.
    #[arg(long)]
    cluster: Option<String>,
    #[command(flatten)]
    options: Options,
    /// The capacity for datasets, such as 20Gi.
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    capacity: Option<u64>,
    /// The cloud that it is in, for Links and their prices. Default: by its address, or that of its cluster.
    #[arg(long)]
    cloud: Option<String>,
    /// Its region in that cloud. The region that requests are signed for is --option region=NAME.
    #[arg(long)]
    region: Option<String>,
    /// The price of 1,000 requests that read.
    #[arg(long, value_name = "AMOUNT")]
    price_per_thousand_reads: Option<f64>,
    /// The price of 1,000 requests that write, copy or list.
    #[arg(long, value_name = "AMOUNT")]
    price_per_thousand_writes: Option<f64>,
    /// The price of restoring a GB of archived objects.
    #[arg(long, value_name = "AMOUNT")]
    price_per_gb_restored: Option<f64>,
    /// The price of 1,000 requests that restore an archived object.
    #[arg(long, value_name = "AMOUNT")]
    price_per_thousand_restores: Option<f64>,
    /// The price of keeping a GB for a month.
    #[arg(long)]
    price_per_gb_month: Option<f64>,
    /// The pause between two checks that it answers and has its copies; each costs a few requests. Default: 10s, or 5s
    /// for a folder, and only while a rule, a follower or a reader depends on it.
    #[arg(long, value_name = "DURATION")]
    check_every: Option<String>,
    /// Do not check the location and the credentials.
    #[arg(long)]
    no_check: bool,
    #[command(flatten)]
    print: output::CreateOutput,
}

/// Runs a subcommand of `fluvial storage`.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    match command {
        Command::Create(arguments) => run_create(kubeconfig, *arguments).await,
        Command::Adopt(arguments) => adopt::run(&client::connect(kubeconfig).await?, arguments).await,
        Command::MoveKeys(arguments) => fleet_keys::run(&client::connect(kubeconfig).await?, arguments).await,
        Command::Set(arguments) => set::run(&client::connect(kubeconfig).await?, arguments).await,
        Command::Drain(arguments) => drain::run(&client::connect(kubeconfig).await?, arguments).await,
        Command::Check(arguments) => check::run(&client::connect(kubeconfig).await?, arguments).await,
    }
}

/// Runs `fluvial storage create`: creates the Storage, and checks that its agent can write to it. If the check finds
/// the Storage unusable, it is deleted again.
async fn run_create(kubeconfig: Option<PathBuf>, arguments: Create) -> Result<()> {
    let spec = StorageSpec {
        uri: target_uri(&arguments.uri).context("--uri")?,
        capacity_bytes: arguments.capacity,
        cloud: arguments.cloud.unwrap_or_default(),
        region: arguments.region.unwrap_or_default(),
        price_per_thousand_reads: arguments.price_per_thousand_reads,
        price_per_thousand_writes: arguments.price_per_thousand_writes,
        price_per_gb_restored: arguments.price_per_gb_restored,
        price_per_thousand_restores: arguments.price_per_thousand_restores,
        price_per_gb_month: arguments.price_per_gb_month,
        check_every: arguments.check_every,
        ..StorageSpec::default()
    };
    let options = arguments.options.sorted()?;
    let client = client::connect(kubeconfig).await?;
    let cluster = match arguments.cluster {
        Some(cluster) => cluster,
        None => crate::commands::fleet::cluster::only(&client).await?,
    };
    let created = create(&client, &arguments.name, StorageSpec { cluster, ..spec }, options).await?;
    let name = &arguments.name;
    if !arguments.no_check {
        match check(&client, name).await {
            Ok(None) => {}
            Ok(Some(problem)) => {
                let advice = "check --uri, --option endpoint=URL and the keys, or create it anyway with --no-check";
                return crate::commands::objects::delete::undo_if_unusable(
                    &client,
                    &created,
                    Err(Unusable(problem).into()),
                    advice,
                )
                .await;
            }
            Err(error) => eprintln!("warning: not checked: {error:#}; to try again: fluvial storage check {name}"),
        }
    }
    arguments.print.print(&format!("storage.fluvial.io/{name} created"), &created)
}

/// Has the Storage's agent try to write to it. Returns `None` if that worked, and otherwise the reason why it failed.
///
/// # Errors
/// If the check could not be made, for example because the agent is not connected.
pub(crate) async fn check(client: &Client, name: &str) -> Result<Option<String>> {
    let check::Answer { writable, message, .. } = check::ask(client, name, &[]).await?;
    let message = text::plain(&message);
    match writable {
        Some(writable) => Ok((!writable).then_some(message)),
        None => bail!("{message}"),
    }
}

/// Creates a Storage and the Secret for its secret options.
///
/// # Errors
/// If the hub rejects the request, in which case neither is created.
pub(crate) async fn create(client: &Client, name: &str, spec: StorageSpec, options: SplitOptions) -> Result<Storage> {
    let mut storage = Storage::new("", name, spec);
    let secret = secret_of(SYSTEM_NAMESPACE, &storage.metadata.name, options.secret);
    storage.spec.options = options.plain;
    storage.spec.encrypt_options = secret.references(true);
    let storage = storage.to_value().context("writing the storage as JSON")?;
    let path = objects::path(&Storage::INFO, "", None);
    let created = options::create_with(client, &path, &storage, &secret).await?;
    objects::decode::<Storage>(&created)
}
