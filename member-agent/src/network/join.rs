//! ① for a member: exchanges a join token for an identity in the data directory.
//!
//! The key is persisted before anything is sent, so a join whose reply was lost can be retried with the same key within
//! the hub's retry window. The token is sent only to a hub whose CA key matches the token's pin. Invariant: a data
//! directory never changes cluster.

mod exchange;
mod pod;
mod register;

use futures::FutureExt as _;
use futures::future::BoxFuture;

pub use self::exchange::{Error, Joined};
pub use self::pod::{Joins, PodConfig, join_again, join_as_pod};
pub use self::register::{JoinConfig, Registration, register};

/// Exchanges a join token for an identity, and stores it in the data directory. It can be repeated after the
/// certificate has expired, or if a reply was lost.
///
/// # Errors
/// See [`Error`]. After a failure, only the private key has been written to the data directory.
pub fn join(config: JoinConfig) -> BoxFuture<'static, Result<Joined, Error>> {
    async move { register::ask(&config, &Registration::default()).await }.boxed()
}
