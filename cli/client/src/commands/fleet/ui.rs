//! `fluvial ui`: serves the hub's web page on a loopback port, and forwards its requests with the user's kubeconfig.
//!
//! The printed link holds a code, which the page exchanges for a session token. A code works once, because other users
//! of the machine can read the browser's command line.

mod proxy;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::watch;

use crate::signals::shutdown_signal;
use crate::{client, output};

#[derive(Debug, Args)]
pub struct Arguments {
    /// Only print the link. Otherwise it is opened with $BROWSER or xdg-open.
    #[arg(long)]
    no_browser: bool,
    /// The port on 127.0.0.1. Default: a free one.
    #[arg(long)]
    port: Option<u16>,
}

/// Serves the web page on a loopback port until it is interrupted, and prints a new sign-in link whenever one is used.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, Arguments { no_browser, port }: Arguments) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let port = port.unwrap_or(0);
    let listener =
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.with_context(|| format!("listening on port {port}"))?;
    let address = listener.local_addr().context("finding the port")?;
    let link = |code: &str| format!("http://{address}/ui/#code={code}");
    // The proxy replaces the sign-in code each time that it is used, and `code_updates` receives the new one.
    let (code_sender, mut code_updates) = watch::channel(proxy::random_secret());
    let stop = shutdown_signal()?;

    let first_link = link(&code_updates.borrow_and_update());
    output::print(&first_link)?;
    eprintln!("This link works once. The page has your rights until you press Ctrl-C.");
    let browse = async {
        if !no_browser && let Err(error) = open(&first_link).await {
            eprintln!("warning: {error:#}; open the link yourself");
        }
        std::future::pending().await
    };
    let print_links = async {
        loop {
            code_updates.changed().await?;
            eprintln!("A browser has signed in. The link for another one:");
            output::print(&link(&code_updates.borrow_and_update()))?;
        }
    };
    tokio::select! {
        served = axum::serve(listener, proxy::router(client, code_sender)).into_future() => {
            served.context("serving the page")
        }
        never = browse => never,
        failed = print_links => failed,
        () = stop => Ok(()),
    }
}

/// Opens `link` with `$BROWSER` or `xdg-open`, and waits for that program to exit.
async fn open(link: &str) -> Result<()> {
    let program = std::env::var("BROWSER").ok().filter(|name| !name.is_empty());
    let program = program.as_deref().unwrap_or("xdg-open");
    let mut browser = Command::new(program);
    // Start the browser in a process group of its own, so that Ctrl-C does not close it.
    browser.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let status = browser.status().await.with_context(|| format!("running {program}"))?;
    anyhow::ensure!(status.success(), "{program} failed ({status})");
    Ok(())
}
