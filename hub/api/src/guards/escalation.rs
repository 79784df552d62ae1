//! ① Privilege escalation prevention: callers cannot grant permissions they lack through a role, a binding or a user's
//! groups.
//!
//! As in Kubernetes, `escalate` waives this for writing a role and `bind` for binding it. Issuing credentials requires
//! `impersonate` on the user and groups.
//!
//! Deliberately absent: protection against concurrent role changes. The check uses this hub's current rules.

use fluvial_base::helpers::text::printable;
use fluvial_hub_core::access::{Caller, Verb, authorize};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::path::Target;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_core::stored;
use fluvial_kinds::access::{ActionTarget, PolicyRule, RBAC_GROUP, RoleRef, Ungranted, ungranted};
use fluvial_kinds::kinds::identity::rbac::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use fluvial_kinds::kinds::identity::user::User;
use fluvial_kinds::resource::Resource as _;
use http::Extensions;
use serde_json::{Value, json};

use crate::request::checks::caller;

/// Maximum number of missing permissions listed in an error.
const MAX_NAMED: usize = 5;

/// Checks that the caller may write an object that grants permissions. Other kinds always pass.
///
/// # Errors
/// 403 listing the permissions that the caller lacks; 404 if the role does not exist.
pub(crate) fn check(
    extensions: &Extensions,
    target: &Target,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let info = &target.kind.info;
    let is_unchanged = |field: &str| old.is_some_and(|old| old.get(field) == new.get(field));
    let (caller, rights) = caller(extensions);
    let namespace = target.namespace_text();

    // A role, a binding and a User each grant permissions. Check them only if the granting fields change.
    if is::<Role>(info) || is::<ClusterRole>(info) {
        let rules: Vec<PolicyRule> =
            serde_json::from_value(new.get("rules").cloned().unwrap_or_default()).unwrap_or_default();
        return if is_unchanged("rules") {
            Ok(())
        } else {
            check_may_write_role(&rights, &caller, target, new, &rules)
        };
    }
    if is::<RoleBinding>(info) || is::<ClusterRoleBinding>(info) {
        let role: RoleRef = serde_json::from_value(new.get("roleRef").cloned().unwrap_or_default()).unwrap_or_default();
        return if is_unchanged("roleRef") && is_unchanged("subjects") {
            Ok(())
        } else {
            check_may_bind(&rights, &caller, target, namespace, new, &role)
        };
    }
    if is::<User>(info) && !is_unchanged("spec") {
        let user = User::from_value(new).map_err(|error| ApiError::BadRequest(error.to_string()))?;
        return authorize_impersonation(&rights, &caller, &user.metadata.name, &user.spec.groups);
    }
    Ok(())
}

/// The role or cluster role `name` as the target of an authorization check.
fn role_on<'a>(plural: &'a str, namespace: &'a str, name: &'a str) -> ActionTarget<'a> {
    ActionTarget::Resource { group: RBAC_GROUP, resource: plural, subresource: "", namespace, name }
}

/// Checks that the caller may write a role with these rules: they need the verb `escalate` on the role, or must hold
/// every permission in the rules.
fn check_may_write_role(
    rights: &AuthorizationCache,
    caller: &Caller,
    target: &Target,
    object: &Value,
    rules: &[PolicyRule],
) -> Result<(), ApiError> {
    let namespace = target.namespace_text();
    let name = stored::meta(object, "name");
    if authorize(rights, caller, Verb::Escalate, role_on(target.kind.info.plural, namespace, name)).is_ok() {
        return Ok(());
    }
    check_caller_holds(rights, caller, namespace, rules).map_err(|missing| refused(target, name, caller, &missing))
}

/// Checks that the caller may create a binding to `role`: they need the verb `bind` on the role, or must hold every
/// permission in it.
fn check_may_bind(
    rights: &AuthorizationCache,
    caller: &Caller,
    target: &Target,
    namespace: &str,
    object: &Value,
    role: &RoleRef,
) -> Result<(), ApiError> {
    let (plural, scope) =
        if role.kind == "Role" { (Role::INFO.plural, namespace) } else { (ClusterRole::INFO.plural, "") };
    // `bind` in a namespace is enough to bind a ClusterRole there.
    if authorize(rights, caller, Verb::Bind, role_on(plural, namespace, &role.name)).is_ok() {
        return Ok(());
    }
    let rules = rights.policy().rules_of(namespace, role).map(<[PolicyRule]>::to_vec);
    let Some(rules) = rules else {
        let info = if scope.is_empty() { ClusterRole::INFO } else { Role::INFO };
        return Err(ApiError::NotFound(Subject::new(&info, &role.name)));
    };
    let name = stored::meta(object, "name");
    check_caller_holds(rights, caller, namespace, &rules).map_err(|missing| refused(target, name, caller, &missing))
}

/// Checks that the caller's permissions in `namespace` cover `rules`.
fn check_caller_holds(
    rights: &AuthorizationCache,
    caller: &Caller,
    namespace: &str,
    rules: &[PolicyRule],
) -> Result<(), Ungranted> {
    let Some(who) = caller.user_info() else { return Err(Ungranted::Parts(rules.to_vec())) };
    if who.is_master() {
        return Ok(());
    }
    let policy = rights.policy();
    let owned: Vec<&PolicyRule> = policy.rules(who, namespace).collect();
    ungranted(&owned, rules).map_or(Ok(()), Err)
}

/// The 403 error for a role or binding that would grant permissions that the caller lacks.
fn refused(target: &Target, name: &str, caller: &Caller, missing: &Ungranted) -> ApiError {
    let subject = Subject::new(&target.kind.info, name);
    let user = caller.user_info().map(|who| printable(who.user)).unwrap_or_default();
    let reason = match missing {
        Ungranted::TooLarge { parts } => {
            format!("the rules are too large to compare with the user's permissions ({parts} parts)")
        }
        Ungranted::Parts(parts) => {
            let listed_parts: Vec<String> = parts.iter().take(MAX_NAMED).map(|part| json!(part).to_string()).collect();
            let more = if parts.len() > MAX_NAMED { ", and more" } else { "" };
            format!("they do not hold these permissions themselves: {}{more}", listed_parts.join(", "))
        }
    };
    let message = format!(
        "{}forbidden: user \"{user}\" is attempting to grant permissions not currently held: {reason}",
        subject.described()
    );
    ApiError::Forbidden { subject: Some(subject), message }
}

/// Checks that the caller may impersonate this user and these groups, which issuing credentials amounts to.
///
/// # Errors
/// 403 naming the first user or group that is denied.
pub fn authorize_impersonation(
    rights: &AuthorizationCache,
    caller: &Caller,
    user: &str,
    groups: &[String],
) -> Result<(), ApiError> {
    let on = |resource, name| ActionTarget::Resource { group: "", resource, subresource: "", namespace: "", name };
    let all = std::iter::once(("users", user)).chain(groups.iter().map(|group| ("groups", group.as_str())));
    for (resource, name) in all {
        authorize(rights, caller, Verb::Impersonate, on(resource, name)).map_err(|denied| {
            let message = format!("{resource} \"{}\" is forbidden: {denied}", printable(name));
            ApiError::Forbidden { subject: None, message }
        })?;
    }
    Ok(())
}
