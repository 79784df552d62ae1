//! ① User: an account to which the hub issues credentials. UserToken: the record of an issued token.
//!
//! Holders of a certificate from the hub's CA or of an identity provider's token are users too, without an object.
//! Invariant: deleting a User revokes all credentials issued to it so far.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::MAX_LABEL;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, Writers, common_methods, object};

/// The longest group, in bytes: X.509's bound for an organization.
const MAX_GROUP: usize = 64;
/// Maximum groups per user: as many as fit in a certificate.
const MAX_GROUPS: usize = 32;

object!(
    /// An account to which the hub can issue credentials.
    User,
    UserSpec,
    UserStatus
);

/// The user's attributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UserSpec {
    /// The user's groups, for bindings. Tokens use the current groups; certificates keep the groups they were issued
    /// with.
    pub groups: Vec<String>,
}

/// A user has no state of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserStatus {}

impl Resource for User {
    const INFO: KindInfo = KindInfo {
        kind: "User",
        plural: "users",
        singular: "user",
        scope: Scope::Cluster,
        status: false,
        columns: &[PrinterColumn { name: "Groups", kind: "string", pointer: "/spec/groups", priority: 0 }, AGE],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let name = &self.metadata.name;
        if name.len() > MAX_LABEL {
            let problem = format!("must have at most {MAX_LABEL} characters, to fit into a certificate");
            errors.invalid(&Path::root("metadata").key("name"), name, problem);
        }
        let groups = Path::root("spec").key("groups");
        if self.spec.groups.len() > MAX_GROUPS {
            errors.push(&groups, format!("{} groups, at most {MAX_GROUPS}", self.spec.groups.len()));
        }
        for (i, group) in self.spec.groups.iter().enumerate() {
            if group.is_empty() || group.len() > MAX_GROUP || !group.bytes().all(|b| b.is_ascii_graphic()) {
                let problem = format!("must be 1 to {MAX_GROUP} visible ASCII characters");
                errors.invalid(&groups.index(i), group, problem);
            }
        }
    }
}

object!(
    /// A bearer token of a user. Its name is the token's public id.
    UserToken,
    UserTokenSpec,
    UserTokenStatus
);

/// The token's owner and expiry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UserTokenSpec {
    pub user: String,
    /// The uid of the User, so that the token is not valid for a recreated user of the same name.
    pub user_uid: String,
    /// The SHA-256 hash of the token's secret part, in hex.
    pub secret_hash: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub expires_at: Option<Timestamp>,
}

/// A token has no state of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserTokenStatus {}

impl Resource for UserToken {
    const INFO: KindInfo = KindInfo {
        kind: "UserToken",
        plural: "usertokens",
        singular: "usertoken",
        scope: Scope::Cluster,
        // Created only by the hub's credentials endpoint, which alone knows the secret.
        writers: Writers::HubUntilDeleted,
        status: false,
        columns: &[
            PrinterColumn { name: "User", kind: "string", pointer: "/spec/user", priority: 0 },
            PrinterColumn { name: "Expires", kind: "string", pointer: "/spec/expiresAt", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_must_fit_into_a_certificate() {
        let problems = |name: &str, groups: &[&str]| {
            let spec = UserSpec { groups: groups.iter().map(ToString::to_string).collect() };
            let mut errors = FieldErrors::default();
            User::new("", name, spec).validate(None, &mut errors);
            errors.0.into_iter().map(|error| error.field).collect::<Vec<_>>()
        };
        assert_eq!(problems("ann", &["team:vision", "system:masters"]), <[&str; 0]>::default());
        assert_eq!(problems(&"a".repeat(64), &["", "two words", "é"]).len(), 4);
        assert_eq!(problems("ann", &vec!["g"; 33]), ["spec.groups"]);
    }
}
