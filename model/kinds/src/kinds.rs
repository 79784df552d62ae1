//! ① The table of kinds. To add one, see `docs/extending.md`.

use crate::resource::Resource;
pub mod core;
pub mod data;
pub mod engines;
pub mod fleet;
pub mod identity;
pub mod operations;
pub mod parts;

use serde_json::Value;

use self::core::{Event, Namespace, Secret};
use crate::decoding::field::FieldErrors;
use crate::kinds::data::backuprepository::BackupRepository;
use crate::kinds::data::copyrule::CopyRule;
use crate::kinds::data::dataset::Dataset;
use crate::kinds::data::datasetmount::DatasetMount;
use crate::kinds::data::placement::Placement;
use crate::kinds::data::sourcehook::SourceHook;
use crate::kinds::data::storage::Storage;
use crate::kinds::engines::cacheruntime::CacheRuntime;
use crate::kinds::engines::cacheruntimeclass::CacheRuntimeClass;
use crate::kinds::engines::fluid_runtimes::{
    AlluxioRuntime, EFCRuntime, GooseFSRuntime, JindoRuntime, JuiceFSRuntime, ThinRuntime, ThinRuntimeProfile,
    VineyardRuntime,
};
use crate::kinds::engines::nodecacheruntime::NodeCacheRuntime;
use crate::kinds::fleet::cachelocation::CacheLocation;
use crate::kinds::fleet::cluster::Cluster;
use crate::kinds::fleet::clusterissuer::ClusterIssuer;
use crate::kinds::fleet::jointoken::JoinToken;
use crate::kinds::fleet::link::Link;
use crate::kinds::identity::accessgrant::AccessGrant;
use crate::kinds::identity::identitygrant::IdentityGrant;
use crate::kinds::identity::identityprovider::IdentityProvider;
use crate::kinds::identity::quota::Quota;
use crate::kinds::identity::rbac::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use crate::kinds::identity::user::{User, UserToken};
use crate::kinds::operations::databackup::DataBackup;
use crate::kinds::operations::dataflow::DataFlow;
use crate::kinds::operations::dataload::DataLoad;
use crate::kinds::operations::datamigrate::DataMigrate;
use crate::kinds::operations::dataprocess::DataProcess;
use crate::kinds::operations::datarestore::DataRestore;
use crate::resource::{DecodeError, Kind, KindInfo, validate};

/// Every kind that the hub serves.
pub static KINDS: &[Kind] = &[
    Kind::of::<Namespace>(),
    Kind::of::<Secret>(),
    Kind::of::<Event>(),
    Kind::of::<Dataset>(),
    Kind::of::<DataMigrate>(),
    Kind::of::<DataBackup>(),
    Kind::of::<DataRestore>(),
    Kind::of::<DataLoad>(),
    Kind::of::<DataProcess>(),
    Kind::of::<DataFlow>(),
    Kind::of::<AlluxioRuntime>(),
    Kind::of::<JindoRuntime>(),
    Kind::of::<JuiceFSRuntime>(),
    Kind::of::<EFCRuntime>(),
    Kind::of::<GooseFSRuntime>(),
    Kind::of::<VineyardRuntime>(),
    Kind::of::<ThinRuntime>(),
    Kind::of::<ThinRuntimeProfile>(),
    Kind::of::<CacheRuntime>(),
    Kind::of::<CacheRuntimeClass>(),
    Kind::of::<NodeCacheRuntime>(),
    Kind::of::<Cluster>(),
    Kind::of::<Storage>(),
    Kind::of::<IdentityGrant>(),
    Kind::of::<AccessGrant>(),
    Kind::of::<Link>(),
    Kind::of::<BackupRepository>(),
    Kind::of::<Placement>(),
    Kind::of::<CopyRule>(),
    Kind::of::<CacheLocation>(),
    Kind::of::<DatasetMount>(),
    Kind::of::<SourceHook>(),
    Kind { validate: validate_quota, ..Kind::of::<Quota>() },
    Kind::of::<JoinToken>(),
    Kind::of::<ClusterIssuer>(),
    Kind::of::<Role>(),
    Kind::of::<RoleBinding>(),
    Kind::of::<ClusterRole>(),
    Kind::of::<ClusterRoleBinding>(),
    Kind::of::<IdentityProvider>(),
    Kind::of::<User>(),
    Kind::of::<UserToken>(),
];

/// The kinds that run to completion, in the order in which `fluvial op` lists them.
pub static OPERATIONS: &[KindInfo] =
    &[DataFlow::INFO, DataMigrate::INFO, DataLoad::INFO, DataBackup::INFO, DataRestore::INFO, DataProcess::INFO];

/// Validates a Quota, including the kinds that it names.
fn validate_quota(new: &Value, old: Option<&Value>) -> Result<FieldErrors, DecodeError> {
    let mut errors = validate::<Quota>(new, old)?;
    Quota::from_value(new)?.validate_kinds(KINDS, &mut errors);
    Ok(errors)
}

/// The kind that a store key belongs to.
pub fn kind_of_key(key: &str) -> Option<&'static Kind> {
    let mut parts = key.strip_prefix("/registry/")?.splitn(3, '/');
    let group = parts.next()?;
    let plural = parts.next()?;
    let group = if group == "core" { "" } else { group };
    find(group, plural)
}

/// The kind served under a group and a plural name.
pub fn find(group: &str, plural: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|k| k.info.group == group && k.info.plural == plural)
}
