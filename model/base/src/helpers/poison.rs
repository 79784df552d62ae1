//! Takes locks whose earlier holder has panicked.
//!
//! A panic ends only its own task. What the locks protect is valid after every statement, so the other tasks go on.

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError};

pub trait IgnorePoison<T> {
    /// The guard or the value, also if an earlier holder of the lock has panicked.
    fn ignore_poison(self) -> T;
}

impl<T> IgnorePoison<T> for LockResult<T> {
    fn ignore_poison(self) -> T {
        self.unwrap_or_else(PoisonError::into_inner)
    }
}

pub trait Locked<T: ?Sized> {
    /// Locks the mutex, also if an earlier holder has panicked.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T: ?Sized> Locked<T> for Mutex<T> {
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().ignore_poison()
    }
}
