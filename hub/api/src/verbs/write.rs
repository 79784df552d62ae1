//! ① create, update, patch and server-side apply.
//!
//! A write is first computed from this replica's local state, which needs no quorum round trip. Only if that attempt
//! fails or changes nothing is the write recomputed from a linearizable read.
//!
//! Invariants: every write is conditional on the state it was computed from; a conflict is returned only if the caller
//! gave a `resourceVersion`, and otherwise retried a bounded number of times; no request is rejected on stale state
//! alone; status is written only through its subresource, which writes nothing else; clients cannot set server-managed
//! metadata.

use axum::response::Response;
use fluvial_base::helpers::text::printable;
use fluvial_base::store::{Compare, Op, Revision, Txn, TxnOutcome};
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::admission::{self, Admitted, CachedNamespace, Origin, References, refused};
use fluvial_hub_core::clock::{fresh_uid, seconds};
use fluvial_hub_core::objects::Stored;
use fluvial_hub_core::path::{Part, Target};
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_core::stored::{self, MAX_ATTEMPTS, too_busy};
use fluvial_hub_core::unreadable;
use fluvial_kinds::access::RBAC_GROUP;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, RETRY_REQUESTED};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::{Resource as _, Scope, Writers};
use fluvial_kinds::sources::source_warnings;
use fluvial_raft::store::Consistency;
use http::header::WARNING;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use rand::RngExt as _;
use serde_json::{Map, Value, json};

use super::call::ApiCall;
use super::read::answer;
use super::scale;
use crate::fields::as_written;
use crate::fields::ownership::{self, Manager};
use crate::guards::{creator, escalation, flow_steps, identities, loss, restore_scope, shared_inputs, trust};
use crate::request::body::{self, BodyFormat, Incoming};
use crate::request::checks::allowed;
use crate::request::negotiate::content_type;
use crate::request::options::Options;
use crate::request::patch::{self, PatchError, PatchKind};
use crate::request::protobuf;
use crate::state::ApiState;
use crate::warnings::unknown_names;

/// How many random characters complete a `generateName`.
const SUFFIX: usize = 5;

/// Fails with 405 if only the hub may write objects of this kind.
fn require_user_writable(target: &Target) -> Result<(), ApiError> {
    match target.kind.info.writers {
        Writers::Users => Ok(()),
        Writers::Hub | Writers::HubUntilDeleted => Err(ApiError::MethodNotAllowed {
            message: format!("{} can be read but not modified: only the hub writes them", target.kind.info.plural),
        }),
    }
}

fn metadata(object: &mut Value) -> Result<&mut Map<String, Value>, ApiError> {
    let metadata = object.get_mut("metadata").and_then(Value::as_object_mut);
    metadata.ok_or_else(|| ApiError::BadRequest("metadata must be an object".into()))
}

/// Fills in `metadata.namespace` and `metadata.name` from the URL, and fails if the object contradicts the URL.
fn match_url(target: &Target, object: &mut Value) -> Result<(), ApiError> {
    let url_fields = [("namespace", target.namespace.clone()), ("name", target.name.clone())];
    let cluster_scoped = target.kind.info.scope == Scope::Cluster;
    let metadata = metadata(object)?;
    for (field, url_value) in url_fields {
        let object_value = metadata.get(field).and_then(Value::as_str).unwrap_or_default();
        match url_value {
            Some(url_value) if object_value.is_empty() || object_value == url_value => {
                metadata.insert(field.into(), json!(url_value));
            }
            Some(url_value) => {
                return Err(ApiError::BadRequest(format!(
                    "the {field} of the object ({}) does not match the {field} on the URL ({url_value})",
                    printable(object_value)
                )));
            }
            // Overlays, as in Kustomize, add a namespace to every object. As in Kubernetes, it is dropped from a
            // cluster-scoped object.
            None if field == "namespace" && cluster_scoped => drop(metadata.remove(field)),
            None => {}
        }
    }
    Ok(())
}

/// Validates an object, or its update from `old`, and converts a failure into an API error that names the object.
fn validate(target: &Target, name: &str, object: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let info = &target.kind.info;
    admission::validate(target.kind, object, old).map_err(|error| refused(Subject::new(info, name), error))?;
    // These checks are only for requests. An adopted dataset has a stored spec, and a cluster's may be meant for Fluid.
    if [Dataset::INFO.kind, Storage::INFO.kind, BackupRepository::INFO.kind].contains(&info.kind) {
        let errors = source_warnings::refusals(&object["spec"], old.map(|old| &old["spec"]));
        if !errors.is_empty() {
            return Err(ApiError::Invalid { subject: Subject::new(info, name), errors });
        }
    }
    Ok(())
}

/// Adds a `Warning` header for each warning.
pub fn warn(response: &mut Response, warnings: &[String]) {
    for warning in warnings {
        let text = warning.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{text}\"")) {
            response.headers_mut().append(WARNING, value);
        }
    }
}

/// Decodes a request's body as an object of the target's kind.
fn incoming(
    target: &Target,
    options: &Options,
    headers: &HeaderMap,
    bytes: &[u8],
    name: &str,
) -> Result<Incoming, ApiError> {
    let info = &target.kind.info;
    let media_type = content_type(headers);
    let value = if media_type == protobuf::MEDIA_TYPE && protobuf::is_read(info) {
        let malformed =
            || ApiError::BadRequest(format!("the body is not a valid protobuf encoding of a {}", info.kind));
        protobuf::parse(info, bytes).ok_or_else(malformed)?
    } else {
        body::parse(bytes, BodyFormat::of(&media_type)?, info.secret)?
    };
    body::decode(target.kind, name, value, options.field_validation()?)
}

/// Handles `POST` to a collection: creates the object in the body.
///
/// # Errors
/// If the object fails decoding, validation or admission.
pub async fn create(call: ApiCall<'_>, bytes: &[u8]) -> Result<Response, ApiError> {
    let ApiCall { target, options, parts, .. } = call;
    let decode_request = || incoming(target, options, &parts.headers, bytes, "");
    insert(call, &Manager::updating(options, &parts.headers), decode_request).await
}

/// Completes a new object with its defaults and with what the hub records about the caller. Fails if the object is
/// invalid, or would let the caller do more than their own rights allow.
async fn prepare_new(
    state: &ApiState,
    target: &Target,
    parts: &Parts,
    manager: &Manager,
    name: &str,
    object: &mut Value,
) -> Result<(), ApiError> {
    let info = &target.kind.info;
    creator::record(info, &parts.extensions, object);
    trust::record(info, &parts.extensions, object, None);
    admission::apply_defaults(info, object, None);
    validate(target, name, object, None)?;
    escalation::check(&parts.extensions, target, object, None)?;
    flow_steps::check(&parts.extensions, info, object, None)?;
    restore_scope::record(&parts.extensions, target, object)?;
    Box::pin(shared_inputs::record(&state.objects, &parts.extensions, info, object)).await?;

    // A new object has no earlier state and no requested `managedFields`, hence the two nulls.
    manager
        .record(&Value::Null, &Value::Null, object)
        .map_err(|message| ApiError::Conflict { subject: Subject::new(info, name), message })?;
    Ok(())
}

/// Runs the checks that concern copy rules and cache runtimes, and returns their warnings.
async fn check_rules_and_runtimes(
    state: &ApiState,
    target: &Target,
    subject: &Subject,
    object: &Value,
    old: Option<&Value>,
) -> Result<Vec<String>, ApiError> {
    let info = &target.kind.info;
    let mut warnings: Vec<String> = Vec::new();
    let checked = admission::rules::check(&state.objects, info, object, old).await;
    warnings.extend(checked.map_err(|error| refused(subject.clone(), error))?);
    let checked = (state.check_runtimes)(&state.objects, info, object, old).await;
    warnings.extend(checked.map_err(|error| refused(subject.clone(), error))?);
    Ok(warnings)
}

/// Checks, admits and stores a new object, which `decode_request` supplies for each attempt. Retries if an object that
/// it refers to changes meanwhile, or if its generated name is taken.
async fn insert(
    call: ApiCall<'_>,
    manager: &Manager,
    decode_request: impl Fn() -> Result<Incoming, ApiError>,
) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, parts } = call;
    require_user_writable(target)?;
    if target.kind.info.scope == Scope::Namespaced && target.namespace.is_none() {
        let message = format!("{} are created inside a namespace", target.kind.info.plural);
        return Err(ApiError::MethodNotAllowed { message });
    }
    let dry_run = options.dry_run()?;
    let mut subject = Subject::new(&target.kind.info, "");
    for attempt in 0..MAX_ATTEMPTS {
        // Each attempt starts from the request again, because the steps below change the object.
        let Incoming { mut object, mut warnings } = decode_request()?;
        let has_generated_name = new_metadata(state, target, &mut object)?;
        let name = stored::meta(&object, "name").to_owned();
        let info = &target.kind.info;
        subject = Subject::new(info, &name);
        prepare_new(state, target, parts, manager, &name, &mut object).await?;
        let key = info.key(target.namespace_text(), &name);
        let mut txn = Txn { compares: vec![Compare::Absent { key: key.clone() }], ops: Vec::new(), ..Txn::default() };
        // The cached namespace may be stale, and only a failed transaction reveals that. A retry or a dry run therefore
        // reads the namespace from the store.
        let uses_cache = attempt == 0 && !dry_run;
        let namespace = CachedNamespace {
            active_at: if uses_cache { state.namespaces.active_revision(target.namespace_text()) } else { None },
            has_no_quota: state.namespaces.is_unlimited(target.namespace_text()),
        };

        // Admit the object. Admission returns further preconditions and writes for the transaction.
        let references = if options.flag("requireReferences")? { References::Required } else { References::Awaited };
        let is_administrator = trust::is_administrator(&parts.extensions);
        let origin = Origin::Request { references, namespace, is_administrator };
        let admitted = admission::admit(&state.objects, target.kind, &mut object, None, origin).await;
        let Admitted { compares, ops, missing } = admitted.map_err(|error| refused(subject.clone(), error))?;
        if !is_administrator {
            warnings.extend(state.namespaces.grant_warnings(info, &object, None));
        }
        let waiting_kind = if admission::is::<Storage>(info) { "Storage" } else { "operation" };
        warnings.extend(missing.iter().map(|missing| format!("{missing}; the {waiting_kind} waits for it")));
        warnings.extend(check_rules_and_runtimes(state, target, &subject, &object, None).await?);
        warnings
            .extend(Box::pin(unknown_names::warnings(&state.objects, &parts.extensions, info, &object, None)).await);
        txn.compares.extend(compares);
        let grant = Box::pin(identities::admit(state, &parts.extensions, info, (&object, None), &mut warnings)).await?;

        // Commit the object together with the writes of admission and of the guards.
        let revision = if dry_run {
            // A dry run has no transaction that would find the name taken, so it looks the name up.
            if stored::get(&state.objects, target.kind, &key, Consistency::Linearizable).await?.is_some() {
                return Err(ApiError::AlreadyExists(subject));
            }
            None
        } else {
            txn.ops
                .push(Op::Put { key: key.clone(), value: stored::encode(&state.objects, target.kind, &key, &object)? });
            txn.ops.extend(ops.into_iter().chain(grant));
            Box::pin(trust::withdraw(&state.objects, &parts.extensions, info, (&object, None), &mut txn)).await?;
            match state.objects.store.txn(txn).await? {
                TxnOutcome::Committed { revision } => Some(revision),
                TxnOutcome::Conflict { key: conflicting_key, .. } if conflicting_key == key && !has_generated_name => {
                    return Err(ApiError::AlreadyExists(subject));
                }
                // A referenced object changed, or the generated name was taken: retry.
                TxnOutcome::Conflict { .. } => continue,
            }
        };

        // Respond with the stored object and all warnings.
        if let Some(revision) = revision {
            stored::stamp(target.kind, &mut object, revision);
        }
        if admission::is::<fluvial_kinds::kinds::identity::user::User>(info) {
            // Role bindings may already name this user, and they now apply to the new one.
            warnings.extend(
                Box::pin(crate::warnings::left_bindings::warnings(&state.objects, &parts.extensions, &name)).await,
            );
        }
        let mut response = answer(call, StatusCode::CREATED, &object)?;
        warn(&mut response, &warnings);
        return Ok(response);
    }
    Err(too_busy(subject))
}

/// Sets a new object's server-managed metadata. Returns whether the name was generated.
fn new_metadata(state: &ApiState, target: &Target, object: &mut Value) -> Result<bool, ApiError> {
    match_url(target, object)?;
    if !stored::meta(object, "resourceVersion").is_empty() {
        return Err(ApiError::BadRequest("resourceVersion should not be set on objects to be created".into()));
    }
    // A status is written only through its subresource, so one that comes with a new object is dropped.
    if target.kind.info.status
        && let Some(fields) = object.as_object_mut()
    {
        fields.remove("status");
    }

    // Replace the metadata that the hub manages.
    let has_spec = object.get("spec").is_some();
    let info = &target.kind.info;
    let metadata = metadata(object)?;
    for field in [
        "uid",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "managedFields",
        "selfLink",
        "generation",
        "resourceVersion",
    ] {
        metadata.remove(field);
    }
    metadata.insert("uid".into(), json!(fresh_uid()));
    // Kubernetes' clients expect whole seconds in metadata.
    metadata.insert("creationTimestamp".into(), json!(seconds(state.clock.now())));
    if has_spec {
        metadata.insert("generation".into(), json!(1));
    }

    // Generate a name if the client gave only a prefix.
    if metadata.get("name").and_then(Value::as_str).is_some_and(|name| !name.is_empty()) {
        return Ok(false);
    }
    let prefix = metadata.get("generateName").and_then(Value::as_str).unwrap_or_default();
    if prefix.is_empty() {
        let subject = Subject::new(info, "");
        return Err(ApiError::required(subject, "metadata.name", "required value: name or generateName is required"));
    }
    // Shorten the prefix if necessary, so that the name is still valid with its random suffix.
    let max_length = info.name_rule.longest();
    let stem: String = prefix.chars().take(max_length - SUFFIX).collect();
    let name = format!("{stem}{}", suffix());
    metadata.insert("name".into(), json!(name));
    Ok(true)
}

/// A random name suffix, from an alphabet that cannot spell words.
fn suffix() -> String {
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let mut random = rand::rng();
    (0..SUFFIX).map(|_| char::from(ALPHABET[random.random_range(0..ALPHABET.len())])).collect()
}

/// `PUT` of one object, or of its status.
///
/// # Errors
/// 409 for a stale `resourceVersion`, or if the object fails decoding, validation or admission.
pub async fn update(call: ApiCall<'_>, name: &str, bytes: &[u8]) -> Result<Response, ApiError> {
    let ApiCall { target, options, parts, .. } = call;
    require_user_writable(target)?;
    let manager = Manager::updating(options, &parts.headers);
    if let Some(paths) = target.scale() {
        let is_secret = false;
        let requested_scale = body::parse(bytes, BodyFormat::of(&content_type(&parts.headers))?, is_secret)?;
        let scaled_object = |current: &Stored<Value>| {
            let object = scale::apply(paths, &current.object, &requested_scale)?;
            body::decode(target.kind, name, object, options.field_validation()?)
        };
        return change(call, name, &manager, &scaled_object).await;
    }
    let Incoming { object, warnings } = incoming(target, options, &parts.headers, bytes, name)?;
    change(call, name, &manager, &|_| Ok(Incoming { object: object.clone(), warnings: warnings.clone() })).await
}

/// `PATCH` of one object, or of its status.
///
/// # Errors
/// 415 for an unsupported type of patch, 422 for one that does not fit, and as [`update`].
pub async fn patch(call: ApiCall<'_>, name: &str, bytes: &[u8]) -> Result<Response, ApiError> {
    let ApiCall { target, options, parts, .. } = call;
    require_user_writable(target)?;
    let media_type = content_type(&parts.headers);
    if media_type == ownership::MEDIA_TYPE {
        return Box::pin(apply(call, name, bytes)).await;
    }
    // As in Kubernetes, only the built-in kinds accept strategic patches.
    let accepts_strategic = matches!(target.kind.info.group, "" | RBAC_GROUP) || target.part == Part::Scale;
    let patch_kind =
        PatchKind::of(&media_type).filter(|patch_kind| accepts_strategic || *patch_kind != PatchKind::Strategic);
    let patch_kind = patch_kind.ok_or_else(|| ApiError::UnsupportedMediaType {
        message: format!(
            "a patch must be application/merge-patch+json, application/json-patch+json or {}",
            ownership::MEDIA_TYPE
        ),
    })?;
    let validation = options.field_validation()?;
    let patch = body::parse(bytes, BodyFormat::Json, target.kind.info.secret)?;
    change(call, name, &Manager::updating(options, &parts.headers), &|current| {
        let mut object_as_written = current.object.clone();
        as_written::restore(target.kind, &mut object_as_written);
        body::decode(target.kind, name, patched(target, patch_kind, &object_as_written, &patch)?, validation)
    })
    .await
}

/// Returns the patched object. If `target` is the `/scale` subresource, the patch applies to the object's Scale, whose
/// replica count is then written back.
fn patched(target: &Target, kind: PatchKind, object: &Value, patch: &Value) -> Result<Value, ApiError> {
    let subject = Subject::new(&target.kind.info, stored::meta(object, "name"));
    let failed = |error| match error {
        error @ PatchError::Malformed(_) => ApiError::BadRequest(error.to_string()),
        PatchError::DoesNotFit(message) => ApiError::PatchDoesNotFit { subject, message },
    };
    match target.scale() {
        Some(paths) => {
            scale::apply(paths, object, &patch::apply(kind, &scale::of(paths, object), patch).map_err(failed)?)
        }
        None => patch::apply(kind, object, patch).map_err(failed),
    }
}

/// Handles a server-side apply: merges the body into the stored object. A missing object is created, which also needs
/// the permission `create`.
async fn apply(call: ApiCall<'_>, name: &str, bytes: &[u8]) -> Result<Response, ApiError> {
    let ApiCall { target, options, parts, .. } = call;
    let info = &target.kind.info;
    let validation = options.field_validation()?;
    // Most clients send JSON, and the YAML parser does not support all JSON escapes.
    let parse = |format| body::parse(bytes, format, info.secret);
    let mut configuration = parse(BodyFormat::Json).or_else(|_| parse(BodyFormat::Yaml))?;
    body::drop_nulls(&mut configuration);
    let is_whole_object = target.part == Part::Whole;
    let manager = if is_whole_object {
        Manager::applying(options, &configuration)?
    } else {
        Manager::updating(options, &parts.headers)
    };
    let merge = |current: &Stored<Value>| {
        let mut object = current.object.clone();
        manager.prune(&mut object);
        body::decode(target.kind, name, patched(target, PatchKind::Strategic, &object, &configuration)?, validation)
    };
    let subject = Subject::new(info, name);
    // A uid restricts the request to an existing object.
    let may_create = is_whole_object && stored::meta(&configuration, "uid").is_empty();

    // Try to update the object, and create it if it does not exist.
    for _ in 0..MAX_ATTEMPTS {
        match change(call, name, &manager, &merge).await {
            Err(ApiError::NotFound(missing)) if may_create && missing.plural == info.plural => {}
            update_outcome => return update_outcome,
        }
        let collection = Target { name: None, ..target.clone() };
        allowed(&parts.extensions, Verb::Create, collection.on(), Some(subject.clone()))?;
        let decode_request = || body::decode(target.kind, name, configuration.clone(), validation);
        match insert(call, &manager, decode_request).await {
            // Another request has just created the object, so update it in the next round.
            Err(ApiError::AlreadyExists(_)) => {}
            create_outcome => return create_outcome,
        }
    }
    Err(too_busy(subject))
}

/// An update that is ready to be stored.
struct Computed {
    object: Value,
    warnings: Vec<String>,
    /// The revision of the stored object that the update was computed from.
    revision: Revision,
    /// `None` if there is nothing to write.
    txn: Option<Txn>,
}

/// Updates a stored object. `desired` computes the requested object from the stored one, and is called again if another
/// write intervenes.
async fn change(
    call: ApiCall<'_>,
    name: &str,
    manager: &Manager,
    desired: &(dyn Fn(&Stored<Value>) -> Result<Incoming, ApiError> + Sync),
) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, parts } = call;
    let dry_run = options.dry_run()?;
    let info = &target.kind.info;
    let subject = Subject::new(info, name);
    let key = info.key(target.namespace_text(), name);
    // Reads the stored object, applies the update, runs all checks and builds the transaction.
    let compute_update = async |consistency| -> Result<Computed, ApiError> {
        let current = stored::get(&state.objects, target.kind, &key, consistency).await?;
        let current = current.ok_or_else(|| ApiError::NotFound(subject.clone()))?;
        let Incoming { object: mut new, mut warnings } = desired(&current)?;
        match_url(target, &mut new)?;
        preconditions(&subject, &current, &new)?;
        let requested_managed_fields =
            if target.part == Part::Whole { new["metadata"]["managedFields"].clone() } else { Value::Null };
        let mut object = merged(target, &subject, &current.object, new)?;
        unreadable::replace(&subject, &current.object, &mut object, state.clock.now())?;
        manager
            .record(&current.object, &requested_managed_fields, &mut object)
            .map_err(|message| ApiError::Conflict { subject: subject.clone(), message })?;

        // Check that the result is valid, that the caller may write it, and that the hub admits it.
        validate(target, name, &object, Some(&current.object))?;
        escalation::check(&parts.extensions, target, &object, Some(&current.object))?;
        flow_steps::check(&parts.extensions, info, &object, Some(&current.object))?;
        trust::record(info, &parts.extensions, &mut object, Some(&current.object));
        let is_administrator = trust::is_administrator(&parts.extensions);
        let origin = Origin::Request {
            references: References::Awaited,
            namespace: CachedNamespace::default(),
            is_administrator,
        };
        let admitted = admission::admit(&state.objects, target.kind, &mut object, Some(&current.object), origin).await;
        let admitted = admitted.map_err(|error| refused(subject.clone(), error))?;
        warnings.extend(check_rules_and_runtimes(state, target, &subject, &object, Some(&current.object)).await?);
        let old = Some(&current.object);
        warnings.extend(Box::pin(unknown_names::warnings(&state.objects, &parts.extensions, info, &object, old)).await);
        let request = loss::Request { allow_loss: options.flag("allowLoss")?, dry_run };
        warnings.extend(Box::pin(loss::check_edit(state, info, (&current.object, &object), request)).await?);
        if !is_administrator {
            warnings.extend(state.namespaces.grant_warnings(info, &object, Some(&current.object)));
        }
        let new_and_old = (&object, Some(&current.object));
        let grant = Box::pin(identities::admit(state, &parts.extensions, info, new_and_old, &mut warnings)).await?;

        // Build the transaction, unless there is nothing to write.
        let txn = if dry_run || stored::same(&object, &current.object) {
            None
        } else if stored::is_deleting(&object) && stored::finalizers(&object).is_empty() {
            // The update removes the last finalizer, which completes the pending deletion.
            let mut txn = Txn::delete(key.clone(), current.revision);
            txn.ops.extend(admission::deletion_side_effect(&state.objects, info, &object, state.clock.now()).await?);
            Some(txn)
        } else {
            let value = stored::encode(&state.objects, target.kind, &key, &object)?;
            let mut txn = Txn::replace(key.clone(), current.revision, value);
            txn.compares.extend(admitted.compares);
            txn.ops.extend(admitted.ops.into_iter().chain(grant));
            Box::pin(trust::withdraw(&state.objects, &parts.extensions, info, new_and_old, &mut txn)).await?;
            Some(txn)
        };
        Ok(Computed { object, warnings, revision: current.revision, txn })
    };
    for attempt in 0..MAX_ATTEMPTS {
        // The local replica may be stale, and only a transaction would reveal that. A refusal, or an update that writes
        // nothing, is therefore computed again from a linearizable read.
        let from_replica = if attempt == 0 { compute_update(Consistency::Stale).await.ok() } else { None };
        let Computed { mut object, warnings, revision, txn } = match from_replica {
            Some(computed) if computed.txn.is_some() => computed,
            _ => compute_update(Consistency::Linearizable).await?,
        };
        let revision = match txn {
            None => revision,
            Some(txn) => match state.objects.store.txn(txn).await? {
                TxnOutcome::Committed { revision } => revision,
                TxnOutcome::Conflict { .. } => continue,
            },
        };
        stored::stamp(target.kind, &mut object, revision);
        let mut response = answer(call, StatusCode::OK, &object)?;
        warn(&mut response, &warnings);
        return Ok(response);
    }
    Err(too_busy(subject))
}

/// Checks the caller's `resourceVersion` and `uid` against the stored object.
fn preconditions(subject: &Subject, current: &Stored<Value>, new: &Value) -> Result<(), ApiError> {
    let conflict = |message: &str| Err(ApiError::Conflict { subject: subject.clone(), message: message.to_owned() });
    let version = stored::meta(new, "resourceVersion");
    if !version.is_empty() {
        let version: u64 = version.parse().map_err(|_| {
            ApiError::invalid(subject.clone(), "metadata.resourceVersion", "must be a value returned by this API")
        })?;
        if Revision(version) != current.revision {
            return conflict(
                "the object has been modified; please apply your changes to the latest version and try again",
            );
        }
    }
    let uid = stored::meta(new, "uid");
    if !uid.is_empty() && uid != stored::meta(&current.object, "uid") {
        return conflict("the object was deleted and another was created under its name: the uid differs");
    }
    Ok(())
}

/// Whether a write sets a new retry request on a CopyRule or on a Storage (for its drain). Such a write increases the
/// object's generation, although it changes only an annotation.
fn requests_retry(target: &Target, old: &Value, new: &Value) -> bool {
    let info = &target.kind.info;
    let request = &new["metadata"]["annotations"][RETRY_REQUESTED];
    let is_new = !request.is_null() && *request != old["metadata"]["annotations"][RETRY_REQUESTED];
    is_new && (admission::is::<CopyRule>(info) || admission::is::<Storage>(info))
}

/// Combines the stored object `old` with the client's `new` into the object to store, keeping everything that this
/// request may not change.
fn merged(target: &Target, subject: &Subject, old: &Value, mut new: Value) -> Result<Value, ApiError> {
    // The status subresource changes only the status, and the main resource changes everything else.
    if target.part == Part::Status {
        let mut object = old.clone();
        if let Some(fields) = object.as_object_mut() {
            match new.get_mut("status").map(Value::take) {
                Some(status) => fields.insert("status".into(), status),
                None => fields.remove("status"),
            };
        }
        return Ok(object);
    }
    if target.kind.info.status
        && let Some(fields) = new.as_object_mut()
    {
        match old.get("status") {
            Some(status) => fields.insert("status".into(), status.clone()),
            None => fields.remove("status"),
        };
    }

    // The generation increases when the spec changes or a retry is requested.
    let generation = old.pointer("/metadata/generation").and_then(Value::as_i64);
    let starts_generation = old.get("spec") != new.get("spec") || requests_retry(target, old, &new);
    let fields = metadata(&mut new)?;
    // The hub manages these fields, so the stored values replace whatever the client has sent.
    for field in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generateName"] {
        match old.pointer(&format!("/metadata/{field}")) {
            Some(value) => fields.insert(field.to_owned(), value.clone()),
            None => fields.remove(field),
        };
    }
    for field in ["managedFields", "selfLink"] {
        fields.remove(field);
    }
    match generation {
        Some(generation) => fields.insert("generation".into(), json!(generation + i64::from(starts_generation))),
        None => fields.remove("generation"),
    };
    if stored::is_deleting(old) {
        let old_finalizers = stored::finalizers(old);
        if let Some(added_finalizer) =
            stored::finalizers(&new).into_iter().find(|finalizer| !old_finalizers.contains(finalizer))
        {
            let message = format!(
                "no new finalizers can be added to an object that is being deleted: {}",
                printable(added_finalizer)
            );
            return Err(ApiError::invalid(subject.clone(), "metadata.finalizers", message));
        }
    }
    creator::keep(old, &mut new);
    admission::apply_defaults(&target.kind.info, &mut new, Some(old));
    Ok(new)
}
