//! ① Decides whether a cluster that registers itself gets its name and is approved. Its credential has been verified
//! already.
//!
//! Invariants: a name belongs to the first key that asked for it, or to the issuer that proves it; an approval rule
//! never approves a name that was removed before, nor gives an existing Cluster object to the holder of a join token,
//! because Storages and grants may refer to that name.

use fluvial_base::helpers::text::printable;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::fleet::cluster::{Applicant, Approval, Cluster};
use fluvial_kinds::kinds::fleet::clusterissuer::ClusterIssuer;
use fluvial_kinds::kinds::fleet::join_policy::{DEFAULT_MAX_CLUSTERS, JoinPolicy, matches};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// How many characters of a cluster's own id go into a generated name.
const ID_LENGTH: usize = 8;

/// A cluster name that was registered under a join policy, with the hash of the key that asked for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registered {
    pub name: String,
    pub key_hash: String,
}

/// Why a cluster may not register.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("the name \"{name}\" is not allowed: it must match {allowed}")]
    NotAllowed { name: String, allowed: String },
    #[error("the name \"{name}\" cannot be used: {problem}; ask for another one")]
    Invalid { name: String, problem: String },
    #[error(
        "the name \"{name}\" belongs to another agent: choose another name, or join with a token from `fluvial token \
         create --cluster {name}` if this is the same cluster"
    )]
    Taken { name: String },
    #[error("cluster \"{name}\" was denied or removed: to ask again, reinstall the agent or empty its data directory")]
    Denied { name: String },
    #[error("{limit} clusters have registered with {credential}, which is its limit")]
    Limit { credential: String, limit: u32 },
    #[error("the join token has expired; create a new one with `fluvial token create --reusable`")]
    Expired,
}

/// What the hub knows when an agent asks for a name.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub name: &'a str,
    pub applicant: &'a Applicant,
    pub policy: &'a JoinPolicy,
    pub is_expired: bool,
    pub registered: &'a [Registered],
    pub cluster: Option<&'a Cluster>,
    /// Whether a cluster of this name was removed before.
    pub was_removed: bool,
}

/// The answer to a request that is not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    pub approval: Approval,
    /// Whether the request must be stored. If not, the same key has asked before.
    pub is_new: bool,
}

/// The join policy for one cluster of `issuer`. `segments` are the parts of the cluster's issuer URL that match a `*`
/// in the issuer's pattern. Such a cluster can take only the name that is derived from its URL.
pub fn issuer_policy(issuer: &ClusterIssuer, segments: &[&str]) -> JoinPolicy {
    let mut policy = issuer.spec.policy.clone();
    let issuer_name = &issuer.metadata.name;
    if policy.names.is_empty() {
        policy.names.push(if segments.is_empty() { issuer_name.clone() } else { format!("{issuer_name}-*") });
    }
    if !segments.is_empty() {
        let proven = segments.join("-").to_ascii_lowercase().replace('_', "-");
        policy.names = policy.names.iter().map(|pattern| pattern.replace('*', &proven)).collect();
    }
    policy
}

/// The name that a cluster registers under: the one it asks for, or else one made from its `id`.
///
/// # Errors
/// If the policy does not allow the name.
pub fn name(policy: &JoinPolicy, asked: &str, id: &str) -> Result<String, Refusal> {
    let name = if asked.is_empty() {
        let id: String = id.chars().filter(char::is_ascii_alphanumeric).take(ID_LENGTH).collect();
        let pattern = policy.names.first().map_or("*", String::as_str);
        // An id may begin with a digit, and a name may not.
        let prefix = if pattern.starts_with('*') { "cluster-" } else { "" };
        pattern.replace('*', &format!("{prefix}{}", id.to_ascii_lowercase()))
    } else {
        asked.to_owned()
    };
    if let Some(problem) = NameRule::Dns1035Label.problem(&name) {
        return Err(Refusal::Invalid { name: printable(&name), problem });
    }
    if policy.names.iter().any(|pattern| matches(pattern, &name)) {
        Ok(name)
    } else {
        Err(Refusal::NotAllowed { name, allowed: policy.names.join(" or ") })
    }
}

/// Decides whether a registering cluster (the applicant) gets the name that it asks for, and whether it is approved or
/// must wait for an administrator.
pub fn decide(request: Request<'_>) -> Result<Decision, Refusal> {
    let Request { name, applicant, policy, is_expired, registered, cluster, was_removed } = request;

    // `holder` is the applicant that has the name now, if any.
    let status = cluster.and_then(|cluster| cluster.status.as_ref());
    let holder = status.and_then(|status| status.applicant.as_deref());
    let has_connected = status.is_some_and(|status| !status.instance.is_empty());
    let is_approved = cluster.is_some_and(|cluster| cluster.spec.approval == Some(Approval::Approved));
    let approval = |is_approved| if is_approved { Approval::Approved } else { Approval::Pending };
    let is_leaving = cluster.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_some());
    let earlier_registration = registered.iter().find(|entry| entry.name == name);
    let is_holder = holder.is_some_and(|holder| holder.key_hash == applicant.key_hash);
    if is_holder && !is_leaving {
        // The same key asks again. An expired token is accepted until the agent has connected, because the token may
        // have expired while the request waited for an administrator.
        let decision = Decision { approval: approval(is_approved), is_new: false };
        return if is_expired && has_connected { Err(Refusal::Expired) } else { Ok(decision) };
    }
    // This key had the name before, but its Cluster has been deleted or is being deleted.
    if is_holder || registered.iter().any(|entry| entry.name == name && entry.key_hash == applicant.key_hash) {
        return Err(Refusal::Denied { name: name.to_owned() });
    }
    if is_expired {
        return Err(Refusal::Expired);
    }
    // A service account token proves which cluster asks, so a reinstalled agent may take its name again.
    let is_proven = !applicant.issuer.is_empty();
    let is_reinstalled = is_proven
        && holder.is_some_and(|holder| holder.credential == applicant.credential && holder.issuer == applicant.issuer);
    let has_joined = holder.is_some() || has_connected || status.is_some_and(|status| !status.platform.is_empty());
    if is_leaving || (has_joined && !is_reinstalled) {
        return Err(Refusal::Taken { name: name.to_owned() });
    }

    // A name that was registered before does not count against the limit a second time.
    let limit = policy.max_clusters.unwrap_or(DEFAULT_MAX_CLUSTERS);
    if earlier_registration.is_none() && registered.len() >= limit as usize {
        return Err(Refusal::Limit { credential: applicant.credential.clone(), limit });
    }
    // No approval rule applies to a removed name, to a Cluster that is marked Pending, or to an existing Cluster that
    // the applicant has not proved to be its own.
    let is_marked_pending = cluster.is_some_and(|cluster| cluster.spec.approval == Some(Approval::Pending));
    let may_rule_apply = !was_removed && !is_marked_pending && (cluster.is_none() || is_proven);
    let is_approved_by_rule = may_rule_apply && policy.approve.iter().any(|pattern| matches(pattern, name));
    Ok(Decision { approval: approval(is_approved || is_approved_by_rule), is_new: true })
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::fleet::cluster::{ClusterSpec, ClusterStatus};
    use fluvial_kinds::kinds::fleet::clusterissuer::ClusterIssuerSpec;

    use super::*;

    fn policy(names: &[&str], approve: &[&str]) -> JoinPolicy {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
        JoinPolicy { names: texts(names), approve: texts(approve), max_clusters: Some(1), ..JoinPolicy::default() }
    }

    fn applicant(key: &str, issuer: &str) -> Applicant {
        Applicant { credential: "c".into(), issuer: issuer.into(), key_hash: key.into() }
    }

    fn cluster(approval: Option<Approval>, holder: Option<Applicant>, instance: &str) -> Cluster {
        let mut cluster = Cluster::new("", "edge-1", ClusterSpec { approval, ..ClusterSpec::default() });
        let applicant = holder.map(Box::new);
        cluster.status = Some(ClusterStatus { applicant, instance: instance.into(), ..ClusterStatus::default() });
        cluster
    }

    #[test]
    fn names_follow_the_policy_or_the_issuer() {
        let edges = policy(&["edge-*", "gpus"], &[]);
        assert_eq!(name(&edges, "", "3FA9-c2d1-77").as_deref(), Ok("edge-3fa9c2d1"));
        assert_eq!(name(&edges, "gpus", "1").as_deref(), Ok("gpus"));
        assert_eq!(name(&policy(&["*"], &[]), "", "12").as_deref(), Ok("cluster-12"));
        assert!(matches!(name(&edges, "gpus-2", "1"), Err(Refusal::NotAllowed { .. })));
        assert!(matches!(name(&edges, "edge-A", "1"), Err(Refusal::Invalid { .. })));
        let issuer = ClusterIssuer::new("", "gke", ClusterIssuerSpec::default());
        assert_eq!(name(&issuer_policy(&issuer, &[]), "", "1").as_deref(), Ok("gke"));
        let proven = issuer_policy(&issuer, &["eu", "Train_1"]);
        assert_eq!(name(&proven, "", "1").as_deref(), Ok("gke-eu-train-1"));
        assert!(matches!(name(&proven, "gke-eu-serve", "1"), Err(Refusal::NotAllowed { .. })));
    }

    #[test]
    fn no_cluster_takes_the_name_of_another() {
        use Approval::{Approved, Pending};
        let by_rule = policy(&["edge-*"], &["*"]);
        let by_hand = policy(&["edge-*"], &["gpus"]);
        let mine = applicant("mine", "");
        let proven = applicant("new", "https://a");
        let base = Request {
            name: "edge-1",
            applicant: &mine,
            policy: &by_rule,
            is_expired: false,
            registered: &[],
            cluster: None,
            was_removed: false,
        };
        let new = |approval| Ok(Decision { approval, is_new: true });
        let again = |approval| Ok(Decision { approval, is_new: false });
        let taken = || Err(Refusal::Taken { name: "edge-1".into() });
        let declared = cluster(None, None, "");
        let expected = cluster(Some(Approved), None, "");
        let running = cluster(None, None, "i");
        // An administrator's manifest has replaced the spec.
        let waiting = cluster(None, Some(mine.clone()), "");
        let admitted = cluster(Some(Approved), Some(mine.clone()), "");
        let connected = cluster(Some(Approved), Some(mine.clone()), "i");
        let others = cluster(Some(Pending), Some(applicant("other", "")), "");
        let same_issuer = cluster(Some(Approved), Some(applicant("old", "https://a")), "i");
        let other_issuer = cluster(Some(Approved), Some(applicant("old", "https://b")), "i");
        let asked = [Registered { name: "edge-1".into(), key_hash: "mine".into() }];
        let full = [Registered { name: "edge-2".into(), key_hash: "other".into() }];
        let cases = [
            (base, new(Approved)),
            (Request { policy: &by_hand, ..base }, new(Pending)),
            (Request { was_removed: true, ..base }, new(Pending)),
            (Request { cluster: Some(&declared), ..base }, new(Pending)),
            (Request { cluster: Some(&declared), applicant: &proven, ..base }, new(Approved)),
            (Request { cluster: Some(&expected), policy: &by_hand, ..base }, new(Approved)),
            (Request { cluster: Some(&running), ..base }, taken()),
            (Request { cluster: Some(&others), ..base }, taken()),
            (Request { cluster: Some(&other_issuer), applicant: &proven, ..base }, taken()),
            (Request { cluster: Some(&same_issuer), applicant: &proven, ..base }, new(Approved)),
            (Request { cluster: Some(&waiting), registered: &asked, ..base }, again(Pending)),
            (Request { cluster: Some(&admitted), is_expired: true, ..base }, again(Approved)),
            (Request { cluster: Some(&connected), is_expired: true, ..base }, Err(Refusal::Expired)),
            (Request { is_expired: true, ..base }, Err(Refusal::Expired)),
            (Request { registered: &asked, ..base }, Err(Refusal::Denied { name: "edge-1".into() })),
            (Request { registered: &full, ..base }, Err(Refusal::Limit { credential: "c".into(), limit: 1 })),
        ];
        for (number, (request, expected)) in cases.into_iter().enumerate() {
            assert_eq!(decide(request), expected, "case {number}");
        }
    }
}
