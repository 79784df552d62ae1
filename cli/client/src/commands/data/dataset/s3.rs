//! `fluvial dataset s3`: prints the settings with which S3 clients read a dataset from the nearest agent.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_mount::machine;
use http::Method;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::args::{Namespace, duration};
use crate::commands::common::times::explain_time;
use crate::{client, output};

#[derive(Debug, Args)]
pub struct Arguments {
    /// The datasets, each as NAME or NAME@REF. The keys read no others. DuckDB gets a secret for each.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    namespace: Namespace,
    /// The member to read from. Default: one on this machine, else the one that has most of the dataset cached.
    #[arg(long)]
    cluster: Option<String>,
    /// How long the keys are valid; at most a week, and no longer than your own credentials.
    #[arg(long, default_value = "12h", value_parser = duration)]
    ttl: Duration,
    /// The form of the settings.
    #[arg(long, value_enum, default_value = "env")]
    format: Format,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    /// Shell variables, for `eval`.
    Env,
    /// A CREATE SECRET statement.
    Duckdb,
    /// Lines of spark-defaults.conf.
    Spark,
    /// One object for each dataset, for scripts.
    Json,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Access {
    region: String,
    expires_at: jiff::Timestamp,
    items: Vec<Endpoint>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    cluster: String,
    url: String,
    socket: Option<String>,
    cached: bool,
    access_key_id: String,
    secret_access_key: String,
}

/// Fetches endpoints and keys for each dataset, and prints them in the chosen format.
pub(super) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let namespace = arguments.namespace.of(client);
    let names = &arguments.names;
    let format = arguments.format;
    // DuckDB and JSON have separate settings for each dataset. The other formats have one key for all datasets.
    let is_separate = matches!(format, Format::Duckdb | Format::Json);
    let others = names.iter().skip(1).filter(|_| !is_separate).map(|text| split_reference(text).0);
    let mut also = others.collect::<Vec<_>>().join(",");
    let mut accesses = Vec::new();
    for name in names {
        accesses.push(request_access(client, &arguments, name, &std::mem::take(&mut also)).await?);
    }
    if is_separate {
        for (name, access) in names.iter().zip(&accesses) {
            print_settings(format, namespace, std::slice::from_ref(name), access, &access.items[0])?;
        }
        return Ok(());
    }
    // Shell variables and Spark settings can name only one endpoint, so find a member that serves all datasets.
    let serves_all = |candidate: &&Endpoint| {
        accesses.iter().all(|access| access.items.iter().any(|other| other.cluster == candidate.cluster))
    };
    let endpoint = accesses[0].items.iter().find(serves_all).with_context(|| {
        format!("no one member serves all of {}: name them one at a time, or use --format duckdb", names.join(", "))
    })?;
    print_settings(format, namespace, names, &accesses[0], endpoint)
}

/// Asks the hub for the S3 endpoints and keys with which `NAME` or `NAME@REF` can be read. The keys `also` read
/// the datasets in that comma-separated list. Fails if no member serves the dataset.
async fn request_access(
    client: &Client,
    Arguments { namespace, cluster, ttl, .. }: &Arguments,
    text: &str,
    also: &str,
) -> Result<Access> {
    let (name, version) = super::common::name_and_version(text, None)?;
    explain_time(client, namespace.of(client), (name, version)).await;
    let dataset_path = super::common::path(namespace.of(client), name)?;
    let machine = machine::id();
    let ttl = ttl.as_secs().to_string();
    let query =
        [("machine", machine.as_str()), ("ttlSeconds", &ttl), ("cluster", cluster.as_deref().unwrap_or_default())];
    let path = client::with_query(
        &format!("{dataset_path}/access"),
        query.into_iter().chain([("also", also)]).chain(version.map(|version| ("version", version))),
    );
    let answer = client::write(client, Method::POST, &path, None).await?;
    let access: Access = serde_json::from_value(answer).context("reading the hub's response")?;
    if access.items.is_empty() {
        let quoted_cluster = cluster.as_ref().map(|cluster| format!(" \"{cluster}\"")).unwrap_or_default();
        bail!(
            "no connected member{quoted_cluster} can read dataset \"{text}\" and has an S3 endpoint for this \
             machine: start one with `fluvial member run --s3-listen IP:PORT`, or set s3Url in its chart"
        );
    }
    Ok(access)
}

/// Prints the settings with which a client reads the datasets `names` from one endpoint.
fn print_settings(
    format: Format,
    namespace: &str,
    names: &[String],
    access: &Access,
    endpoint: &Endpoint,
) -> Result<()> {
    let Access { region, expires_at, .. } = access;
    let name = &names[0];
    let Endpoint { cluster, url, access_key_id: id, secret_access_key: secret, .. } = endpoint;
    // Refuse special characters in the URL. A member chooses its own URL, and shells and databases evaluate this
    // output, so it could otherwise inject commands.
    let is_plain = url.chars().all(|letter| letter.is_ascii_alphanumeric() || ":/.-_[]".contains(letter));
    let (scheme, host) = match url.split_once("://") {
        Some(parts) if is_plain => parts,
        _ => bail!("member \"{cluster}\" has the invalid S3 URL {url:?}: correct its --s3-url"),
    };
    let uris: Vec<_> = names.iter().map(|name| format!("s3://{namespace}/{name}/")).collect();
    let tls = scheme == "https";
    let uri = uris.join(", ");
    let note = format!("{uri} from cluster {cluster}, until {expires_at:.0}");
    output::print(&match format {
        Format::Env => format!(
            "export AWS_ENDPOINT_URL='{url}';\nexport AWS_REGION={region};\nexport AWS_ALLOW_HTTP={};\n\
             export AWS_ACCESS_KEY_ID={id};\nexport AWS_SECRET_ACCESS_KEY={secret};\nunset AWS_SESSION_TOKEN;\n# {note}",
            !tls
        ),
        Format::Duckdb => format!(
            "-- {note}\nCREATE OR REPLACE SECRET \"fluvial_{namespace}_{name}\" (\n  \
             TYPE s3, SCOPE '{uri}', ENDPOINT '{host}', USE_SSL {tls}, URL_STYLE 'path', REGION '{region}',\n  \
             KEY_ID '{id}',\n  SECRET '{secret}'\n);"
        ),
        Format::Spark => {
            let settings = [
                ("endpoint", url.as_str()),
                ("endpoint.region", region),
                ("path.style.access", "true"),
                ("access.key", id),
                ("secret.key", secret),
            ];
            let lines = settings.map(|(key, value)| format!("spark.hadoop.fs.s3a.bucket.{namespace}.{key} {value}"));
            format!("# {}\n{}", note.replace("s3:", "s3a:"), lines.join("\n"))
        }
        Format::Json => {
            let mut settings = json!(endpoint);
            settings["uri"] = json!(uri);
            settings["region"] = json!(region);
            settings["expiresAt"] = json!(expires_at);
            format!("{settings:#}")
        }
    })
}
