//! `cluster`: a real Kubernetes cluster with a real node on this machine, joined to a hub, until Ctrl-C (`just cluster`).
//!
//! It is the same setup that the Kubernetes member tests use. Everything is removed on exit.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "this program reports on stdout")]

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Parser;
use fluvial_tests::kubernetes::Installation;
use serde_json::json;

/// A node directory that datasets are allowed to use.
const SHOWN: &str = "/var/lib/fluvial/local/licenses";

#[derive(Debug, Parser)]
#[command(name = "cluster", about = "Runs a Kubernetes cluster that is a member of a hub")]
struct Arguments {
    /// Directory for the cluster and hub kubeconfigs.
    #[arg(long, default_value = "target/cluster")]
    output: PathBuf,
}

/// Copies a kubeconfig, which contains credentials, to the output directory.
fn export_kubeconfig(from: &Path, to: &Path) -> Result<()> {
    std::fs::copy(from, to).map(drop).with_context(|| format!("writing {}", to.display()))
}

fn main() -> Result<()> {
    let Arguments { output } = Arguments::parse();
    std::fs::create_dir_all(&output).with_context(|| format!("making {}", output.display()))?;
    let cluster = output.join("kubeconfig");
    let hub = output.join("hub-kubeconfig");
    eprintln!("starting a cluster, a node and a hub, and installing an agent; this takes about a minute");
    let bed = Installation::prepare();
    export_kubeconfig(&bed.cluster.kubeconfig, &cluster)?;
    export_kubeconfig(&bed.federation.api.kubeconfig, &hub)?;
    bed.join("k").map_err(anyhow::Error::msg).context("joining the cluster to the hub")?;
    fill(&bed.node.path(SHOWN))?;
    println!("{}", json!({ "cluster": cluster, "hub": hub }));
    eprintln!("try `kubectl --kubeconfig {} get nodes`; press Ctrl-C to stop", cluster.display());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting the runtime for signal handling")?;
    runtime.block_on(tokio::signal::ctrl_c()).context("waiting for a signal")?;
    drop(bed);
    std::fs::remove_dir_all(&output).with_context(|| format!("removing {}", output.display()))
}

/// Puts sample data on the node, for `deploy/examples/schedules.yaml`.
fn fill(folder: &Path) -> Result<()> {
    let copy = || {
        std::fs::create_dir_all(folder)?;
        for file in std::fs::read_dir("/usr/share/common-licenses")? {
            let file = file?;
            std::fs::copy(file.path(), folder.join(file.file_name()))?;
        }
        Ok::<_, std::io::Error>(())
    };
    copy().with_context(|| format!("populating {SHOWN} on the node"))
}
