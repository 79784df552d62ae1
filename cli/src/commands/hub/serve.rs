//! `fluvial hub run`: the options of a running hub.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use fluvial_client::args::{bytes, duration};
use fluvial_client::signals::shutdown_signal;
use fluvial_hub::run::{self, HubConfig, LogLimits, RunningHub};
use fluvial_hub_fleet::address::{HubNames, advertised};
use fluvial_kinds::kinds::fleet::cluster::HubRelay;

use crate::admin_kubeconfig;
use crate::catalog_options::CatalogOptions;
use crate::commands::hub_store::{StoreArgs, password};

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[arg(long)]
    pub(super) data_dir: PathBuf,
    /// A further host name or IP address for the hub's certificate, such as one that all hubs share.
    #[arg(long = "name", value_name = "HOST", value_delimiter = ',')]
    pub(super) names: Vec<String>,
    /// Where agents and clients should connect in place of the hubs' own addresses, such as a load balancer. Give every
    /// hub the same ones.
    #[arg(long = "public-address", value_name = "HOST:PORT", value_delimiter = ',', value_parser = public_address)]
    pub(super) public_addresses: Vec<String>,
    /// Lifetime of the certificates that this hub issues; they are renewed halfway through.
    #[arg(long, default_value = "24h", value_parser = certificate_lifetime)]
    certificate_lifetime: Duration,
    /// How long after its expiry the certificate of an agent or a node is still renewed; 0 for never.
    #[arg(long, default_value = "30d", value_parser = grace_period)]
    certificate_grace_period: Duration,
    /// The bytes per second that this hub relays, in all, between agents that cannot reach each other: at least 1Mi,
    /// `unlimited`, or `off`. Default: 100Mi. Give every hub the same limit.
    #[arg(long, value_name = "BYTES", value_parser = relay_limit)]
    relay_limit: Option<RelayLimit>,
    /// Where the hubs are, as a label of clusters such as topology.kubernetes.io/region=eu. They relay only for
    /// namespaces that are granted such a place. Give every hub the same labels.
    #[arg(long = "relay-label", value_name = "KEY=VALUE", value_parser = fluvial_cli_member::member::parse::label)]
    relay_labels: Vec<(String, String)>,
    #[command(flatten)]
    catalog: CatalogOptions,
    /// Overrides the saved address or user for the same etcd.
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    log: Log,
}

/// Raft log limits, for hubs with little disk and for tests. All hubs of a federation should use the same values.
#[derive(Debug, Args)]
#[command(next_help_heading = "Advanced")]
struct Log {
    /// Compact the Raft log after this many entries.
    #[arg(long, default_value_t = LogLimits::default().snapshot_after, value_parser = clap::value_parser!(u64).range(1..))]
    snapshot_after: u64,
    /// Entries to keep after compaction; a hub that is further behind receives a snapshot.
    #[arg(long, default_value_t = LogLimits::default().keep)]
    keep_log: u64,
}

#[derive(Debug, Clone, Copy)]
enum RelayLimit {
    Off,
    Unlimited,
    BytesPerSecond(u64),
}

/// Parses `--relay-limit`: `off`, `unlimited`, or a rate of at least 1 MiB per second.
fn relay_limit(text: &str) -> Result<RelayLimit, String> {
    match text.to_ascii_lowercase().as_str() {
        // YAML reads an unquoted `off` as false.
        "off" | "false" => Ok(RelayLimit::Off),
        "unlimited" => Ok(RelayLimit::Unlimited),
        _ => match bytes(text.trim_end_matches("/s")) {
            Ok(limit) if limit >= 1 << 20 => Ok(RelayLimit::BytesPerSecond(limit)),
            _ => Err(format!("\"{text}\" must be off, unlimited, or at least 1Mi bytes per second, such as 100Mi")),
        },
    }
}

/// Parses `HOST:PORT`, which may also be written as an `https://` URL.
fn public_address(text: &str) -> Result<String, String> {
    let address = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    // The second argument, a listen address, is only the default for a missing address, so any value will do.
    advertised(Some(address.to_owned()), ([0, 0, 0, 0], 0).into()).map_err(|error| error.to_string())
}

/// Parses a lifetime. It must be long enough for renewal over a slow link, and at most a year.
fn certificate_lifetime(text: &str) -> Result<Duration, String> {
    const ALLOWED: std::ops::RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(365 * 86_400);
    let lifetime = duration(text)?;
    if ALLOWED.contains(&lifetime) { Ok(lifetime) } else { Err(format!("\"{text}\" must be from 10s to 365d")) }
}

/// Parses a duration that, unlike others, may be zero.
fn grace_period(text: &str) -> Result<Duration, String> {
    if matches!(text, "0" | "0s" | "0m" | "0h" | "0d") { Ok(Duration::ZERO) } else { duration(text) }
}

/// Runs the hub until SIGINT or SIGTERM.
pub(super) async fn run(options: Options) -> Result<()> {
    let Options { data_dir, names, public_addresses, certificate_lifetime, certificate_grace_period, .. } = options;
    let names = HubNames { hosts: names, public_addresses };
    let log =
        LogLimits { snapshot_after: options.log.snapshot_after, keep: options.log.keep_log, ..LogLimits::default() };
    let etcd = options.store.etcd()?;
    let lineage_server = options.catalog.lineage_server()?;
    let labels = options.relay_labels.into_iter().collect();
    let relay = match options.relay_limit.unwrap_or(RelayLimit::BytesPerSecond(run::RELAY_LIMIT)) {
        RelayLimit::Off => None,
        RelayLimit::Unlimited => Some(HubRelay { bytes_per_second: None, labels }),
        RelayLimit::BytesPerSecond(limit) => Some(HubRelay { bytes_per_second: Some(limit), labels }),
    };
    let config = || HubConfig {
        relay: relay.clone(),
        names: names.clone(),
        certificate_lifetime,
        certificate_grace_period,
        postgres_listen: options.catalog.postgres_listen,
        lineage_server: lineage_server.clone(),
        log,
        requests: options.catalog.request_limits(),
        etcd: etcd.clone(),
        etcd_password: password(),
        ..HubConfig::new(&data_dir)
    };
    let on_started = |hub: &RunningHub| {
        fluvial_client::eprintln_or_drop!("hub {} listens on {}", hub.record().node_id, hub.address())
    };
    tokio::select! {
        ended = Box::pin(run::restart::run(config, shutdown_signal()?, on_started)) => Ok(ended?),
        never = Box::pin(admin_kubeconfig::keep_renewed(&data_dir, None)) => match never {},
    }
}
