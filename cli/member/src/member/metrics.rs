//! Agent and node options for serving metrics.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use fluvial_member_agent::metrics::endpoint::Config;

#[derive(Debug, Args)]
pub struct MetricsOptions {
    /// Serve Prometheus metrics at /metrics on this address, over plain HTTP.
    #[arg(long, value_name = "IP:PORT", value_parser = fluvial_client::args::listen_address)]
    metrics_listen: Option<SocketAddr>,
    /// A file with the bearer token that scrapers must send. Required unless --metrics-listen is a loopback address.
    #[arg(long, value_name = "FILE", requires = "metrics_listen")]
    metrics_token_file: Option<PathBuf>,
}

impl MetricsOptions {
    /// The configuration of the metrics endpoint; `None` without `--metrics-listen`.
    pub fn config(self) -> Option<Config> {
        Some(Config { listen: self.metrics_listen?, token_file: self.metrics_token_file })
    }
}
