//! ① Per-user and total limits on open watches.
//!
//! Invariant: a watch is counted from before its first read until its stream is dropped.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_hub_core::status::ApiError;

/// The maximum number of open watches per user. A client may need one for each of about 20 kinds in each of dozens of
/// namespaces.
const PER_USER: usize = 512;
/// The maximum number of open watches on a hub. At about 10 KB each, they take 80 MB, not counting unread events.
const MAX: usize = 8192;

/// The number of open watches on this hub, by user.
#[derive(Debug, Clone, Default)]
pub struct Watches(Arc<Mutex<HashMap<String, usize>>>);

/// A slot for one watch, released on drop.
#[derive(Debug)]
pub struct WatchSlot {
    all: Watches,
    user: String,
}

impl Watches {
    /// Takes a watch slot for `user`.
    ///
    /// # Errors
    /// 429 if a limit is reached.
    pub fn enter(&self, user: &str) -> Result<WatchSlot, ApiError> {
        let mut table = self.0.locked();
        let user_count = table.get(user).copied().unwrap_or_default();
        let too_many = |who: &str, limit: usize| ApiError::TooManyRequests {
            message: format!("{who} already has the maximum of {limit} watches: close one first"),
        };
        if user_count >= PER_USER {
            return Err(too_many("this user", PER_USER));
        }
        if table.values().sum::<usize>() >= MAX {
            return Err(too_many("this hub's users", MAX));
        }
        table.insert(user.to_owned(), user_count + 1);
        Ok(WatchSlot { all: self.clone(), user: user.to_owned() })
    }
}

impl Drop for WatchSlot {
    fn drop(&mut self) {
        let mut table = self.all.0.locked();
        if let Some(user_count) = table.get_mut(&self.user) {
            *user_count -= 1;
            if *user_count == 0 {
                table.remove(&self.user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_are_limited_per_user_and_in_total_and_released_on_drop() {
        let watches = Watches::default();
        let mut places: Vec<_> = (0..PER_USER).map(|_| watches.enter("ann").unwrap()).collect();
        assert_eq!(watches.enter("ann").unwrap_err().code().as_u16(), 429);
        let other = watches.enter("bob").unwrap();
        places.pop();
        assert!(watches.enter("ann").is_ok());
        drop((places, other));
        assert!(watches.0.locked().is_empty());
        let all: Vec<_> = (0..MAX).map(|n| watches.enter(&format!("user-{}", n % 100)).unwrap()).collect();
        assert_eq!(watches.enter("ann").unwrap_err().code().as_u16(), 429);
        drop(all);
        assert!(watches.enter("ann").is_ok());
    }
}
