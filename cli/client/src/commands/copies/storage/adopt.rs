//! `fluvial storage adopt`: registers the copies that another or an earlier fleet left in a Storage, with their
//! datasets, versions and tags.

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::kinds::in_path;
use crate::output::{self, Form};
use crate::{client, objects};

const ADOPTED: &str = "Adopted";
const KNOWN: &str = "Known";

#[derive(Debug, Args)]
pub struct Adopt {
    name: String,
    /// Check the copies and show what would be adopted, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t)]
    output: Form,
}

/// The hub's answer for one copy. Its texts were read from the Storage, so they are untrusted.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Adoption {
    path: String,
    namespace: String,
    dataset: String,
    outcome: String,
    state: String,
    version: Option<u64>,
    tags: Vec<String>,
    sources: Vec<String>,
    notes: Vec<String>,
}

#[derive(Deserialize)]
struct Page {
    copies: Vec<Adoption>,
    #[serde(rename = "continue")]
    next: Option<String>,
}

/// Runs `fluvial storage adopt`: has the hub register the copies that it finds in the Storage, and prints the outcome
/// for each. Fails if any copy cannot be adopted.
pub(super) async fn run(client: &Client, Adopt { name, dry_run, output: form }: Adopt) -> Result<()> {
    let path = format!("{}/adopt", objects::path(&Storage::INFO, "", Some(in_path("storage", &name)?)));
    let mut copies = Vec::new();
    let paging_result = adopt_all_pages(client, &path, dry_run, &mut copies).await;
    if form != Form::Table {
        output::value(&json!({ "storage": name, "dryRun": dry_run, "copies": copies }), form)?;
    } else if !copies.is_empty() {
        print_table(&copies, dry_run)?;
    }
    // Report a failed page only after printing, because the copies on earlier pages have been handled already.
    paging_result?;

    // Sum up: each copy was adopted, was known already, or was skipped.
    let count_outcome = |outcome: &str| copies.iter().filter(|copy| copy.outcome == outcome).count() as u64;
    let adopted_count = count_outcome(ADOPTED);
    let known_count = count_outcome(KNOWN);
    if adopted_count > 0 {
        eprintln!(
            "warning: adopted copies pass to this fleet; if the fleet that made them still runs, it can no longer update or \
             repair them"
        );
    }
    if form == Form::Table {
        let adopted_copies = text::count(adopted_count, "copy", "copies");
        let verb = if dry_run { "would be " } else { "" };
        let advice = if adopted_count > 0 && !dry_run {
            "; their files were listed, and `fluvial verify` reads them"
        } else {
            ""
        };
        output::print(&if copies.is_empty() {
            format!(
                "storage \"{name}\" has no described copies; its --uri must be that of the Storage that made them, and a \
                 copy that fills its Storage cannot be adopted"
            )
        } else {
            format!("storage \"{name}\": {adopted_copies} {verb}adopted, {known_count} known already{advice}")
        })?;
    }
    let skipped_count = copies.len() as u64 - adopted_count - known_count;
    ensure!(
        skipped_count == 0,
        "{} in storage \"{name}\" cannot be adopted",
        text::count(skipped_count, "copy", "copies")
    );
    Ok(())
}

/// Requests the adoption page by page, and appends the results to `copies`. After a failure, `copies` still has the
/// earlier pages.
async fn adopt_all_pages(client: &Client, path: &str, dry_run: bool, copies: &mut Vec<Adoption>) -> Result<()> {
    let mut continue_token: Option<String> = None;
    loop {
        let mut parameters = if dry_run { vec![("dryRun", "All")] } else { Vec::new() };
        parameters.extend(continue_token.as_deref().map(|token| ("continue", token)));
        let url = client::with_query(path, parameters);
        let response = client::write(client, http::Method::POST, &url, None).await?;
        let page: Page = serde_json::from_value(response).context("reading the hub's response")?;
        copies.extend(page.copies);
        continue_token = page.next;
        if continue_token.is_none() {
            return Ok(());
        }
    }
}

/// Prints a table of the copies, followed by their notes.
fn print_table(copies: &[Adoption], dry_run: bool) -> Result<()> {
    let row = |copy: &Adoption| {
        let result = if dry_run && copy.outcome == ADOPTED { "Adoptable" } else { copy.outcome.as_str() };
        let version = copy.version.map(|number| number.to_string()).unwrap_or_default();
        let tags = copy.tags.join(",");
        let sources = copy.sources.join(",");
        let cells: [&str; 8] =
            [&copy.namespace, &copy.dataset, &copy.path, result, &copy.state, &version, &tags, &sources];
        cells.map(text::plain).to_vec()
    };
    let headings = ["NAMESPACE", "DATASET", "PATH", "RESULT", "STATE", "VERSION", "TAGS", "SOURCE"];
    output::print(&output::full_table(&headings, copies.iter().map(row).collect(), &[]))?;
    for copy in copies {
        copy.notes.iter().try_for_each(|note| output::print(&text::plain(&format!("{}: {note}", copy.path))))?;
    }
    Ok(())
}
