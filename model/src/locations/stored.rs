//! Compares the place and the options of a stored source or Storage with those of a command.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::storage::backends::FILE_NAME_OPTION;
use fluvial_base::storage::place;
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, annotations};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::parts::source::{EncryptOption, EncryptOptionSource, SecretKeySelector};
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::sources::{dialect, lending};
use fluvial_kinds::uri::Uri;

use super::access::{End, is_explicit, is_identity_option};
use super::context::{Inputs, Location};
use crate::tenancy::folders;

pub(super) const SKIP_UNSUPPORTED: &str = "skip_unsupported";
/// The options that only say where the server is.
const ADDRESS: [&str; 3] = ["endpoint", "region", "account_name"];

/// The location, options and secrets of a stored object, which is a dataset's only source, a Storage or a repository.
pub(super) struct Stored<'a> {
    meta: &'a ObjectMeta,
    pub uri: Uri,
    /// The cluster of a folder.
    cluster: &'a str,
    options: BTreeMap<String, String>,
    /// The secret options by name. A value is `None` if the caller may not read it.
    secrets: BTreeMap<String, Option<&'a String>>,
}

/// The names of the options in which a command differs from what is stored.
#[derive(Debug, Default)]
pub(super) struct Difference {
    /// The options that say how to reach the same files.
    pub access: Vec<String>,
    /// The options that change what is read or written.
    pub behaviour: Vec<String>,
}

impl Difference {
    pub(super) const fn is_empty(&self) -> bool {
        self.access.is_empty() && self.behaviour.is_empty()
    }
}

/// The address of the server that a URI and its options select, normalized so that addresses can be compared.
pub(super) fn server(uri: &Uri, options: &BTreeMap<String, String>) -> String {
    place::server(&uri.to_string(), options, |_| false).replace("localhost", "127.0.0.1")
}

/// The references to an end's secret options in the Secret `name`.
pub(super) fn references(end: &End, namespace: &str, name: &str) -> Vec<EncryptOption> {
    let reference = |key: &String| {
        let secret_key_ref = SecretKeySelector {
            name: name.to_owned(),
            key: key.clone(),
            namespace: namespace.to_owned(),
            ..SecretKeySelector::default()
        };
        EncryptOption { name: key.clone(), value_from: EncryptOptionSource { secret_key_ref } }
    };
    end.secrets.0.keys().map(reference).collect()
}

/// A dataset's synced copies on the server of `location`, each with its URI.
pub(super) fn mirrors_beside<'a>(
    inputs: &Inputs<'_>,
    dataset: &'a Dataset,
    location: &Location,
) -> Vec<(&'a DatasetCopy, Uri)> {
    let is_beside = |copy: &&DatasetCopy| {
        let storage = inputs.known.storages.get(&copy.storage).and_then(|storage| Stored::storage(inputs, storage));
        storage.is_some_and(|storage| storage.may_be_on_server_of(inputs, location))
    };
    let homes = dataset.status.iter().flat_map(|status| &status.homes);
    let mirrors = homes.filter(|copy| copy.mirror && copy.state != CopyState::Removing).filter(is_beside);
    mirrors.filter_map(|copy| Some((copy, Uri::parse(&copy.uri).ok()?))).collect()
}

/// A dataset's synced copy at exactly this location.
pub(super) fn mirror_at<'a>(inputs: &Inputs<'_>, dataset: &'a Dataset, location: &Location) -> Option<&'a DatasetCopy> {
    mirrors_beside(inputs, dataset, location)
        .into_iter()
        .find(|(_, uri)| *uri == location.end.uri)
        .map(|(copy, _)| copy)
}

/// Finds the copy of a single-file dataset in which that file lies at exactly `location`.
pub(super) fn mirror_of_file<'a>(
    inputs: &Inputs<'_>,
    dataset: &'a Dataset,
    location: &Location,
) -> Option<&'a DatasetCopy> {
    let [source] = dataset.sources() else { return None };
    let own_name = source.mount_point.rsplit('/').next()?;
    let name = source.options.get(FILE_NAME_OPTION).map_or(own_name, String::as_str);
    let is_place = |(copy, uri): &(&DatasetCopy, Uri)| {
        copy.files == 1 && uri.join(name).is_ok_and(|file| file == location.end.uri)
    };
    mirrors_beside(inputs, dataset, location).into_iter().find(is_place).map(|(copy, _)| copy)
}

/// A dataset's only source, if that is this location.
pub(super) fn source_at<'a>(inputs: &Inputs<'a>, dataset: &'a Dataset, location: &Location) -> Option<Stored<'a>> {
    // A file that is copied under another name counts as another source. Otherwise its sync would remove the copy that
    // has the earlier name.
    let has_name =
        |source: &Stored<'_>| source.options.get(FILE_NAME_OPTION) == location.end.options.get(FILE_NAME_OPTION);
    Stored::source(inputs, dataset).filter(|source| {
        source.uri == location.end.uri && has_name(source) && source.may_be_on_server_of(inputs, location)
    })
}

impl<'a> Stored<'a> {
    /// Parses a stored location, and translates its options and secrets to their native names. `None` if the URI is
    /// invalid.
    fn new(
        inputs: &Inputs<'a>,
        meta: &'a ObjectMeta,
        uri: &str,
        cluster: &'a str,
        options: &BTreeMap<String, String>,
        secrets: &[EncryptOption],
    ) -> Option<Self> {
        let uri = Uri::parse(uri).ok()?;
        let values = inputs.known.secrets.get(&meta.uid);
        let secrets =
            secrets.iter().map(|option| (option.name.clone(), values.and_then(|all| all.0.get(&option.name))));
        let secrets = dialect::translate(uri.scheme(), secrets);
        Some(Self { meta, cluster, options: dialect::options(uri.scheme(), options), secrets, uri })
    }

    /// Describes a dataset's source. Returns `None` unless the dataset has exactly one source, which is mounted at its
    /// root.
    pub(super) fn source(inputs: &Inputs<'a>, dataset: &'a Dataset) -> Option<Self> {
        let [mount] = dataset.sources() else { return None };
        if mount.path != "/" {
            return None;
        }
        let scanner = dataset.status.as_ref().and_then(|status| status.source_cluster.as_deref());
        let cluster = scanner.or_else(|| annotations::source_clusters(&dataset.metadata).next()).unwrap_or_default();
        Self::new(inputs, &dataset.metadata, &mount.mount_point, cluster, &mount.options, &mount.encrypt_options)
    }

    pub(super) fn storage(inputs: &Inputs<'a>, storage: &'a Storage) -> Option<Self> {
        let spec = &storage.spec;
        Self::new(inputs, &storage.metadata, &spec.uri, &spec.cluster, &spec.options, &spec.encrypt_options)
    }

    /// Describes a repository without its password.
    pub(super) fn repository(inputs: &Inputs<'a>, repository: &'a BackupRepository) -> Option<Self> {
        let spec = &repository.spec;
        let mut stored =
            Self::new(inputs, &repository.metadata, &spec.uri, &spec.cluster, &spec.options, &spec.encrypt_options)?;
        stored.secrets.remove(dialect::UNTRIMMED_PASSWORD);
        Some(stored)
    }

    pub(super) fn options(&self) -> &BTreeMap<String, String> {
        &self.options
    }

    /// Whether this object is on the same server as `location`, or for a folder on the same machine.
    pub(super) fn is_on_server_of(&self, inputs: &Inputs<'_>, location: &Location) -> bool {
        let end = &location.end;
        if end.uri.is_folder() {
            return folders::share_machine(self.cluster, &location.cluster, &inputs.known.clusters);
        }
        // On a shared fleet, a command that gives no endpoint matches a Storage on any server, because users need not
        // know the endpoints of the Storages.
        if !inputs.is_own_fleet && self.meta.namespace.is_empty() && !end.options.contains_key("endpoint") {
            return true;
        }

        // If the address is stored only as a secret, it must be readable and equal the command's.
        match ["endpoint", "connection_string"].into_iter().find_map(|name| self.secrets.get_key_value(name)) {
            Some((name, value)) if !self.options.contains_key("endpoint") => {
                value.is_some() && *value == end.secrets.0.get(name)
            }
            _ => server(&self.uri, &self.options) == server(&end.uri, &end.options),
        }
    }

    /// Whether both this object and `end` use the agent's own cloud identity, with the same profile and no stored keys.
    /// Some stored objects were registered in this way.
    pub(super) fn has_agents_profile(&self, inputs: &Inputs<'_>, end: &End) -> bool {
        let profile = end.options.get("profile").or_else(|| inputs.request.environment.0.get("AWS_PROFILE"));
        lending::is_agent(&self.options)
            && lending::is_agent(&end.options)
            && !self.secrets.keys().any(|name| is_identity_option(name))
            && self.options.get("profile") == profile
    }

    /// Like [`Self::is_on_server_of`], but also true if the same profile selects a server that is not recorded.
    fn may_be_on_server_of(&self, inputs: &Inputs<'_>, location: &Location) -> bool {
        let is_unrecorded = is_registered(self.meta)
            && !self.options.contains_key("endpoint")
            && location.probed.settings.contains_key("endpoint")
            && !is_explicit(inputs.request, location.end.side, "endpoint");
        self.is_on_server_of(inputs, location) || (is_unrecorded && self.has_agents_profile(inputs, &location.end))
    }

    /// Whether this object's keys are permanent while those of `end` expire. Replacing the stored keys would then make
    /// the object's work fail later.
    pub(super) fn outlasts(&self, end: &End) -> bool {
        end.has_expiring_keys() && !["session_token", "sas_token"].iter().any(|name| self.secrets.contains_key(*name))
    }

    /// The options, including secret ones, in which `end` differs from this object, split by whether they affect only
    /// access or also behaviour.
    pub(super) fn difference(&self, end: &End) -> Difference {
        let stored_names = self.options.keys().chain(self.secrets.keys());
        let names: BTreeSet<&String> = stored_names.chain(end.options.keys()).chain(end.secrets.0.keys()).collect();
        let differs = |name: &&String| {
            self.options.get(*name) != end.options.get(*name)
                || self.secrets.get(*name).copied() != end.secrets.0.get(*name).map(Some)
        };
        // Adding `skip_unsupported` counts as access, because it only makes a source readable that was unreadable
        // before.
        let adds_skip_unsupported = |name: &str| name == SKIP_UNSUPPORTED && !self.options.contains_key(name);
        let is_access =
            |name: &String| is_identity_option(name) || ADDRESS.contains(&name.as_str()) || adds_skip_unsupported(name);
        let (access, behaviour) = names.into_iter().filter(differs).cloned().partition(is_access);
        Difference { access, behaviour }
    }

    /// Gives `end` this object's value of each option that changes what is read or written.
    pub(super) fn keep_behaviour(&self, end: &mut End) {
        for name in self.difference(end).behaviour.into_iter().chain([SKIP_UNSUPPORTED.to_owned()]) {
            end.options.remove(&name);
            end.secrets.0.remove(&name);
            end.options.extend(self.options.get(&name).map(|value| (name.clone(), value.clone())));
            end.secrets.0.extend(self.secrets.get(&name).copied().flatten().map(|value| (name, value.clone())));
        }
    }

    /// Like `difference`, but keeps only the options that the user gave explicitly, and omits those that give the
    /// server's address.
    pub(super) fn explicit_difference(&self, inputs: &Inputs<'_>, end: &End) -> Difference {
        let mut difference = self.difference(end);
        let is_asked = |name: &String| {
            (end.options.contains_key(name) || end.secrets.0.contains_key(name))
                && is_explicit(inputs.request, end.side, name)
                && !ADDRESS.contains(&name.as_str())
        };
        difference.access.retain(is_asked);
        difference.behaviour.retain(is_asked);
        difference
    }

    /// Whether a command can use this dataset or Storage as it is, with its stored keys. It must be on the same server,
    /// and agree with the options that the user gave explicitly.
    ///
    /// This applies to an object that commands may not edit (`is_changeable` is false). On a shared fleet it also
    /// applies to automatically registered buckets, because commands do not send their environment's keys there.
    pub(super) fn serves(&self, inputs: &Inputs<'_>, location: &Location, is_changeable: bool) -> bool {
        let end = &location.end;
        let is_shared = !inputs.is_own_fleet && !end.uri.is_folder() && self.difference(end).behaviour.is_empty();
        (!is_changeable || is_shared)
            && self.is_on_server_of(inputs, location)
            && self.explicit_difference(inputs, end).is_empty()
    }
}
