//! The remedies that [`TransferError::Refused`](crate::error::TransferError::Refused) gives for a store's refusals.

/// The code of the error for reading an archived object, on every store.
pub const ARCHIVED_CODE: &str = "InvalidObjectState";

pub(crate) const ARCHIVED_TARGET: &str =
    "Azure does not overwrite an archived blob; delete it at the target, and the next pass writes it again";
pub(super) const ARCHIVED: &str = "the object is archived; restore it in the store first";
pub(super) const CLOCK: &str = "the clocks of this machine and the store differ; synchronize them";
pub(super) const KMS: &str =
    "check that the KMS key is enabled and that the credentials may use it (kms:Decrypt, kms:GenerateDataKey)";
pub(super) const NO_ENCRYPTION: &str =
    "the store is not set up to encrypt; leave out the option `server_side_encryption`, or ask its administrator";
pub(super) const REGION: &str = "the bucket is in another region; correct the options `endpoint` and `region`";
pub(super) const VIRTUAL_HOST: &str = "the store wants the bucket in the host name; give `endpoint` a host name, with `force_path_style=false` or `enable_virtual_host_style=true`";
pub(super) const LOCKED: &str =
    "a retention, a legal hold or a lease protects the object; it can be changed once that has ended";
pub(super) const REPLACING: &str = "GCS replaces an object only with the permission storage.objects.delete";
pub(super) const UNPACKED: &str = "the store decompresses this object for every reader, so its stored bytes cannot be \
    read; on GCS, add `no-transform` to the object's Cache-Control";
pub(super) const STORAGE_CLASS: &str =
    "the store does not have this storage class; leave out --storage-class or `storage_class`, or name one that it has";
pub(super) const CUSTOMER_KEY: &str =
    "the secret option `sse_customer_key` must be the key that the object was written with";
pub(super) const CUSTOM_DOMAIN: &str = "this account may not use the public endpoint; bind a domain to the bucket, \
    and give it as `endpoint` with `addressing_style=cname`";
pub(super) const USER_PROJECT: &str =
    "the bucket has Requester Pays; name the project to bill in the option `user_project`";
pub(super) const NETWORK_RULES: &str = "the storage account's network rules may block this machine; check them with \
    `az storage account show --name ACCOUNT --query networkRuleSet`";
pub(super) const POLICY: &str = "check the account and the bucket's policy";
pub(super) const FILE_IN_THE_WAY: &str = "a file or a symbolic link is where a directory is needed; move it away";
pub(super) const DIRECTORY_IN_THE_WAY: &str = "a directory that holds other files has this name; move it away";
pub(super) const GATED: &str =
    "the repository is gated; accept its terms on its web page, and set the secret option `token` of that account";
pub(super) const NO_REPOSITORY: &str = "the repository was not found; a private one needs the secret option `token`, \
    and a dataset is written hf://datasets/OWNER/NAME";
pub(super) const TOKEN_SCOPE: &str = "check that the secret option `token` may read this repository";

/// Returns the remedy constant that equals `text`, which another agent has sent. An unknown text yields the most
/// general remedy.
pub fn from_text(text: &str) -> &'static str {
    [
        ARCHIVED,
        CLOCK,
        CUSTOM_DOMAIN,
        CUSTOMER_KEY,
        GATED,
        NETWORK_RULES,
        NO_ENCRYPTION,
        NO_REPOSITORY,
        TOKEN_SCOPE,
        KMS,
        LOCKED,
        REGION,
        REPLACING,
        STORAGE_CLASS,
        UNPACKED,
        USER_PROJECT,
        VIRTUAL_HOST,
    ]
    .into_iter()
    .find(|known| *known == text)
    .unwrap_or(POLICY)
}
