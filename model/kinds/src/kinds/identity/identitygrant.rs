//! ① IdentityGrant: lends the cloud identity of agents. [`crate::sources::loans`] decides what it covers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::parts::source::{is_secret_option, validate_uri};
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};
use crate::sources::lending::{self, ALL};
use crate::sources::loans::IdentityGrantSpec;
use crate::uri::Uri;

object!(
    /// Allows the option `credentials=agent` for some buckets, in some namespaces, on some clusters.
    IdentityGrant,
    IdentityGrantSpec,
    IdentityGrantStatus
);

/// A grant has no state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityGrantStatus {}

impl Resource for IdentityGrant {
    const INFO: KindInfo = KindInfo {
        kind: "IdentityGrant",
        plural: "identitygrants",
        singular: "identitygrant",
        short_names: &["grant"],
        scope: Scope::Cluster,
        status: false,
        columns: &[
            PrinterColumn { name: "Clusters", kind: "string", pointer: "/spec/clusters", priority: 0 },
            PrinterColumn { name: "Namespaces", kind: "string", pointer: "/spec/namespaces", priority: 0 },
            PrinterColumn { name: "Locations", kind: "string", pointer: "/spec/locations", priority: 0 },
            PrinterColumn { name: "Storages", kind: "string", pointer: "/spec/storages", priority: 0 },
            PrinterColumn { name: "Programs", kind: "boolean", pointer: "/spec/programs", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks that the grant names its clusters and what it covers, and that each location is in a store that accepts
    /// an agent's identity.
    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let spec = &self.spec;
        let spec_path = Path::root("spec");
        if spec.clusters.is_empty() {
            errors.required(&spec_path.key("clusters"), "the clusters whose identity is lent, or *");
        }
        // Locations and programs are granted to namespaces, whereas a Storage serves all of them.
        let needs_namespaces = !spec.locations.is_empty() || spec.programs;
        if !needs_namespaces && spec.storages.is_empty() {
            errors.required(&spec_path.key("locations"), "buckets, spec.storages or spec.programs");
        } else if !needs_namespaces && !spec.namespaces.is_empty() {
            errors.push(&spec_path.key("namespaces"), "must be left out: a Storage serves every namespace");
        } else if needs_namespaces && spec.namespaces.is_empty() {
            errors.required(&spec_path.key("namespaces"), "the namespaces that the grant is for, or *");
        }
        for (field, names) in
            [("clusters", &spec.clusters), ("namespaces", &spec.namespaces), ("storages", &spec.storages)]
        {
            for name in names.iter().filter(|name| *name != ALL) {
                errors.check_name(&spec_path.key(field), name, NameRule::Dns1123Subdomain);
            }
        }
        for (index, location) in spec.locations.iter().enumerate() {
            let location_path = spec_path.key("locations").index(index);
            validate_uri(&location.uri, &location_path.key("uri"), errors);
            if Uri::parse(&location.uri).is_ok_and(|uri| !lending::takes_identity(&uri)) {
                errors.invalid(
                    &location_path.key("uri"),
                    &location.uri,
                    "must be in a store that takes credentials=agent",
                );
            } else if location.uri.contains('*') {
                errors.invalid(
                    &location_path.key("uri"),
                    &location.uri,
                    "must have no *: everything below a prefix is included",
                );
            }
            for key in location.options.keys().filter(|key| is_secret_option(key)) {
                errors.push(&location_path.key("options").key(key), "is a secret, and must not appear in a grant");
            }
        }
    }
}
