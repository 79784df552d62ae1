//! Values that exist for each key only while somebody uses them, such as the lock of a namespace.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A map whose users of one key share a value. The value is forgotten when its last user drops it.
#[derive(Debug)]
pub struct InUse<T>(Mutex<HashMap<String, Weak<T>>>);

impl<T> Default for InUse<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> InUse<T> {
    /// The value of `key`. If nobody uses one, `create` makes it.
    pub fn get(&self, key: &str, create: impl FnOnce() -> T) -> Arc<T> {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = values.get(key).and_then(Weak::upgrade) {
            return value;
        }
        values.retain(|_, value| value.strong_count() > 0);
        let value = Arc::new(create());
        values.insert(key.to_owned(), Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shared_until_its_last_user_drops_it() {
        let values = InUse::default();
        let first = values.get("a", || 1);
        assert_eq!((*values.get("a", || 2), *values.get("b", || 3)), (1, 3));
        drop(first);
        assert_eq!(*values.get("c", || 4), 4);
        assert_eq!(values.0.lock().unwrap().len(), 1);
        assert_eq!(*values.get("a", || 5), 5);
    }
}
