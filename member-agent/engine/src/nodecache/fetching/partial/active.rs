//! Finds, starts and removes the active downloads, of which each object has at most one.

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};

use super::{Partial, Partials};
use crate::nodecache::storing::store::PartialBytes;

/// How long an open waits for the previous holder to suspend the download, which takes a few system calls.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(5);

impl Partials {
    fn by_object(&self) -> MutexGuard<'_, HashMap<String, Weak<Partial>>> {
        self.by_object.locked()
    }

    /// Locks the downloads. If an object's last reader has just closed it, first waits until it is suspended, so that
    /// the caller finds it either active or suspended.
    fn once_suspended(&self, object: &str) -> MutexGuard<'_, HashMap<String, Weak<Partial>>> {
        let is_suspending =
            |all: &mut HashMap<_, Weak<Partial>>| all.get(object).is_some_and(|one| one.strong_count() == 0);
        self.suspend_finished.wait_timeout_while(self.by_object(), SUSPEND_TIMEOUT, is_suspending).ignore_poison().0
    }

    /// Returns an object's active download, or starts one with `create`. Returns `None` if `create` does.
    pub(in crate::nodecache) fn get_or<E>(
        &self,
        object: &str,
        create: impl FnOnce() -> Result<Option<Partial>, E>,
    ) -> Result<Option<Arc<Partial>>, E> {
        let mut by_object = self.once_suspended(object);
        if let Some(partial) = by_object.get(object).and_then(Weak::upgrade) {
            return Ok(Some(partial));
        }
        let Some(partial) = create()?.map(Arc::new) else { return Ok(None) };
        by_object.insert(object.to_owned(), Arc::downgrade(&partial));
        Ok(Some(partial))
    }

    /// Returns what `of_active` finds in an object's active download. If there is no such download, returns what
    /// `of_suspended` finds, while none can start. Blocking.
    pub(in crate::nodecache) fn inspect<T>(
        &self,
        object: &str,
        of_active: impl FnOnce(&Partial) -> T,
        of_suspended: impl FnOnce() -> T,
    ) -> T {
        let by_object = self.once_suspended(object);
        let Some(partial) = by_object.get(object).and_then(Weak::upgrade) else { return of_suspended() };
        // Dropping the last reference to a download takes this lock.
        drop(by_object);
        of_active(&partial)
    }

    /// Whether an object is being downloaded.
    pub(in crate::nodecache) fn has(&self, object: &str) -> bool {
        self.by_object().get(object).is_some_and(|partial| partial.strong_count() > 0)
    }

    /// Removes this download, but not a newer one of the same object.
    pub(super) fn remove_download(&self, partial: &Partial) {
        let mut by_object = self.by_object();
        if by_object.get(partial.object()).is_some_and(|known| std::ptr::eq(known.as_ptr(), partial)) {
            by_object.remove(partial.object());
            self.suspend_finished.notify_all();
        }
    }

    /// All active downloads. Do not drop them while holding the store's lock.
    pub(super) fn all(&self) -> Vec<Arc<Partial>> {
        self.by_object().values().filter_map(Weak::upgrade).collect()
    }

    /// The object, tier and fetched bytes of each download.
    pub(in crate::nodecache) fn present_bytes(&self) -> Vec<PartialBytes> {
        let to_partial_bytes = |partial: &Arc<Partial>| PartialBytes {
            object: partial.object().to_owned(),
            tier: partial.place.0.clone(),
            bytes: partial.present_bytes(),
        };
        self.all().iter().map(to_partial_bytes).collect()
    }
}
