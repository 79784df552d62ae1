//! ① The roles and bindings that every fleet begins with, made from the table of kinds.
//!
//! | role | meant for | what it allows |
//! |---|---|---|
//! | `cluster-admin` | a ClusterRoleBinding | everything |
//! | `admin` | a RoleBinding | `edit`, and the namespace's roles and bindings |
//! | `edit` | a RoleBinding | reading and writing the namespace's objects, its Secrets and the content of its datasets |
//! | `view` | a RoleBinding | reading the namespace's objects, Secrets and contents left out |
//! | `fluvial:fleet-admin` | a ClusterRoleBinding | clusters, storages, grants, links, repositories, and tokens for clusters |
//! | `fluvial:fleet-view` | a ClusterRoleBinding | reading these, and the list of hubs |
//! | `fluvial:metrics` | a ClusterRoleBinding | scraping `/metrics` |
//! | `system:discovery`, `system:basic-user`, `system:query` | everybody | discovery, access reviews, catalog queries |
//!
//! Invariant: by default, users have only the permissions bound to `system:authenticated` here.

use crate::access::{AUTHENTICATED, MASTERS, PolicyRule, RBAC_GROUP, RoleRef, Subject, ungranted};
use crate::decoding::names::{DATA_GROUP, FLUVIAL_GROUP};
use crate::kinds::KINDS;
use crate::kinds::fleet::jointoken::JoinToken;
use crate::kinds::identity::identityprovider::IdentityProvider;
use crate::kinds::identity::quota::Quota;
use crate::kinds::identity::rbac::{ClusterRole, ClusterRoleBinding};
use crate::kinds::identity::user::{User, UserToken};
use crate::resource::{Kind, KindInfo, Resource as _, Scope, Writers};

/// Kubernetes' annotation for a role whose missing default rules are restored when a hub starts. Set it to `false` to
/// opt out.
pub const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// The group of access reviews.
pub const AUTHORIZATION_GROUP: &str = "authorization.k8s.io";
/// The API group of identity reviews.
pub const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";

const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];

fn texts(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> PolicyRule {
    PolicyRule {
        verbs: texts(verbs),
        api_groups: texts(&[group]),
        resources: texts(resources),
        ..PolicyRule::default()
    }
}

/// The plural names of the kinds in `group` that match the predicate.
fn plurals(group: &str, chosen: impl Fn(&KindInfo) -> bool) -> Vec<&'static str> {
    let of_group = KINDS.iter().filter(|Kind { info, .. }| info.group == group && chosen(info));
    of_group.map(|kind| kind.info.plural).collect()
}

/// Rules that allow `verbs` on the namespaced kinds of Fluid and Fluvial. `None` for `writers` selects all of them;
/// otherwise only the kinds with those writers, and never Quotas.
fn namespaced_rules(verbs: &[&str], writers: Option<Writers>) -> impl Iterator<Item = PolicyRule> {
    // A quota limits the namespace's users, so they must not be able to change it.
    let has_selected_writers = move |info: &KindInfo| {
        writers.is_none_or(|writers| info.writers == writers && info.plural != Quota::INFO.plural)
    };
    let is_selected = move |info: &KindInfo| info.scope == Scope::Namespaced && has_selected_writers(info);
    let verbs = texts(verbs);
    [DATA_GROUP, FLUVIAL_GROUP].into_iter().map(move |group| {
        let verbs: Vec<&str> = verbs.iter().map(String::as_str).collect();
        rule(&verbs, group, &plurals(group, is_selected))
    })
}

/// The rules of the role `view`: reading a namespace's objects, without Secrets and the contents of files.
fn view() -> Vec<PolicyRule> {
    let mut rules: Vec<PolicyRule> = namespaced_rules(READ, None).collect();
    rules.push(rule(&["get"], DATA_GROUP, &["datasets/tree", "datasets/diff", "dataprocesses/log"]));
    rules.push(rule(READ, "", &["events"]));
    rules.push(rule(&["get"], "", &["namespaces"]));
    rules
}

/// The rules of the role `edit`: those of `view`, plus writing objects and Secrets, and reading files.
fn edit() -> Vec<PolicyRule> {
    let mut rules = view();
    rules.extend(namespaced_rules(WRITE, Some(Writers::Users)));
    rules.push(rule(&["get"], DATA_GROUP, &["datasets/file"]));
    rules.push(rule(&["delete"], DATA_GROUP, &["datasets/copies"]));
    for Kind { info, .. } in KINDS.iter().filter(|kind| kind.scale.is_some()) {
        rules.push(rule(&["get", "update", "patch"], info.group, &[&format!("{}/scale", info.plural)]));
    }
    rules.push(rule(&["get", "update"], DATA_GROUP, &["datasets/source"]));
    rules.push(rule(WRITE, "", &["secrets", "events"]));
    rules
}

/// The rules of the role `admin`: those of `edit`, plus managing the namespace's roles and bindings.
fn admin() -> Vec<PolicyRule> {
    let mut rules = edit();
    rules.push(rule(WRITE, RBAC_GROUP, &["roles", "rolebindings"]));
    rules.push(rule(&["create"], AUTHORIZATION_GROUP, &["localsubjectaccessreviews"]));
    rules
}

/// The plural names of Fluvial's cluster-scoped kinds. Users, tokens and identity providers are left out, because
/// access to them would give access to other users' permissions.
fn fleet_resources() -> Vec<&'static str> {
    let credentials =
        [IdentityProvider::INFO.plural, JoinToken::INFO.plural, User::INFO.plural, UserToken::INFO.plural];
    plurals(FLUVIAL_GROUP, |info| info.scope == Scope::Cluster && !credentials.contains(&info.plural))
}

fn fleet_view() -> Vec<PolicyRule> {
    vec![rule(READ, FLUVIAL_GROUP, &fleet_resources()), rule(&["list"], FLUVIAL_GROUP, &["hubs"])]
}

/// The rules of the role `fluvial:fleet-admin`, which manages the cluster-scoped objects and the join tokens.
fn fleet_admin() -> Vec<PolicyRule> {
    let mut rules = fleet_view();
    rules.push(rule(WRITE, FLUVIAL_GROUP, &fleet_resources()));
    rules.push(rule(&["create"], FLUVIAL_GROUP, &["tokens", "storages/export"]));
    rules.push(rule(&["get", "list", "watch", "delete", "deletecollection"], FLUVIAL_GROUP, &["jointokens"]));
    rules
}

/// A rule that allows `verbs` on URL paths that are not resources.
fn url_rule(verbs: &[&str], urls: &[&str]) -> PolicyRule {
    PolicyRule { verbs: texts(verbs), non_resource_urls: texts(urls), ..PolicyRule::default() }
}

/// A default ClusterRole, marked so that a hub restores its missing rules when it starts.
fn role(name: &str, rules: Vec<PolicyRule>) -> ClusterRole {
    let mut role = ClusterRole::new("", name, rules);
    role.metadata.annotations.insert(AUTOUPDATE.to_owned(), "true".to_owned());
    role.metadata.labels.insert("kubernetes.io/bootstrapping".to_owned(), "rbac-defaults".to_owned());
    role
}

/// The default ClusterRoles.
pub fn roles() -> Vec<ClusterRole> {
    let everything = vec![rule(&["*"], "*", &["*"]), url_rule(&["*"], &["*"])];
    let discovery = url_rule(&["get"], &["/api", "/api/*", "/apis", "/apis/*", "/openapi", "/openapi/*"]);
    let basic = vec![
        rule(&["create"], AUTHORIZATION_GROUP, &["selfsubjectaccessreviews", "selfsubjectrulesreviews"]),
        rule(&["create"], AUTHENTICATION_GROUP, &["selfsubjectreviews"]),
    ];
    vec![
        role("cluster-admin", everything),
        role("admin", admin()),
        role("edit", edit()),
        role("view", view()),
        role("fluvial:fleet-admin", fleet_admin()),
        role("fluvial:fleet-view", fleet_view()),
        role("fluvial:metrics", vec![url_rule(&["get"], &["/metrics"])]),
        role("system:discovery", vec![discovery]),
        role("system:basic-user", basic),
        // Query results are filtered separately: rows that the caller may not list are omitted.
        role("system:query", vec![rule(&["query"], FLUVIAL_GROUP, &["query"])]),
    ]
}

/// The ClusterRoleBindings, each named after its role.
pub fn bindings() -> Vec<ClusterRoleBinding> {
    let defaults = [
        ("cluster-admin", MASTERS),
        ("system:discovery", AUTHENTICATED),
        ("system:basic-user", AUTHENTICATED),
        ("system:query", AUTHENTICATED),
    ];
    let binding = |(name, group): (&str, &str)| {
        let role = RoleRef { api_group: RBAC_GROUP.to_owned(), kind: "ClusterRole".to_owned(), name: name.to_owned() };
        let group = Subject {
            kind: "Group".to_owned(),
            api_group: RBAC_GROUP.to_owned(),
            name: group.to_owned(),
            ..Subject::default()
        };
        let mut binding = ClusterRoleBinding::new("", name, role, vec![group]);
        binding.metadata.labels.insert("kubernetes.io/bootstrapping".to_owned(), "rbac-defaults".to_owned());
        binding
    };
    defaults.into_iter().map(binding).collect()
}

/// Returns `stored` with its missing default rules added, or `None` if none is missing or auto-update is off. Extra
/// rules are kept.
pub fn completed(stored: &ClusterRole, wanted: &ClusterRole) -> Option<ClusterRole> {
    if stored.metadata.annotations.get(AUTOUPDATE).is_none_or(|value| value != "true") {
        return None;
    }
    let owned: Vec<&PolicyRule> = stored.rules.iter().collect();
    // `ungranted` returns `None` if the stored rules already cover all wanted ones, and then so does this function.
    ungranted(&owned, &wanted.rules)?;
    let missing = wanted.rules.iter().filter(|rule| ungranted(&owned, std::slice::from_ref(rule)).is_some());
    let rules = stored.rules.iter().chain(missing).cloned().collect();
    Some(ClusterRole { rules, ..stored.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Action, ActionTarget, Policy, UserInfo};
    use crate::decoding::field::FieldErrors;

    fn policy() -> Policy {
        let mut policy = Policy::default();
        for role in roles() {
            policy.put_role("", &role.metadata.name, role.rules);
        }
        for binding in bindings() {
            policy.put_binding("", &binding.metadata.name, binding.subjects, binding.role_ref);
        }
        policy
    }

    /// Whether the role allows the action when bound in namespace `n`, or cluster-wide if `namespace` is empty.
    fn may(role: &str, verb: &str, group: &str, resource: &str, namespace: &str) -> bool {
        let mut policy = policy();
        let ann = Subject { kind: "User".into(), name: "ann".into(), ..Subject::default() };
        let role = RoleRef { api_group: RBAC_GROUP.into(), kind: "ClusterRole".into(), name: role.into() };
        policy.put_binding(if namespace.is_empty() { "" } else { "n" }, "b", vec![ann], role);
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let on = ActionTarget::Resource { group, resource, subresource, namespace, name: "" };
        policy.decide(UserInfo { user: "ann", groups: &[] }, Action { verb, on }).is_ok()
    }

    #[test]
    fn each_role_allows_what_its_users_expect_and_no_more() {
        for (role, verb, group, resource, namespace, expected) in [
            ("view", "watch", DATA_GROUP, "datasets", "n", true),
            ("view", "list", FLUVIAL_GROUP, "placements", "n", true),
            ("view", "get", "", "secrets", "n", false),
            ("view", "create", DATA_GROUP, "datasets", "n", false),
            ("view", "get", DATA_GROUP, "datasets/file", "n", false),
            ("view", "get", DATA_GROUP, "datasets/tree", "n", true),
            ("view", "list", FLUVIAL_GROUP, "clusters", "", false),
            ("edit", "create", DATA_GROUP, "datamigrates", "n", true),
            ("view", "delete", DATA_GROUP, "datasets/copies", "n", false),
            ("edit", "delete", DATA_GROUP, "datasets/copies", "n", true),
            ("edit", "get", "", "secrets", "n", true),
            ("edit", "get", DATA_GROUP, "datasets/file", "n", true),
            ("edit", "create", DATA_GROUP, "datasets", "m", false),
            ("edit", "update", DATA_GROUP, "datasets/status", "n", false),
            ("view", "get", FLUVIAL_GROUP, "quotas", "n", true),
            ("admin", "update", FLUVIAL_GROUP, "quotas", "n", false),
            ("edit", "create", RBAC_GROUP, "rolebindings", "n", false),
            ("admin", "create", RBAC_GROUP, "rolebindings", "n", true),
            ("admin", "create", RBAC_GROUP, "clusterrolebindings", "", false),
            ("admin", "create", FLUVIAL_GROUP, "tokens", "", false),
            ("fluvial:fleet-view", "list", FLUVIAL_GROUP, "clusters", "", true),
            ("fluvial:fleet-view", "list", FLUVIAL_GROUP, "users", "", false),
            ("fluvial:fleet-view", "delete", FLUVIAL_GROUP, "clusters", "", false),
            ("fluvial:fleet-admin", "delete", FLUVIAL_GROUP, "clusters", "", true),
            ("fluvial:fleet-admin", "create", FLUVIAL_GROUP, "tokens", "", true),
            // These would escalate privileges: a hub holds the fleet key, and a credential has all of its user's
            // permissions.
            ("fluvial:fleet-admin", "create", FLUVIAL_GROUP, "tokens/hub", "", false),
            ("fluvial:fleet-admin", "create", FLUVIAL_GROUP, "users", "", false),
            ("fluvial:fleet-admin", "delete", FLUVIAL_GROUP, "hubs", "", false),
            ("cluster-admin", "create", FLUVIAL_GROUP, "tokens/hub", "", true),
            ("nothing", "query", FLUVIAL_GROUP, "query", "", true),
            ("nothing", "create", AUTHORIZATION_GROUP, "selfsubjectaccessreviews", "", true),
            ("nothing", "create", AUTHORIZATION_GROUP, "subjectaccessreviews", "", false),
            ("nothing", "get", DATA_GROUP, "datasets", "n", false),
        ] {
            assert_eq!(
                may(role, verb, group, resource, namespace),
                expected,
                "{role}: {verb} {resource} in {namespace:?}"
            );
        }
    }

    #[test]
    fn default_roles_are_valid_and_small_enough_to_grant() {
        for role in roles() {
            let mut errors = FieldErrors::default();
            role.validate(None, &mut errors);
            assert!(errors.is_empty(), "{}: {errors:?}", role.metadata.name);
            let all = roles().remove(0);
            assert_eq!(ungranted(&all.rules.iter().collect::<Vec<_>>(), &role.rules), None);
        }
        for binding in bindings() {
            let mut errors = FieldErrors::default();
            binding.validate(None, &mut errors);
            assert!(errors.is_empty(), "{errors:?}");
            assert!(roles().iter().any(|role| role.metadata.name == binding.role_ref.name));
        }
    }

    // Promise: security/default-deny
    #[test]
    fn autoupdate_restores_missing_rules_and_keeps_extra_ones() {
        let wanted = roles().into_iter().find(|role| role.metadata.name == "view").unwrap();
        assert_eq!(completed(&wanted, &wanted), None);
        let mut held = wanted.clone();
        let taken = held.rules.remove(0);
        held.rules.push(rule(&["get"], "other", &["things"]));
        let full = completed(&held, &wanted).unwrap();
        assert!(full.rules.contains(&taken) && full.rules.contains(&rule(&["get"], "other", &["things"])));
        assert_eq!(completed(&full, &wanted), None);
        held.metadata.annotations.insert(AUTOUPDATE.into(), "false".into());
        assert_eq!(completed(&held, &wanted), None);
    }
}
