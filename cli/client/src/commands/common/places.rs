//! Sends a command with folders and URIs to the hub, which decides what they mean. The client only resolves paths
//! and reads its environment.
//!
//! Invariant: keys from the environment go only to a fleet that `fluvial up` runs on this machine. On a shared fleet,
//! other people could read them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::answers::locations::{LocationAnswer, LocationRequest, SecretValues, is_registered};
use fluvial_kinds::display::human_duration;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource;
use fluvial_kinds::sources::cloud_variables;
use kube::Client;
use secrecy::ExposeSecret as _;
use serde_json::json;

pub(crate) use super::filters::FilterArgs;
use super::options::{Options, SplitOptions};
use crate::client::Failure;
use crate::location::{self, is_location};
use crate::{lines, objects, output};

const FIPS_VARIABLE: &str = "AWS_USE_FIPS_ENDPOINT";

/// The servers, identities and options of a command's URIs.
#[derive(Debug, Default, Args)]
pub(crate) struct AccessArgs {
    /// The AWS profile. For one end only, write `--option source.profile=NAME` or `--option target.profile=NAME`.
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// The server of the buckets. Default: the one that the cloud's own tools would use.
    #[arg(long, value_name = "URL")]
    endpoint_url: Option<String>,
    /// Read a public bucket without an account.
    #[arg(long)]
    no_sign_request: bool,
    #[command(flatten)]
    options: Options,
}

impl AccessArgs {
    pub(crate) const fn is_empty(&self) -> bool {
        self.profile.is_none() && self.endpoint_url.is_none() && !self.no_sign_request && self.options.is_empty()
    }

    /// The backend options, including those that `--profile`, `--endpoint-url` and `--no-sign-request` stand for.
    pub(crate) fn options(&self) -> Result<SplitOptions> {
        let mut options = self.options.sorted()?;
        for (flag, option, value) in [
            ("--profile", "profile", self.profile.as_deref()),
            ("--endpoint-url", "endpoint", self.endpoint_url.as_deref()),
            ("--no-sign-request", "allow_anonymous", self.no_sign_request.then_some("true")),
        ] {
            let Some(value) = value else { continue };
            let other = options.plain.insert(option.to_owned(), value.to_owned());
            ensure!(other.is_none_or(|other| other == value), "{flag} contradicts --option {option}: give only one");
        }
        Ok(options)
    }
}

/// Catches a name such as `data` that probably means the local folder `./data`, although it would be taken for a
/// dataset or Storage.
///
/// Only names of existing local folders are checked. Such a name is refused if no object has it. If an earlier command
/// created an object of that name for another location, the name is refused or causes a warning.
pub(crate) async fn refuse_bare_folders(
    client: &Client,
    namespace: &str,
    datasets: &[String],
    storages: &[String],
) -> Result<()> {
    // Check the sources, which would be taken for datasets.
    refuse_if_no_object::<Dataset>(client, namespace, datasets).await?;
    for name in datasets.iter().filter(|name| !is_location(name) && Path::new(name).is_dir()) {
        let Ok(Some(dataset)) = objects::get::<Dataset>(client, namespace, name).await else { continue };
        let [source] = dataset.sources() else { continue };
        let local_folder = location::parse(name)?;
        // An earlier command may have registered a dataset of this name for another folder, without the user noticing.
        if is_registered(&dataset.metadata) && source.mount_point != local_folder.to_string() {
            let source = text::plain(&source.mount_point);
            let ambiguity_message = format!(
                "\"{name}\" means the dataset of {source}, not the folder here: write either that, or ./{name}"
            );
            // If a target is another folder or a URI, the source probably means the folder here, so refuse. Otherwise a
            // warning is enough.
            let is_elsewhere =
                |target: &String| is_location(target) && location::parse(target).is_ok_and(|uri| uri != local_folder);
            ensure!(!storages.iter().any(is_elsewhere), ambiguity_message);
            eprintln!("warning: {ambiguity_message}");
        }
    }

    // Check the targets, which would be taken for Storages.
    refuse_if_no_object::<Storage>(client, "", storages).await?;
    for name in storages.iter().filter(|name| !is_location(name) && Path::new(name).is_dir()) {
        let Ok(Some(storage)) = objects::get::<Storage>(client, "", name).await else { continue };
        if is_registered(&storage.metadata) && storage.spec.uri != location::parse(name)?.to_string() {
            let uri = text::plain(&storage.spec.uri);
            let ambiguity_message =
                format!("\"{name}\" means the Storage at {uri}, not the folder here: write either that, or ./{name}");
            // If all sources are dataset names, the target probably does mean the Storage, so a warning is enough.
            ensure!(
                !datasets.iter().any(|source| is_location(source) || Path::new(source).is_dir()),
                ambiguity_message
            );
            eprintln!("warning: {ambiguity_message}");
        }
    }
    Ok(())
}

/// Fails if one of `names` is the name of a local folder, but of no object of kind `R`.
async fn refuse_if_no_object<R: Resource>(client: &Client, namespace: &str, names: &[String]) -> Result<()> {
    for name in names.iter().filter(|name| !is_location(name) && Path::new(name).is_dir()) {
        let is_missing = R::INFO.name_rule.problem(name).is_some()
            || matches!(objects::get::<R>(client, namespace, name).await, Ok(None));
        ensure!(
            !is_missing,
            "there is no {} \"{name}\": for the folder of that name, write ./{name}",
            R::INFO.singular
        );
    }
    Ok(())
}

/// Which end of a copy an argument names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Source,
    Target,
}

/// Converts a folder or URI argument to an absolute URI, and remembers how it was typed, for later messages. The name
/// of a dataset or Storage is returned unchanged.
fn resolve(text: &str, end: End) -> Result<String> {
    if !is_location(text) {
        return Ok(text.to_owned());
    }
    let uri = location::parse(text)?;
    output::places::remember(&uri.to_string(), text);
    if end == End::Source {
        location::require_source(text, &uri)?;
    }
    // Keep a target's final slash. It says that the target is a directory, even if it is named like a file.
    let needs_slash = end == End::Target && text.ends_with('/') && !uri.to_string().ends_with('/');
    Ok(format!("{uri}{}", if needs_slash { "/" } else { "" }))
}

/// Builds a request that names these sources and targets. The caller adds what the hub is to do with them.
pub(crate) async fn request(
    client: &Client,
    sources: &[String],
    targets: &[String],
    access: &AccessArgs,
) -> Result<LocationRequest> {
    let SplitOptions { plain, secret } = access.options()?;
    // Keys from the environment go only to the user's own fleet, which runs on this machine.
    let machine = fluvial_mount::machine::id();
    let clusters = objects::list_visible::<Cluster>(client).await?;
    let is_own_fleet =
        clusters.iter().any(|cluster| cluster.has_local_identity() && cluster.machine() == Some(&machine));
    let wants_fips = std::env::var(FIPS_VARIABLE).is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    if wants_fips && !is_own_fleet && sources.iter().chain(targets).any(|text| text.starts_with("s3://")) {
        eprintln!("warning: {FIPS_VARIABLE} does not reach a shared fleet: name the FIPS endpoint with --endpoint-url");
    }
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let directory = std::env::current_dir().unwrap_or_default();
    Ok(LocationRequest {
        sources: sources.iter().map(|text| resolve(text, End::Source)).collect::<Result<_>>()?,
        targets: targets.iter().map(|text| resolve(text, End::Target)).collect::<Result<_>>()?,
        machine,
        environment: SecretValues(cloud_variables::to_send(variables, &directory.to_string_lossy(), is_own_fleet)),
        options: plain,
        secret_options: SecretValues(
            secret.into_iter().map(|(key, value)| (key, value.expose_secret().to_owned())).collect(),
        ),
        ..LocationRequest::default()
    })
}

/// Like [`request`], for a source that the hub knows already. If it is a folder, it need not exist: it may be lost, or
/// a copy that is to be repaired.
pub(crate) async fn request_for_known(
    client: &Client,
    source: &str,
    targets: &[String],
    access: &AccessArgs,
) -> Result<LocationRequest> {
    let mut request = request(client, &[], targets, access).await?;
    let source_text = if is_location(source) { location::parse(source)?.to_string() } else { source.to_owned() };
    output::places::remember(&source_text, source);
    request.sources.push(source_text);
    Ok(request)
}

/// Rewords the hub's `OBJECT is invalid: spec.FIELD: WHY` as `FIELD: WHY`, or as `--include: WHY` or `--exclude: WHY`
/// for a filter. Other messages are unchanged.
fn without_object(message: &str) -> String {
    let fault = message.split_once(" is invalid: spec.").and_then(|(_, fault)| fault.split_once(": "));
    let Some((field, why)) = fault else { return message.to_owned() };
    match field.rsplit('.').next().and_then(|last| last.split('[').next()) {
        Some(option @ ("include" | "exclude")) => format!("--{option}: {why}"),
        _ => format!("{field}: {why}"),
    }
}

/// Posts `request` to the hub's `locations` route, which resolves folders and URIs. Prints the notes and warnings of
/// the answer, and returns it.
pub(crate) async fn send(client: &Client, namespace: &str, request: &LocationRequest) -> Result<LocationAnswer> {
    let path = format!("/apis/fluvial.io/v1alpha1/namespaces/{namespace}/locations");
    let answer = match lines::post_and_wait(client, &path, &json!(request)).await {
        // The user typed options and patterns, and never saw the object that the hub built from them, so leave the
        // object out of the message.
        Err(Failure::Refused(status)) if status.reason == "Invalid" => bail!(without_object(&status.message)),
        answer => answer?,
    };
    let answer: LocationAnswer = serde_json::from_value(answer)?;
    // Without `-v`, a listing or a comparison prints no notes: it changes nothing, and its errors name the server.
    let only_reads = request.list.is_some() || request.compare;
    for note in &answer.notes {
        if output::is_verbose() || !(only_reads || answer.minor_notes.contains(note)) {
            eprintln!("note: {}", text::plain(&output::places::as_paths(note)));
        }
    }
    answer.warnings.iter().for_each(|warning| eprintln!("warning: {}", text::plain(warning)));
    Ok(answer)
}

/// Calls [`send`] with a time limit. It is meant for requests that store nothing, such as comparisons: when the time is
/// up, the request is dropped and the hub stops its work.
pub(crate) async fn send_within(
    client: &Client,
    namespace: &str,
    request: &LocationRequest,
    limit: Duration,
) -> Result<LocationAnswer> {
    match tokio::time::timeout(limit, Box::pin(send(client, namespace, request))).await {
        Ok(answer) => answer,
        Err(_) => bail!("the locations were not compared within {}: allow more with --timeout", human_duration(limit)),
    }
}
