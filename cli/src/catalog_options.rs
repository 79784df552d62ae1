//! The options of `hub run` and `up` that limit users' requests, and connect the catalog to other tools.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::Args;
use fluvial_client::args::{bytes, duration};
use fluvial_hub::run::RequestLimits;
use fluvial_hub_api::catalog::Limits;
use fluvial_hub_core::openlineage::LineageServer;
use secrecy::{ExposeSecret as _, SecretString};

#[derive(Debug, Default, Args)]
pub(crate) struct CatalogOptions {
    /// Serve the catalog to PostgreSQL clients at this address, over TLS and with tokens as passwords.
    #[arg(long, value_name = "IP:PORT")]
    pub postgres_listen: Option<SocketAddr>,
    /// Send the OpenLineage events of jobs to this server, with $OPENLINEAGE_API_KEY if that is set.
    #[arg(long, value_name = "URL")]
    openlineage_url: Option<SecretString>,
    /// The memory that users' requests may hold together: at least 64Mi. Default: a third of what the process may use.
    #[arg(long, value_name = "BYTES", value_parser = memory_budget)]
    memory_budget: Option<u64>,
    /// How many SQL statements run at once. Default: two more than the cores, and from 4 to 32.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=1024))]
    query_connections: Option<u16>,
    /// How long an SQL statement may run. Default: 5s.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    query_timeout: Option<Duration>,
    /// The most rows that an SQL statement may return. Default: 100000.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    query_rows: Option<u32>,
    /// The most bytes that an SQL statement may return. Default: 64Mi.
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    query_bytes: Option<u64>,
}

/// The smallest memory budget for requests. With less, a single large object could not be read.
const LEAST_BUDGET: u64 = 64 << 20;

fn memory_budget(text: &str) -> Result<u64, String> {
    let budget = bytes(text)?;
    if budget >= LEAST_BUDGET { Ok(budget) } else { Err(format!("\"{text}\" must be at least 64Mi")) }
}

impl CatalogOptions {
    /// The limits for users' requests: those that were given, and defaults for the rest.
    pub(crate) fn request_limits(&self) -> RequestLimits {
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let RequestLimits { memory_bytes, queries } = RequestLimits::default();
        // By default, requests get a third of the memory. The rest is for the store, the planner, the agents' sessions,
        // and what the allocator keeps.
        let third = || Some((fluvial_diagnostics::machine::memory_limit()? / 3).max(LEAST_BUDGET));
        RequestLimits {
            memory_bytes: self.memory_budget.or_else(third).map_or(memory_bytes, size),
            queries: Limits {
                time: self.query_timeout.unwrap_or(queries.time),
                rows: self.query_rows.map_or(queries.rows, |rows| size(rows.into())),
                bytes: self.query_bytes.map_or(queries.bytes, size),
                connections: self.query_connections.map_or(queries.connections, usize::from),
                ..queries
            },
        }
    }

    /// The server that receives lineage events, if one is configured.
    pub(crate) fn lineage_server(&self) -> Result<Option<LineageServer>> {
        let Some(url) = &self.openlineage_url else { return Ok(None) };
        let api_key = std::env::var("OPENLINEAGE_API_KEY").ok().filter(|key| !key.is_empty()).map(SecretString::from);
        LineageServer::new(url.expose_secret(), api_key).map(Some).map_err(|why| anyhow!("--openlineage-url: {why}"))
    }
}
