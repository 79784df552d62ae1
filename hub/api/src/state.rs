//! ① The state that the API handlers share.

use std::sync::Arc;

use fluvial_base::memory::Account;
use fluvial_hub_core::access::{Caller, Verb};
use fluvial_hub_core::admission::AdmissionError;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::path::{Part, Target};
use fluvial_kinds::resource::KindInfo;
use futures::future::BoxFuture;
use http::{Extensions, StatusCode};
use serde_json::Value;

use super::deleted_with_dataset::DeletedWithDataset;
use super::namespaces::Namespaces;
use super::watches::Watches;
use crate::catalog::QueryEngine;

/// A function that checks whether an engine can still serve a dataset after a write. It receives the new object and the
/// old one, if any, and returns warnings or refuses the write.
///
/// The planner provides it, because this crate does not know the engines.
pub type RuntimeCheck = for<'a> fn(
    &'a Objects,
    &'a KindInfo,
    &'a Value,
    Option<&'a Value>,
) -> BoxFuture<'a, Result<Vec<String>, AdmissionError>>;

/// A request extension that marks the request as having arrived before the hub loaded its access rules and revocations.
#[derive(Debug, Clone, Copy)]
pub struct Starting;

impl Starting {
    /// The error message for requests that are refused while the hub starts. Health checks are still answered.
    pub const MESSAGE: &'static str = "this hub is starting: try again";
}

/// A response extension that marks an accepted dry run of a Dataset's deletion. The hub adds the warnings from the
/// dataset's lineage, which this crate does not know.
#[derive(Debug, Clone)]
pub struct TriedDeletion {
    pub namespace: String,
    pub name: String,
}

/// State shared by all handlers.
#[derive(Clone)]
pub struct ApiState {
    pub objects: Objects,
    pub clock: SharedClock,
    pub catalog: Arc<QueryEngine>,
    pub watches: Watches,
    pub namespaces: Namespaces,
    pub deleted_with_dataset: DeletedWithDataset,
    pub check_runtimes: RuntimeCheck,
    /// The share of the hub's memory budget that the request's user has.
    pub memory: Account,
}

impl ApiState {
    /// Returns this state with the caller's memory budget, so that the request's allocations count against its user.
    pub(super) fn for_caller(self, extensions: &Extensions) -> Self {
        let user = extensions.get::<Caller>().and_then(Caller::user_info).map_or("", |who| who.user);
        Self { memory: self.memory.budget().account(user), ..self }
    }

    /// Returns a copy of this state that records each write in the audit log, as the caller's `verb` on `target`.
    pub(super) fn recorded(&self, extensions: &Extensions, verb: Verb, target: &Target) -> Self {
        let origin = Origin::of(extensions);
        let part = match target.part {
            Part::Whole => "",
            Part::Status => "/status",
            Part::Scale => "/scale",
        };
        let act = AuditAction {
            verb: verb.as_str().to_owned(),
            api_group: target.kind.info.group.to_owned(),
            resource: format!("{}{part}", target.kind.info.plural),
            namespace: target.namespace_text().to_owned(),
            name: target.name.clone().unwrap_or_default(),
        };
        let code = if verb == Verb::Create { StatusCode::CREATED } else { StatusCode::OK };
        let objects = self.objects.recorded(&origin, act, u32::from(code.as_u16()), &self.clock);
        Self { objects, ..self.clone() }
    }
}
