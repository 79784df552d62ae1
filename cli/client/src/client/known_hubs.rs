//! The addresses of a fleet's hubs: those that the kubeconfig lists, and those learned from the hubs' responses.
//!
//! Learned addresses are kept in the user's cache directory, which the Python SDK shares, so the kubeconfig is never
//! rewritten. Each hub is verified against the kubeconfig's CA before it receives credentials.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use kube::config::Kubeconfig;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The name of the kubeconfig extension that lists a fleet's other hubs, in the form `{servers: [URL]}`.
const EXTENSION: &str = "fluvial.io/hubs";

#[derive(Debug, Clone, Default)]
pub(crate) struct KnownHubs {
    /// The kubeconfig's own server, as `https://HOST:PORT`.
    pub(crate) server: String,
    listed: Vec<String>,
    learned: Vec<String>,
    cache: Option<PathBuf>,
}

impl KnownHubs {
    /// Creates a list with `server` as its only hub. It never learns further addresses.
    pub(crate) fn only(server: &str) -> Self {
        Self { server: server.trim_end_matches('/').to_owned(), ..Self::default() }
    }

    /// The hubs of the kubeconfig's current cluster: its server, those that its extension lists, and those in the cache
    /// file.
    pub(crate) fn of(file: &Kubeconfig) -> Self {
        let context = file.contexts.iter().find(|context| Some(&context.name) == file.current_context.as_ref());
        let cluster_name = context.and_then(|context| Some(&context.context.as_ref()?.cluster));
        let cluster = file.clusters.iter().find(|cluster| Some(&cluster.name) == cluster_name);
        let Some(cluster) = cluster.and_then(|cluster| cluster.cluster.as_ref()) else { return Self::default() };
        let mut hubs = Self::only(cluster.server.as_deref().unwrap_or_default());
        if let Some(hubs_extension) = cluster.extensions.iter().flatten().find(|extension| extension.name == EXTENSION)
        {
            hubs.listed = serde_json::from_value(hubs_extension.extension["servers"].clone()).unwrap_or_default();
        }

        // Cache addresses only if the kubeconfig has the fleet's CA. Without it, nothing would prove that another
        // address belongs to the same fleet.
        let authority = cluster.certificate_authority_data.as_ref().or(cluster.certificate_authority.as_ref());
        let path_from_env = |variable| std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
        let cache_folder = path_from_env("XDG_CACHE_HOME").or_else(|| Some(path_from_env("HOME")?.join(".cache")));
        // Each fleet has its own cache file, named after a hash of its server and its CA.
        hubs.cache = cache_folder.zip(authority).map(|(cache_folder, authority)| {
            cache_folder.join("fluvial/hubs").join(hex::encode(Sha256::digest(format!("{}\n{authority}", hubs.server))))
        });
        let cached_urls = hubs.cache.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
        hubs.learned = cached_urls.unwrap_or_default().lines().map(str::to_owned).collect();
        hubs
    }

    /// The URLs of all known hubs, without duplicates. The kubeconfig's own server comes first.
    pub(crate) fn all(&self) -> Vec<String> {
        let mut all = vec![self.server.clone()];
        for url in self.learned.iter().chain(&self.listed).map(|url| url.trim_end_matches('/')) {
            if url.starts_with("https://") && !all.iter().any(|known| known == url) {
                all.push(url.to_owned());
            }
        }
        all
    }

    /// Replaces the learned addresses with the comma-separated ones from a hub's response, and saves them in the cache
    /// file. Does nothing if this list has no cache file.
    pub(crate) fn learn(&mut self, addresses: &str) {
        let urls =
            addresses.split(',').filter(|address| !address.is_empty()).map(|address| format!("https://{address}"));
        let urls: Vec<String> = urls.filter(|url| *url != self.server).collect();
        let Some(file) = &self.cache else { return };
        if urls == self.learned {
            return;
        }
        let save = || {
            let folder = file.parent()?;
            std::fs::create_dir_all(folder).ok()?;
            let mut temporary = tempfile::NamedTempFile::new_in(folder).ok()?;
            temporary.write_all(urls.join("\n").as_bytes()).ok()?;
            temporary.persist(file).ok()
        };
        // If the cache file cannot be written, only this process knows the addresses.
        let _ = save();
        self.learned = urls;
    }

    /// Returns the YAML `kubeconfig` with an extension that lists all known hubs, so that it can fail over on another
    /// machine too. With only one hub, the text is unchanged.
    pub(crate) fn listed_in(&self, kubeconfig: &str) -> Result<String> {
        let servers = self.all();
        if servers.len() == 1 {
            return Ok(kubeconfig.to_owned());
        }
        let mut config: Value = serde_yaml_ng::from_str(kubeconfig).context("reading the kubeconfig")?;
        for entry in config["clusters"].as_array_mut().into_iter().flatten() {
            if entry["cluster"]["server"].as_str().is_some_and(|url| url.trim_end_matches('/') == self.server) {
                let mut extensions = entry["cluster"]["extensions"].as_array().cloned().unwrap_or_default();
                extensions.retain(|extension| extension["name"] != EXTENSION);
                extensions.push(json!({ "name": EXTENSION, "extension": { "servers": servers } }));
                entry["cluster"]["extensions"] = extensions.into();
            }
        }
        serde_yaml_ng::to_string(&config).context("writing the kubeconfig")
    }
}
