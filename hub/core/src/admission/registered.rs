//! ① Keeps users within the named paths of a Storage that was registered for a command.
//!
//! Such a Storage lies at the directory above the command's target, and has the command's keys. Nobody has offered the
//! rest of it, so neither `*` nor the grant `open` includes it. The same goes for a registered repository, which has
//! the command's password too.

use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::grants::{self, Need};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::identity::accessgrant::OPEN;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::uri::Uri;
use fluvial_raft::store::Consistency;
use serde_json::Value;

use super::common::{AdmissionError, is};
use crate::grants::load_all;
use crate::objects::Objects;
use crate::stored;

/// Refuses those `needs` of a user's object that are in a registered Storage, unless a grant names that Storage, or the
/// object works on its dataset's synced copy there.
pub(super) async fn check(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
    needs: &[Need],
) -> Result<(), AdmissionError> {
    let namespace = stored::meta(object, "namespace");
    for need in needs {
        if let Need::Repository(name) = need {
            Box::pin(check_repository(objects, namespace, name)).await?;
        }
        let (Need::Storage(name) | Need::StoragePath { storage: name, .. } | Need::DefaultMirror { storage: name, .. }) =
            need
        else {
            continue;
        };
        let storage = objects.find::<Storage>("", name, Consistency::Stale).await?;
        let Some(storage) = storage.filter(|storage| is_registered(&storage.metadata)) else { continue };
        let grants = load_all(objects, Consistency::Stale).await?.without(OPEN);
        let is_granted = grants.names_storage(namespace, name) && grants.allows(namespace, need);
        let is_allowed = is_granted || (is::<DataMigrate>(info) && is_for_own_copy(objects, object, &storage).await?);
        if !is_allowed {
            let message = format!(
                "Storage {name} was registered for a command, and reaches only the paths that such commands have named; an \
                 administrator grants more with `{}`",
                grants::command(namespace, std::slice::from_ref(need))
            );
            return Err(AdmissionError::NotGranted { message });
        }
    }
    Ok(())
}

/// Refuses a registered repository, unless a grant names it.
async fn check_repository(objects: &Objects, namespace: &str, name: &str) -> Result<(), AdmissionError> {
    let repository = objects.find::<BackupRepository>("", name, Consistency::Stale).await?;
    if repository.is_none_or(|repository| !is_registered(&repository.metadata))
        || load_all(objects, Consistency::Stale).await?.names_repository(namespace, name)
    {
        return Ok(());
    }
    let command = grants::command(namespace, &[Need::Repository(name.to_owned())]);
    let message =
        format!("repository {name} was registered for a command; an administrator grants it with `{command}`");
    Err(AdmissionError::NotGranted { message })
}

/// Whether a migration only updates or checks a synced copy that its dataset already has in `storage`.
async fn is_for_own_copy(objects: &Objects, object: &Value, storage: &Storage) -> Result<bool, AdmissionError> {
    let operation = DataMigrate::from_value(object)?;
    let stays_at_copy = matches!(operation.spec.mode, MigrateMode::Sync | MigrateMode::Verify | MigrateMode::Cutover);
    let Some((namespace, name)) = operation.dataset().filter(|_| stays_at_copy) else { return Ok(false) };
    let status =
        objects.get::<Dataset>(namespace, name, Consistency::Stale).await?.and_then(|found| found.object.status);
    let has_copy_at = |path: &str| {
        let uri = Uri::parse(&storage.spec.uri).and_then(|top| top.join(path)).map(|uri| uri.to_string());
        let mut copies =
            status.iter().flat_map(|status| &status.homes).filter(|copy| copy.mirror && copy.is_in(storage));
        copies.any(|copy| path.is_empty() || uri.as_ref().is_ok_and(|uri| copy.uri == *uri))
    };
    let mut targets = operation.storage_fields().filter(|(target, _)| target.name == storage.metadata.name);
    Ok(targets.all(|(target, _)| has_copy_at(&target.path)))
}
