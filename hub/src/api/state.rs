//! ① The state that the API handlers share.

use std::sync::Arc;

use http::{Extensions, StatusCode};

use super::namespaces::Namespaces;
use super::watches::Watches;
use crate::access::Verb;
use crate::audit::{AuditAction, Origin};
use crate::catalog::QueryEngine;
use crate::clock::SharedClock;
use crate::objects::Objects;
use crate::path::{Part, Target};

/// State shared by all handlers.
#[derive(Clone)]
pub struct ApiState {
    pub objects: Objects,
    pub clock: SharedClock,
    pub catalog: Arc<QueryEngine>,
    pub watches: Watches,
    pub namespaces: Namespaces,
}

impl ApiState {
    /// A per-request copy whose writes are audited as `verb` on `target`.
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
