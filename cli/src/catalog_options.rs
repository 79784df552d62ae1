//! The options of `hub run` and `up` that connect the catalog to other tools.

use std::net::SocketAddr;

use anyhow::{Result, anyhow};
use clap::Args;
use fluvial_hub::run::LineageServer;
use secrecy::{ExposeSecret as _, SecretString};

#[derive(Debug, Default, Args)]
pub(crate) struct CatalogOptions {
    /// Serve the catalog to PostgreSQL clients at this address, over TLS and with tokens as passwords.
    #[arg(long, value_name = "IP:PORT")]
    pub postgres_listen: Option<SocketAddr>,
    /// Send the OpenLineage events of jobs to this server, with $OPENLINEAGE_API_KEY if that is set.
    #[arg(long, value_name = "URL")]
    openlineage_url: Option<SecretString>,
}

impl CatalogOptions {
    pub(crate) fn lineage_server(&self) -> Result<Option<LineageServer>> {
        let Some(url) = &self.openlineage_url else { return Ok(None) };
        let api_key = std::env::var("OPENLINEAGE_API_KEY").ok().filter(|key| !key.is_empty()).map(SecretString::from);
        LineageServer::new(url.expose_secret(), api_key).map(Some).map_err(|why| anyhow!("--openlineage-url: {why}"))
    }
}
