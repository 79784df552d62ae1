//! ① Authorization. A request is denied unless a rule allows it.
//!
//! Deliberately absent: the rules themselves ([`AuthorizationCache`] holds the stored ones) and authentication, which
//! the server does.

use std::sync::Arc;

use fluvial_certs::identity::Identity;
use fluvial_kinds::access::{Action, ActionTarget, Refusal, UserInfo};
use fluvial_kinds::decoding::names::DATA_GROUP;
use fluvial_kinds::kinds::identity::identityprovider::ClaimProblem;
use fluvial_kinds::resource::KindInfo;
use jiff::Timestamp;
use secrecy::{ExposeSecret as _, SecretString};
use thiserror::Error;

use crate::oidc::Problem;
use crate::rights::AuthorizationCache;
use crate::status::ApiError;

/// The identity from the certificate or token, or `None` if anonymous. Present in every request's extensions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller(pub Option<Identity>);

impl Caller {
    /// The caller's user name and groups, or `None` if the caller is not a user. Only users have permissions in the
    /// API.
    pub fn user_info(&self) -> Option<UserInfo<'_>> {
        match &self.0 {
            Some(Identity::User { name, groups }) => Some(UserInfo { user: name, groups }),
            _ => None,
        }
    }
}

/// The caller's bearer token. Kept in the request's extensions because it can expire or be revoked while a response
/// streams.
#[derive(Clone)]
pub struct Bearer {
    pub proof: Proof,
    /// When the token expires.
    pub until: Timestamp,
    /// A warning about the token, which is added to every response.
    pub warning: Option<&'static str>,
}

/// What a token's validity depends on.
#[derive(Clone)]
pub enum Proof {
    /// A token that the hub issued. It is valid while the hub stores its record.
    Own(Arc<SecretString>),
    /// A token from an identity provider. It is valid while the provider with this uid exists.
    Provider(String),
}

impl Bearer {
    /// Checks that the token is still valid.
    ///
    /// # Errors
    /// 401 if the token has expired or was revoked.
    pub fn check(&self, rights: &AuthorizationCache, now: Timestamp) -> Result<(), ApiError> {
        let refused = |message: String| Err(ApiError::TokenRefused { message });
        match &self.proof {
            Proof::Own(token) => match rights.authenticate(token.expose_secret(), now) {
                Ok(_) => Ok(()),
                Err(problem) => refused(problem.to_string()),
            },
            Proof::Provider(uid) if !rights.has_provider(uid) => refused(Problem::Unknown.to_string()),
            Proof::Provider(_) if self.until <= now => refused(ClaimProblem::Expired.to_string()),
            Proof::Provider(_) => Ok(()),
        }
    }
}

/// A Kubernetes API verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
    /// A catalog query.
    Query,
    /// Binding a role with permissions that the caller lacks.
    Bind,
    /// Writing a role with permissions that the caller lacks.
    Escalate,
    /// Acting as another user, or issuing credentials for one.
    Impersonate,
}

impl Verb {
    /// Whether the verb mutates state.
    pub const fn changes(self) -> bool {
        match self {
            Self::Create | Self::Update | Self::Patch | Self::Delete | Self::DeleteCollection => true,
            Self::Get | Self::List | Self::Watch | Self::Query => false,
            Self::Bind | Self::Escalate | Self::Impersonate => false,
        }
    }

    /// The verb's name in RBAC rules.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
            Self::Query => "query",
            Self::Bind => "bind",
            Self::Escalate => "escalate",
            Self::Impersonate => "impersonate",
        }
    }
}

/// Why authorization failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Denied {
    #[error("no identity was presented")]
    Anonymous,
    #[error("{caller} cannot {action}: only users have access to the API")]
    NotAUser { caller: String, action: String },
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// An object of a kind as the target of an action, or their collection if `name` is empty.
pub fn object_target<'a>(info: &KindInfo, namespace: &'a str, name: &'a str) -> ActionTarget<'a> {
    ActionTarget::Resource { group: info.group, resource: info.plural, subresource: "", namespace, name }
}

/// A subresource of a dataset as the target of an action, or the dataset itself if `subresource` is empty.
pub fn dataset_target<'a>(namespace: &'a str, name: &'a str, subresource: &'a str) -> ActionTarget<'a> {
    ActionTarget::Resource { group: DATA_GROUP, resource: "datasets", subresource, namespace, name }
}

/// Authorizes `caller` for `verb` on `on`.
///
/// # Errors
/// If no rule allows the action.
pub fn authorize(rights: &AuthorizationCache, caller: &Caller, verb: Verb, on: ActionTarget<'_>) -> Result<(), Denied> {
    let action = Action { verb: verb.as_str(), on };
    match (&caller.0, caller.user_info()) {
        (_, Some(who)) => {
            rights.policy().decide(who, action)?;
            Ok(())
        }
        // Agents and hubs use gRPC, where each method checks ownership itself.
        (Some(other), None) => Err(Denied::NotAUser { caller: other.path(), action: action.to_string() }),
        (None, None) => Err(Denied::Anonymous),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATASETS: ActionTarget<'_> = ActionTarget::Resource {
        group: "data.fluid.io",
        resource: "datasets",
        subresource: "",
        namespace: "a",
        name: "",
    };

    fn user(groups: &[&str]) -> Caller {
        Caller(Some(Identity::User { name: "ann".into(), groups: groups.iter().map(ToString::to_string).collect() }))
    }

    #[test]
    fn only_users_have_access() {
        for identity in [Identity::Cluster { name: "a".into() }, Identity::Hub { id: 1 }] {
            for on in [DATASETS, ActionTarget::Path("/apis")] {
                let denied = authorize(&AuthorizationCache::default(), &Caller(Some(identity.clone())), Verb::Get, on);
                assert!(matches!(denied, Err(Denied::NotAUser { .. })), "{denied:?}");
            }
        }
        assert_eq!(
            authorize(&AuthorizationCache::default(), &Caller::default(), Verb::Get, DATASETS),
            Err(Denied::Anonymous)
        );
    }

    #[test]
    fn only_masters_are_authorized_without_a_rule() {
        for (groups, on, expected) in [
            (&["system:masters"][..], DATASETS, true),
            (&["system:masters"], ActionTarget::Path("/elsewhere"), true),
            (&[], ActionTarget::Path("/apis"), false),
            (&["team", "system:authenticated"], DATASETS, false),
        ] {
            let found = authorize(&AuthorizationCache::default(), &user(groups), Verb::Get, on).is_ok();
            assert_eq!(found, expected, "{groups:?} {on:?}");
        }
        let denied =
            authorize(&AuthorizationCache::default(), &user(&[]), Verb::List, DATASETS).unwrap_err().to_string();
        let kubernetes =
            r#"User "ann" cannot list resource "datasets" in API group "data.fluid.io" in the namespace "a""#;
        assert_eq!(denied, kubernetes);
    }
}
