//! The budget for the memory that a hub spends on users' requests.
//!
//! Code reserves bytes before it allocates them. A reservation never waits: it succeeds or is refused immediately.
//!
//! A user may hold two thirds of what the other users leave, so a user alone can do large work and still leaves room
//! for the next. An eighth of the budget is set aside for users who hold very little. A user whose share is full may
//! still hold a little for each other purpose, so that unread results do not keep that user from deleting an object.
//!
//! Invariant: all reservations together never exceed the budget.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use thiserror::Error;

use crate::helpers::poison::Locked as _;

/// A client that reads nothing of a response for this long loses the response, which frees its memory.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// `budget / SET_ASIDE` bytes are set aside for light users, who hold very little memory.
const SET_ASIDE: usize = 8;
/// A user may always reserve up to `budget / LIGHT_USER` bytes in total, as long as the budget has room.
const LIGHT_USER: usize = 128;
/// Even a user whose share of the budget is full may reserve up to `budget / LIGHT_PURPOSE` bytes for each purpose,
/// such as query results.
const LIGHT_PURPOSE: usize = 1024;

/// The memory that a hub may spend on users' requests, and how much of it is reserved. Clones share the same budget.
#[derive(Debug, Clone)]
pub struct MemoryBudget {
    total: usize,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Debug, Default)]
struct Usage {
    bytes: usize,
    refusals: u64,
    /// The bytes that each user holds, by purpose. No entry is zero or empty.
    users: BTreeMap<Arc<str>, BTreeMap<&'static str, usize>>,
}

impl Usage {
    /// The bytes that a user holds, for all purposes together.
    fn of(&self, user: &str) -> usize {
        self.users.get(user).map_or(0, |held| held.values().sum())
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(1 << 30)
    }
}

impl MemoryBudget {
    pub fn new(total: usize) -> Self {
        Self { total, usage: Arc::default() }
    }

    pub fn total(&self) -> usize {
        self.total
    }

    /// The bytes that are reserved now.
    pub fn used(&self) -> usize {
        self.usage().bytes
    }

    /// How many reservations have been refused.
    pub fn refusals(&self) -> u64 {
        self.usage().refusals
    }

    /// The most bytes that one user can reserve, which is when no other user has any.
    pub fn largest_share(&self) -> usize {
        self.share(0)
    }

    /// Creates the handle through which one request of this user reserves memory.
    pub fn account(&self, user: &str) -> Account {
        Account { budget: self.clone(), user: user.into(), held: Arc::default() }
    }

    /// The most bytes that a user may have reserved while the other users together have reserved `others` bytes.
    fn share(&self, others: usize) -> usize {
        let left = self.total - others;
        // A user gets two thirds of what is left beyond the part set aside, and at least the share of a light user.
        let ordinary = left.saturating_sub(self.total / SET_ASIDE) / 3 * 2;
        ordinary.max(left.min(self.total / LIGHT_USER))
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.locked()
    }
}

/// One user's access to the budget, for one request.
#[derive(Debug, Clone, Default)]
pub struct Account {
    budget: MemoryBudget,
    user: Arc<str>,
    /// What this account and its clones have reserved. A retry of the request would need all of it again.
    held: Arc<AtomicUsize>,
}

impl Account {
    /// Reserves `bytes`. The `purpose` is a plural noun for messages, such as "query results".
    ///
    /// # Errors
    /// If the user's share has no room.
    pub fn reserve(&self, bytes: usize, purpose: &'static str) -> Result<Reservation, OverBudget> {
        let mut reservation = self.empty(purpose);
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// Reserves the memory that a small piece of work takes at most. If the user's share is small, it reserves only a
    /// quarter of that share, so that a light user is still served, a few requests at a time.
    pub fn reserve_estimate(&self, bytes: usize, purpose: &'static str) -> Result<Reservation, OverBudget> {
        let share = {
            let usage = self.budget.usage();
            self.budget.share(usage.bytes - usage.of(&self.user))
        };
        self.reserve(bytes.min(share / 4), purpose)
    }

    /// A reservation of no bytes, which can grow.
    pub fn empty(&self, purpose: &'static str) -> Reservation {
        Reservation { account: self.clone(), purpose, bytes: 0 }
    }

    /// How many more bytes this user could reserve now.
    pub fn available(&self) -> usize {
        let usage = self.budget.usage();
        let own = usage.of(&self.user);
        self.budget.share(usage.bytes - own).saturating_sub(own)
    }

    pub fn user(&self) -> &str {
        &self.user
    }

    pub fn budget(&self) -> &MemoryBudget {
        &self.budget
    }
}

/// Bytes of the budget, which are released on drop.
#[derive(Debug)]
pub struct Reservation {
    account: Account,
    purpose: &'static str,
    bytes: usize,
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reserves `extra_bytes` more.
    ///
    /// # Errors
    /// If the user's share has no room. The reservation then stays as it was.
    pub fn grow(&mut self, extra_bytes: usize) -> Result<(), OverBudget> {
        if extra_bytes == 0 {
            return Ok(());
        }
        let Account { budget, user, .. } = &self.account;
        let mut usage = budget.usage();
        let user_bytes = usage.of(user);
        let purpose_bytes =
            usage.users.get(user).and_then(|by_purpose| by_purpose.get(self.purpose)).copied().unwrap_or(0);
        // A small amount for one purpose is allowed even if the user's share is full.
        let is_light = purpose_bytes.saturating_add(extra_bytes) <= budget.total / LIGHT_PURPOSE
            && usage.bytes + extra_bytes <= budget.total;
        if !is_light && user_bytes.saturating_add(extra_bytes) > budget.share(usage.bytes - user_bytes) {
            usage.refusals += 1;
            return Err(self.refusal(&usage, extra_bytes));
        }
        *usage.users.entry(user.clone()).or_default().entry(self.purpose).or_default() += extra_bytes;
        usage.bytes += extra_bytes;
        self.bytes += extra_bytes;
        self.account.held.fetch_add(extra_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Grows or shrinks to `bytes`.
    pub fn resize(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.shrink_to(bytes);
        self.grow(bytes - self.bytes)
    }

    /// Releases all but `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let released = self.bytes.saturating_sub(bytes);
        if released == 0 {
            return;
        }
        self.bytes = bytes;
        self.account.held.fetch_sub(released, Ordering::Relaxed);
        let Account { budget, user, .. } = &self.account;
        let mut usage = budget.usage();
        usage.bytes -= released;
        let Some(held) = usage.users.get_mut(user) else { return };
        held.entry(self.purpose).and_modify(|bytes| *bytes -= released);
        held.retain(|_, bytes| *bytes > 0);
        if held.is_empty() {
            usage.users.remove(user);
        }
    }

    /// Explains why `extra_bytes` cannot be reserved, and whether a retry can succeed. The message names no other user,
    /// because teams must not learn of each other.
    fn refusal(&self, usage: &Usage, extra_bytes: usize) -> OverBudget {
        let Account { budget, user, .. } = &self.account;
        let needed_bytes = self.account.held.load(Ordering::Relaxed).saturating_add(extra_bytes);
        let need_text =
            format!("this request needs at least {} of the hub's memory for {}", Size(needed_bytes), self.purpose);
        let total = Size(budget.total);
        if needed_bytes > budget.largest_share() {
            let message = format!(
                "{need_text}, and one user may hold at most {} of the budget of {total}: ask for less at a time, or \
                 raise the hub's --memory-budget",
                Size(budget.largest_share())
            );
            return OverBudget { message, can_retry: false };
        }
        let holdings = usage.users.get(user).into_iter().flatten();
        let holdings: Vec<String> =
            holdings.map(|(purpose, bytes)| format!("{} for {purpose}", Size(*bytes))).collect();
        let holdings = if holdings.is_empty() { "nothing".to_owned() } else { holdings.join(", ") };
        let other_users_bytes = usage.bytes - usage.of(user);
        let message = format!(
            "{need_text}, and your share has no room: you hold {holdings} and may hold {} while other users hold {} \
             of the budget of {total}; read or close your open responses, and try again",
            Size(budget.share(other_users_bytes)),
            Size(other_users_bytes)
        );
        OverBudget { message, can_retry: true }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A refused reservation.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct OverBudget {
    message: String,
    /// Whether the reservation would fit once other reservations are released.
    pub can_retry: bool,
}

struct Size(usize);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.div_ceil(1024) {
            kibibytes @ ..1024 => write!(f, "{kibibytes} KiB"),
            kibibytes => write!(f, "{:.1} MiB", kibibytes as f64 / 1024.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: hub-limits/memory-budget
    #[test]
    fn greedy_users_leave_room_for_one_who_holds_nothing() {
        let budget = MemoryBudget::new(256 << 20);
        let mut held = Vec::new();
        for user in (0..15).cycle().take(45) {
            let account = budget.account(&format!("user-{user}"));
            held.push(account.reserve(account.available(), "lists").unwrap());
            assert!(budget.account(account.user()).reserve(1, "lists").unwrap_err().can_retry);
        }
        assert!(budget.account("newcomer").reserve(2 << 20, "lists").is_ok());
        assert!(budget.account("user-0").reserve(64 << 10, "requests").is_ok());
        drop(held);
        assert_eq!((budget.used(), budget.refusals()), (0, 45));
        assert!(budget.usage().users.is_empty());
    }

    #[test]
    fn a_light_user_may_do_a_few_small_pieces_of_work() {
        let budget = MemoryBudget::new(64 << 20);
        let take_all = |account: Account| account.reserve(account.available(), "lists").unwrap();
        let _held: Vec<_> = ["a", "b", "c", "d", "e"].map(|user| take_all(budget.account(user))).into();
        let light = budget.account("light");
        let work: Vec<_> = (0..100).map_while(|_| light.reserve_estimate(3 << 20, "statements").ok()).collect();
        assert_eq!(work.len(), 4);
    }

    #[test]
    fn a_request_whose_parts_cannot_fit_together_is_not_told_to_retry() {
        let account = MemoryBudget::new(64 << 20).account("ann");
        let _values = account.reserve(10 << 20, "values").unwrap();
        assert!(!account.reserve(30 << 20, "results").unwrap_err().can_retry);
    }

    // Promise: hub-limits/memory-budget
    #[test]
    fn a_refusal_changes_nothing_and_names_no_other_user() {
        let budget = MemoryBudget::new(64 << 20);
        let _other = budget.account("ann").reserve(30 << 20, "lists").unwrap();
        let mut own = budget.account("bob").reserve(10 << 20, "watches").unwrap();
        let message = own.grow(10 << 20).unwrap_err().to_string();
        assert!(message.contains("you hold 10.0 MiB for watches") && !message.contains("ann"), "{message}");
        assert!(!own.grow(usize::MAX).unwrap_err().can_retry);
        assert_eq!(budget.used(), 40 << 20);
        own.resize(1 << 20).unwrap();
        assert_eq!(budget.used(), 31 << 20);
    }
}
