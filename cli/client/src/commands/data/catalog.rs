//! `fluvial catalog export`: the catalog as Parquet files in a Storage.

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::Resource as _;
use http::Method;
use kube::Client;
use serde_json::{Value, json};

use crate::client::{self, Call, JSON};
use crate::kinds::in_path;
use crate::lines::chunk;
use crate::{objects, output};

const INTERRUPTED: &str = "the export was interrupted: it is complete only if its directory has the file _SUCCESS";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write every table, with all files, as Parquet to _catalog/NAME in a Storage.
    Export {
        /// The Storage. Whoever can read it can read the rows that you may query.
        #[arg(long, value_name = "STORAGE")]
        to: String,
        /// The name of the export's directory, which must be new. Default: the current time.
        #[arg(long)]
        name: Option<String>,
        /// List the files of every version, not only of the current ones.
        #[arg(long)]
        all_versions: bool,
        /// JSON and YAML have the rows of each table.
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
}

/// Asks the hub to export the catalog, waits for the end of its streamed response, and prints the totals.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    let Command::Export { to, name, all_versions, output: form } = command;
    let path = format!("{}/export", objects::path(&Storage::INFO, "", Some(in_path("storage", &to)?)));
    let content = Some((JSON, json!({ "name": name, "allVersions": all_versions }).to_string().into_bytes()));
    let call = Call { method: Method::POST, path: &path, content, accept: JSON };
    let mut body = client::open(client, call).await?.into_body();
    let mut answer = Vec::new();
    while let Some(bytes) = chunk(&mut body, &path).await.context(INTERRUPTED)? {
        answer.extend(bytes);
    }
    let summary: Value = serde_json::from_slice(&answer).context(INTERRUPTED)?;
    // A response without tables is an error that arose after the hub had begun to respond.
    let Some(tables) = summary["tables"].as_object() else { bail!("{}", output::cell(&summary["message"])) };
    if form != output::Form::Table {
        return output::value(&summary, form);
    }
    let total = |field: &str| tables.values().filter_map(|table| table[field].as_u64()).sum();
    let rows = text::count(total("rows"), "row", "rows");
    let size = display::human_bytes(total("bytes"));
    output::print(&format!("exported {} tables ({rows}, {size}) to {}", tables.len(), output::cell(&summary["uri"])))
}
