//! Classifies the error responses of all object stores by their status and code.
//!
//! Sources: S3's "Error responses", Azure's "Common REST API error codes" and "Blob Storage error codes", GCS's "Retry
//! strategy" and "HTTP status and error codes", and OSS's "HTTP status codes". Messages are never repeated: they can
//! quote the signed request.

use serde_json::Value;

use super::dialects::Dialect;
use crate::backend::advice::{
    ARCHIVED, ARCHIVED_CODE, ARCHIVED_TARGET, CLOCK, CUSTOM_DOMAIN, CUSTOMER_KEY, KMS, LOCKED, NETWORK_RULES,
    NO_ENCRYPTION, POLICY, REGION, REPLACING, STORAGE_CLASS, USER_PROJECT, VIRTUAL_HOST,
};
use crate::backend::transport::exchange::Reply;
use crate::error::TransferError;
use crate::xml::element;

const CREDENTIALS: &[&str] = &[
    "AuthenticationFailed",
    "AuthorizationFailure",
    "InvalidAuthenticationInfo",
    "NoAuthenticationInformation",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "InvalidSecurityToken",
    "SecurityTokenExpired",
    "ExpiredToken",
    "InvalidToken",
    "InvalidTokenId",
    "TokenRefreshRequired",
];
const THROTTLED: &[&str] = &[
    "ServerBusy",
    "rateLimitExceeded",
    "userRateLimitExceeded",
    "QpsLimitExceeded",
    "TotalQpsLimitExceeded",
    "MetaOperationQpsLimitExceeded",
    "DownloadTrafficRateLimitExceeded",
    "UploadTrafficRateLimitExceeded",
];
/// Error codes that are transient although their status is 400 or 409.
const TRANSIENT: &[&str] =
    &["RequestTimeout", "IncompleteBody", "OperationAborted", "PendingCopyOperation", "ConditionalRequestConflict"];
const DAMAGED: &[&str] = &["BadDigest", "Md5Mismatch", "XAmzContentChecksumMismatch", "ContentChecksumMismatch"];
const FULL: &[&str] = &["XMinioStorageFull", "QuotaExceeded", "XMinioAdminBucketQuotaExceeded"];
/// The error codes with which COS, OBS and OSS refuse a request that has the bucket in its path.
pub(super) const PATH_STYLE: &[&str] =
    &["PathStyleDomainForbidden", "VirtualHostDomainRequired", "SecondLevelDomainForbidden"];
/// The code with which R2 refuses a signature for one of AWS's regions.
pub(super) const INVALID_REGION: &str = "InvalidRegionName";
const INVALID_CLASS: &str = "InvalidStorageClass";
/// Error codes for refusals that granting a permission would not fix.
const BLOCKED: &[&str] = &["AccountIsDisabled", "accountDisabled", "UserDisable", "KeyBasedAuthenticationNotPermitted"];
/// Lowercase parts of the error codes with which stores refuse to change a locked object. S3, MinIO and GCS may name
/// the lock only in the message, which `LOCK_PHRASES` matches.
const LOCK_CODES: [&str; 5] =
    ["immutable", "objectlocked", "retentionpolicynotmet", "underactivehold", "leaseidmissing"];
const LOCK_PHRASES: [&str; 3] = ["protected by object lock", "worm protected", "is under active"];

/// Pairs of a phrase in an access denial's code or message, and the advice to show for it. The first match applies.
const DENIALS: [(&str, &str); 11] = [
    (
        "AuthorizationPermissionMismatch",
        "the identity needs a data role, such as Storage Blob Data Contributor, even if it is an Owner; a SAS token needs \
         the permission for this request",
    ),
    ("AuthorizationSourceIPMismatch", "the SAS token does not allow this machine's address"),
    ("scope(s) are not authorized", SCOPES),
    ("insufficient authentication scopes", SCOPES),
    ("service control policy", "check the organization's service control policies"),
    ("resource control policy", "check the organization's resource control policies"),
    ("VPC endpoint policy", "check the policy of the VPC endpoint"),
    ("permissions boundary", "check the identity's permissions boundary"),
    ("session policy", "check the session policy"),
    ("resource-based policy", "check the bucket's policy"),
    ("identity-based policy", "check the policies of the user or role"),
];
const SCOPES: &str = "the token's scopes do not allow it; give the virtual machine the access scope `cloud-platform`";

/// The request that failed.
pub(super) struct Failed<'a> {
    pub(super) op: &'static str,
    pub(super) backend: &'a str,
    pub(super) bucket: &'a str,
    pub(super) endpoint: &'a str,
    pub(super) path: &'a str,
    pub(super) dialect: &'a Dialect,
    pub(super) is_head: bool,
}

impl Failed<'_> {
    /// Converts a store's error response to an error. The code and message are taken from its JSON, its XML or Azure's
    /// header.
    pub(super) fn with(&self, reply: &Reply) -> TransferError {
        let text = reply.text();
        let json = serde_json::from_slice::<Value>(&reply.body).unwrap_or_default();
        let [xml_code, xml_message] = ["Code", "Message"].map(|name| element(&text, name));
        let code = json["error"]["errors"][0]["reason"].as_str().or(xml_code.as_deref());
        let code = code.or_else(|| reply.header("x-ms-error-code")).unwrap_or_default();
        let message = json["error"]["message"].as_str().or(xml_message.as_deref()).unwrap_or_default();
        self.classify(reply.status.as_u16(), &code[..code.floor_char_boundary(100)], message)
    }

    /// Turns a store's answer into an error, with advice where the cause is known.
    fn classify(&self, status: u16, store_code: &str, message: &str) -> TransferError {
        let op = self.op;
        let backend = self.backend.to_owned();
        let path = self.path.to_owned();
        let code = store_code.to_owned();
        let has_s3_errors = self.dialect.has_s3_errors;
        let lowercase_message = message.to_ascii_lowercase();
        let message_has = |phrases: &[&str]| phrases.iter().any(|phrase| lowercase_message.contains(phrase));
        // The first letter is left out of one pattern, so that it matches in both upper and lower case.
        let is_about_key =
            store_code.contains("ustomerEncryptionKey") || store_code.contains("CustomerSpecifiedEncryption");
        let is_about_kms = store_code.starts_with("KMS.") || message.contains("kms:") || message.contains("KMS");
        let is_about_lock =
            LOCK_CODES.iter().any(|part| store_code.to_ascii_lowercase().contains(part)) || message_has(&LOCK_PHRASES);
        // The order matters. Stores send one status for many causes, so the arms that recognize a code or a message
        // come before the general arm for their status.
        match (status, store_code) {
            (_, "ContainerNotFound" | "NoSuchBucket") => self.no_bucket(),
            (404, _) if lowercase_message.starts_with("the specified bucket does not exist") => self.no_bucket(),
            // The store has taken the bucket's name for a key. This must not be mistaken for an empty prefix.
            (404, _) | (400, "InvalidUri")
                if op == "list"
                    && let Some(server) = without_bucket(self.endpoint, self.bucket) =>
            {
                let why = format!("its endpoint {} includes the name of the bucket; use {server}", self.endpoint);
                TransferError::BadLocation { uri: backend, why }
            }
            _ if THROTTLED.contains(&store_code) || store_code.contains("Throttl") => {
                TransferError::Server { op, backend, path, status: 429, code }
            }
            _ if status == 507 || FULL.contains(&store_code) => TransferError::NoSpace { op, backend, path },
            _ if status == 408 || TRANSIENT.contains(&store_code) => {
                TransferError::Unreachable { op, backend, why: format!("status {status} {code}") }
            }
            // The message is checked too, because Azurite gives the same code for a wrong key.
            (_, "AuthorizationFailure") if message_has(&["not authorized to perform"]) => {
                self.refused(store_code, NETWORK_RULES)
            }
            _ if status == 401 || CREDENTIALS.contains(&store_code) => {
                TransferError::CredentialsRefused { op, backend, code }
            }
            // The answer to a HEAD has no body, and so cannot say `SlowDown`.
            (503, "") if has_s3_errors && self.is_head => {
                TransferError::Server { op, backend, path, status, code: "SlowDown".to_owned() }
            }
            (429 | 500 | 502.., _) => TransferError::Server { op, backend, path, status, code },
            (_, "BlobArchived" | "BlobBeingRehydrated") if matches!(op, "write" | "complete") => {
                self.refused("BlobArchived", ARCHIVED_TARGET)
            }
            (_, ARCHIVED_CODE | "BlobArchived" | "BlobBeingRehydrated") => self.refused(ARCHIVED_CODE, ARCHIVED),
            (_, "RequestTimeTooSkewed") => self.refused(store_code, CLOCK),
            _ if has_s3_errors && message_has(&["request has expired", "not yet valid", "not valid yet"]) => {
                self.refused(store_code, CLOCK)
            }
            // MinIO names KMS even if AES256 was requested, because it needs a key server for any encryption.
            _ if has_s3_errors && message_has(&["kms is not configured"]) => self.refused(store_code, NO_ENCRYPTION),
            _ if has_s3_errors && is_about_kms => self.refused(store_code, KMS),
            _ if has_s3_errors && PATH_STYLE.contains(&store_code) => self.refused(store_code, VIRTUAL_HOST),
            (404, _) => TransferError::NotFound { op, backend, path },
            (_, "PermanentRedirect" | "IllegalLocationConstraintException" | INVALID_REGION) => {
                self.refused(store_code, REGION)
            }
            (_, INVALID_CLASS) => self.refused(store_code, STORAGE_CLASS),
            (400..=499, _) if is_about_lock => self.refused(store_code, LOCKED),
            (403, _) if op != "remove" && message_has(&["storage.objects.delete"]) => {
                self.refused(store_code, REPLACING)
            }
            (403, _) if message_has(&["using the specified endpoint"]) => self.refused(store_code, REGION),
            (_, "PublicEndpointForbidden") if !has_s3_errors => self.refused(store_code, CUSTOM_DOMAIN),
            (400, _) if !has_s3_errors && message_has(&["requester pays"]) => self.refused(store_code, USER_PROJECT),
            _ if is_about_key => self.refused(store_code, CUSTOMER_KEY),
            (400, _) if message_has(&["stored using a form of server side encryption"]) => {
                let code = format!("{code} (it is encrypted with a customer's key: set `sse_customer_key`)");
                TransferError::Server { op, backend, path, status, code }
            }
            _ if BLOCKED.contains(&store_code) => self.refused(store_code, POLICY),
            // S3 calls every missing permission `AccessDenied`, so another code means a policy. Other APIs have many
            // codes.
            (403, _) if has_s3_errors && !["", "AccessDenied"].contains(&store_code) => {
                self.refused(store_code, POLICY)
            }
            (403, _) => TransferError::Denied { op, backend, path, cause: cause_of_denial(store_code, message) },
            (405, _) if has_s3_errors => TransferError::ReadOnly { op, backend, path },
            // The JSON API of GCS and Azurite have no error code for a checksum mismatch, so their message is searched.
            (400, _)
                if DAMAGED.contains(&store_code)
                    || (!has_s3_errors && (store_code == "InvalidDigest" || message_has(&["md5"]))) =>
            {
                TransferError::Damaged { op, backend, path, code }
            }
            (412, _) if !store_code.starts_with("Lease") => TransferError::Changed { backend, path },
            _ => TransferError::Server { op, backend, path, status, code },
        }
    }

    fn no_bucket(&self) -> TransferError {
        TransferError::NoSuchBucket { op: self.op, bucket: self.bucket.to_owned(), endpoint: self.endpoint.to_owned() }
    }

    fn refused(&self, code: &str, advice: &'static str) -> TransferError {
        let backend = self.backend.to_owned();
        let path = self.path.to_owned();
        TransferError::Refused { op: self.op, backend, path, code: code.to_owned(), advice }
    }
}

/// The server's own URL, if `endpoint` is the URL of the bucket, as the consoles of some clouds show it.
fn without_bucket(endpoint: &str, bucket: &str) -> Option<String> {
    let (scheme, address) = endpoint.split_once("://")?;
    let in_path = address.strip_suffix(bucket).and_then(|rest| rest.strip_suffix('/'));
    let server = in_path.or_else(|| address.strip_prefix(bucket)?.strip_prefix('.'))?;
    Some(format!("{scheme}://{server}"))
}

/// Describes an access denial: its code, the permission that its message names, and advice, as far as each is known.
fn cause_of_denial(code: &str, message: &str) -> String {
    let is_permission = |word: &&str| {
        ["s3:", "storage.objects.", "storage.buckets.", "storage.multipartUploads."]
            .iter()
            .filter_map(|prefix| word.strip_prefix(prefix))
            .any(|action| (1..64).contains(&action.len()) && action.bytes().all(|byte| byte.is_ascii_alphabetic()))
    };
    let permission = message.split([' ', '\'']).find(is_permission).map(|name| format!("{name} is not allowed"));
    let remedy = DENIALS.iter().find(|(phrase, _)| code == *phrase || message.contains(phrase));
    let parts = [(!code.is_empty()).then_some(code), permission.as_deref(), remedy.map(|(_, remedy)| *remedy)];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Returns the error's code if it may mean that the store does not support tags, or does not allow them for these
/// credentials.
pub(super) fn refusal_of_tags(error: &TransferError) -> Option<&str> {
    match error {
        TransferError::Denied { .. } => Some("AccessDenied"),
        TransferError::CredentialsRefused { code, .. } | TransferError::Refused { code, .. }
            if code == "AuthorizationFailure" =>
        {
            Some(code)
        }
        TransferError::Server { status: 400 | 501, code, .. } => Some(code),
        _ => None,
    }
}

/// Whether the store says that it lacks the storage class. Some stores and policies refuse a class with a general code.
pub(super) fn names_storage_class(error: &TransferError) -> bool {
    matches!(error, TransferError::Refused { code, .. } if code == INVALID_CLASS)
}

/// Whether an error from S3 may mean that the store does not know the CRC headers.
pub(super) fn may_refuse_crc(error: &TransferError) -> bool {
    const WORDS: [&str; 6] = ["NotImplemented", "NotSupported", "Unsupported", "Checksum", "Header", "MD5"];
    let TransferError::Server { status: 400 | 501, code, .. } = error else { return false };
    matches!(code.as_str(), "" | "InvalidArgument" | "InvalidRequest" | "BadRequest" | "InvalidDigest")
        || WORDS.iter().any(|word| code.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_503_for_a_head_is_throttling() {
        let dialect = &super::super::dialects::S3;
        for (op, is_head) in [("stat", true), ("read the locks of", true), ("read", false)] {
            let failed = Failed { op, backend: "s3://b", bucket: "b", endpoint: "", path: "a", dialect, is_head };
            assert_eq!(failed.classify(503, "", "").is_throttled(), is_head, "{op}");
        }
    }

    #[test]
    fn a_denial_keeps_its_cause_and_quotes_no_message() {
        use super::super::dialects::{AZURE, GCS, S3};
        let by_policy = "User: hidden is not authorized to perform: s3:PutObject on resource: hidden with an explicit \
                         deny in a service control policy";
        for (dialect, code, message, expected) in [
            (&S3, "AccessDenied", by_policy, "s3:PutObject is not allowed; check the organization's service control"),
            (&S3, "AccessDenied", "hidden", "is denied (AccessDenied)"),
            (&GCS, "forbidden", "Provided scope(s) are not authorized", "access scope"),
            (&GCS, "forbidden", "hidden does not have storage.objects.list access", "storage.objects.list is not"),
            (&AZURE, "AuthorizationPermissionMismatch", "", "Storage Blob Data Contributor"),
            (
                &AZURE,
                "AuthorizationFailure",
                "This request is not authorized to perform this operation.",
                "network rules",
            ),
        ] {
            let failed =
                Failed { op: "write", backend: "store", bucket: "b", endpoint: "", path: "a", dialect, is_head: false };
            let error = failed.classify(403, code, message).to_string();
            assert!(error.contains(code) && error.contains(expected) && !error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn what_the_services_call_transient_is_retried() {
        let dialect = &super::super::dialects::GCS;
        let failed =
            Failed { op: "write", backend: "gs://b", bucket: "b", endpoint: "", path: "a", dialect, is_head: false };
        for (status, code, transient, throttled) in [
            (408, "", true, false),
            (400, "RequestTimeout", true, false),
            (400, "Md5Mismatch", true, false),
            (500, "OperationTimedOut", true, false),
            (599, "", true, false),
            (429, "", true, true),
            (503, "ServerBusy", true, true),
            (403, "rateLimitExceeded", true, true),
            (403, "forbidden", false, false),
            (412, "LeaseIdMissing", false, false),
            (400, "invalid", false, false),
        ] {
            let error = failed.classify(status, code, "");
            assert_eq!((error.is_transient(), error.is_throttled()), (transient, throttled), "{error}");
        }
    }
}
