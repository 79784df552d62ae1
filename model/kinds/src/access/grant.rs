//! ① Prevents privilege escalation: nobody can grant permissions that they do not hold.
//!
//! Invariant: if `ungranted` returns `None`, the owned rules allow every action that the requested rules allow.

use super::rule::{ANY, PolicyRule, has, path_matches};

/// Maximum number of single permissions in a role: verbs × groups × resources × names, summed over its rules. A role
/// with a hundred verbs, groups and resources would need a million comparisons against each of its author's rules.
const MAX_PARTS: usize = 10_000;

/// The permissions of a role that its author lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ungranted {
    /// The missing permissions, each one verb on one resource or path.
    Parts(Vec<PolicyRule>),
    /// The role expands to too many permissions to compare; the limit is 10,000.
    TooLarge { parts: usize },
}

/// Returns the permissions in `requested` that `owned` lacks, or `None` if all are covered. As in Kubernetes, each
/// combination of verb, group, resource and name must be covered by a single owned rule.
pub fn ungranted(owned: &[&PolicyRule], requested: &[PolicyRule]) -> Option<Ungranted> {
    let parts = requested.iter().map(count).fold(0_usize, usize::saturating_add);
    if parts > MAX_PARTS {
        return Some(Ungranted::TooLarge { parts });
    }
    let missing: Vec<PolicyRule> =
        requested.iter().flat_map(split).filter(|part| !owned.iter().any(|rule| covers(rule, part))).collect();
    (!missing.is_empty()).then_some(Ungranted::Parts(missing))
}

/// The number of single permissions that `split` would return for a rule.
fn count(rule: &PolicyRule) -> usize {
    let targets = rule
        .api_groups
        .len()
        .saturating_mul(rule.resources.len())
        .saturating_mul(rule.resource_names.len().max(1))
        .saturating_add(rule.non_resource_urls.len());
    rule.verbs.len().saturating_mul(targets)
}

/// Splits a rule into single permissions, each one verb on one resource or path.
fn split(rule: &PolicyRule) -> Vec<PolicyRule> {
    let mut parts = Vec::new();
    for verb in &rule.verbs {
        let with_verb = || PolicyRule { verbs: vec![verb.clone()], ..PolicyRule::default() };
        for group in &rule.api_groups {
            for resource in &rule.resources {
                let part =
                    PolicyRule { api_groups: vec![group.clone()], resources: vec![resource.clone()], ..with_verb() };
                if rule.resource_names.is_empty() {
                    parts.push(part);
                    continue;
                }
                let with_name = |name: &String| PolicyRule { resource_names: vec![name.clone()], ..part.clone() };
                parts.extend(rule.resource_names.iter().map(with_name));
            }
        }
        let paths = rule.non_resource_urls.iter();
        parts.extend(paths.map(|path| PolicyRule { non_resource_urls: vec![path.clone()], ..with_verb() }));
    }
    parts
}

/// Whether `rule` allows the single `permission`: its verb, and either its group, resource and name, or its path.
fn covers(rule: &PolicyRule, permission: &PolicyRule) -> bool {
    let covers_verbs = permission.verbs.iter().all(|verb| has(&rule.verbs, verb));
    let covers_groups = permission.api_groups.iter().all(|group| has(&rule.api_groups, group));
    let covers_resources = || {
        permission
            .resources
            .iter()
            .all(|requested| rule.resources.iter().any(|pattern| covers_resource(pattern, requested)))
    };
    let covers_names = rule.resource_names.is_empty()
        || (!permission.resource_names.is_empty()
            && permission.resource_names.iter().all(|name| rule.resource_names.contains(name)));
    let covers_paths = || {
        permission
            .non_resource_urls
            .iter()
            .all(|path| rule.non_resource_urls.iter().any(|pattern| path_matches(pattern, path)))
    };
    covers_verbs
        && covers_groups
        && covers_resources()
        && (permission.resources.is_empty() || covers_names)
        && covers_paths()
}

/// Whether the resource pattern `known` matches everything that `requested` matches.
fn covers_resource(known: &str, requested: &str) -> bool {
    let subresources = known.strip_prefix("*/").zip(requested.split_once('/'));
    known == ANY || known == requested || subresources.is_some_and(|(known, (_, requested))| known == requested)
}
