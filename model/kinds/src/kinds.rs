//! ① The table of kinds. To add one, see `docs/extending.md`.

pub mod core;
mod data;
mod engines;
mod fleet;
mod identity;
mod operations;
mod parts;

// The folders group the files by subject. Users of these modules need not know the groups.
pub use self::data::{backuprepository, copyrule, dataset, datasetmount, placement, sourcehook, storage};
use self::engines::json_spec;
pub use self::engines::{cacheruntime, cacheruntimeclass, cachetiers, fluid_runtimes, nodecacheruntime, runtime};
pub use self::fleet::{cachelocation, cluster, clusterissuer, join_policy, jointoken, link, site};
pub use self::identity::{accessgrant, identitygrant, identityprovider, quota, rbac, user};
pub use self::operations::{databackup, dataflow, dataload, datamigrate, dataprocess, datarestore};
use self::parts::{common_spec, duration, operation_ref, outage};
pub use self::parts::{embedded, operation, source, trigger, window};

pub use self::accessgrant::{AccessGrant, AccessGrantSpec, GrantedFolder, GrantedPath};
pub use self::backuprepository::{
    BackupRepository, BackupRepositorySpec, BackupRepositoryStatus, CheckResult, Retention, SnapshotInfo,
};
pub use self::cachelocation::{CacheLocation, CacheLocationStatus, MediumUsage, NodeUsage};
pub use self::cacheruntime::CacheRuntime;
pub use self::cacheruntimeclass::CacheRuntimeClass;
pub use self::cachetiers::LoadTier;
pub use self::cluster::{Cluster, ClusterSpec, ClusterState, ClusterStatus};
pub use self::clusterissuer::ClusterIssuer;
pub use self::common_spec::CommonSpec;
pub use self::copyrule::{CopyRule, CopyRuleSpec, CopyRuleStatus, StorageChoice};
pub use self::core::{Event, Namespace, Secret};
pub use self::databackup::{DataBackup, DataBackupSpec, DataBackupStatus};
pub use self::dataflow::{DataFlow, DataFlowSpec, DataFlowStatus, StepKind, StepPhase};
pub use self::dataload::{ClusterLoad, DataLoad, DataLoadSpec, DataLoadStatus, LoadTarget};
pub use self::datamigrate::action::MigrateAction;
pub use self::datamigrate::{
    DataEnd, DataMigrate, DataMigrateSpec, DataMigrateStatus, DatasetRef, MigrateMode, MigrateVerify, StorageRef,
};
pub use self::dataprocess::{DataProcess, DataProcessSpec, DataProcessStatus, Processor};
pub use self::datarestore::{DataRestore, DataRestoreSpec, DataRestoreStatus, MemberDirectory};
pub use self::dataset::{BoundRuntime, CopyState, Dataset, DatasetCopy, DatasetPhase, DatasetSpec, DatasetStatus};
pub use self::datasetmount::{DatasetMount, DatasetMountPhase, DatasetMountSpec, DatasetMountStatus};
pub use self::fluid_runtimes::{
    AlluxioRuntime, EFCRuntime, GooseFSRuntime, JindoRuntime, JuiceFSRuntime, ThinRuntime, ThinRuntimeProfile,
    VineyardRuntime,
};
pub use self::identitygrant::IdentityGrant;
pub use self::identityprovider::{
    ClaimProblem, IdentityProvider, IdentityProviderSpec, IdentityProviderStatus, OidcUser,
};
pub use self::join_policy::JoinPolicy;
pub use self::jointoken::{JoinToken, JoinTokenSpec, JoinTokenStatus};
pub use self::link::{Link, LinkSpec, LinkStatus};
pub use self::nodecacheruntime::NodeCacheRuntime;
pub use self::operation::{
    Operation, OperationKind, OperationPhase, OperationProblem, OperationStatus, Progress, Recurring, RunAfter,
    RunsStatus, WaitingFor,
};
pub use self::outage::Outage;
pub use self::placement::{ClusterChoice, DatasetChoice, Placement, PlacementSpec, PlacementStatus};
pub use self::quota::{Quota, QuotaSpec, QuotaStatus};
pub use self::rbac::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
pub use self::site::Site;
pub use self::source::{EncryptOption, EncryptOptionSource, Mount, SecretKeySelector};
pub use self::sourcehook::{SourceHook, SourceHookSpec, SourceHookStatus};
pub use self::storage::{Storage, StorageSpec, StorageStatus};
pub use self::trigger::{ConcurrencyPolicy, EventKind, EventRule, Trigger};
pub use self::user::{User, UserSpec, UserToken, UserTokenSpec};
pub use self::window::{Day, Window};
pub use crate::names::{DATA_GROUP, FLUVIAL_GROUP, VERSION};

use serde_json::Value;

use crate::field::FieldErrors;
use crate::resource::{DecodeError, Kind, KindInfo, Resource as _, validate};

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
