//! Fluvial's PKI: identities, joining, and revocation.
//!
//! One certificate authority (CA) per trust domain signs short-lived leaves for hubs, clusters, their nodes and pods,
//! and users. A joining peer presents a single-use token that pins the CA's key, so that both sides know each other
//! before any application data is sent. This crate underlies step ④ (sessions ⇄ uplink) and the API ①; of Fluvial's
//! crates it depends only on the runtime abstraction.
//!
//! Contents, in reading order:
//!
//! | module | contents |
//! |---|---|
//! | [`identity`] | trust domains, identities, their SPIFFE form, the contents of a verified leaf |
//! | [`pin`] | the fingerprint of a CA's public key, and finding it in a presented chain |
//! | [`keys`] | private keys and their signing requests |
//! | [`csr`] | extracting the public key from a signing request |
//! | [`authority`] | the CA: generate, load, issue |
//! | [`token`] | join tokens and their pure validation |
//! | [`user_token`] | bearer tokens of users |
//! | [`kubeconfig`] | a user's credentials as a kubeconfig |
//! | [`renewal`] | when a leaf is due for renewal |
//! | [`revocation`] | the deny list, checked at every handshake, call and push |
//! | [`bundle`] | one side's credentials: chain, key, roots |
//! | [`tls`] | rustls configurations: server, client, first contact by pin |
//! | [`reload`] | hot reloading of credentials |
//! | [`listen`] | the listener that hubs and agents share |
//! | [`files`] | secret and public files on disk, written atomically |
//!
//! Invariants:
//! - No decision reads a clock or a random source: times and random bytes are arguments. Only key and serial generation
//!   use randomness, and only `rustls` and the listener read the clock, to check certificate expiry.
//! - No secret appears in `Debug`, in an error or in a log line.
//! - Every TLS configuration names its `ring` provider, uses only TLS 1.3 and never resumes a session, which would skip
//!   the check of the client's certificate.
//!
//! Deliberately absent: CRLs and OCSP (the hub replicates the deny list, which takes effect immediately), services, and
//! storage of tokens and deny lists, which belongs to the hub.

pub mod authority;
pub mod bundle;
pub mod csr;
pub mod files;
pub mod identity;
pub mod keys;
pub mod kubeconfig;
pub mod listen;
pub mod pin;
pub mod reload;
pub mod renewal;
pub mod revocation;
mod subject;
#[cfg(test)]
mod testing;
pub mod tls;
pub mod token;
pub mod user_token;
