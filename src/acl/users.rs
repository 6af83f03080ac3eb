//! All users by name. A session keeps a reference to its user. Each change replaces the user and increases the
//! generation. If the generation has changed, a session looks up its user again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use super::user::{DEFAULT_NAME, SharedUser, User};

type UsersByName = BTreeMap<Box<[u8]>, SharedUser>;

pub struct Users {
    /// Always contains the default user.
    by_name: RwLock<UsersByName>,
    generation: AtomicU64,
    last_id: AtomicU64,
}

impl Users {
    /// Creates only the default user. If `required_password` is empty, this user needs no password.
    pub fn new(commands: usize, required_password: &[u8]) -> Users {
        let mut user = User::unrestricted(0, commands);
        if !required_password.is_empty() {
            user.set_password(Some(required_password));
        }
        let by_name = BTreeMap::from([(user.name.clone(), Arc::new(user))]);
        Users { by_name: RwLock::new(by_name), generation: AtomicU64::new(1), last_id: AtomicU64::new(0) }
    }

    /// Returns a number that changes with every change of a user and is never 0.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn get(&self, name: &[u8]) -> Option<SharedUser> {
        self.by_name.read().get(name).cloned()
    }

    pub fn default_user(&self) -> SharedUser {
        self.by_name.read()[DEFAULT_NAME].clone()
    }

    /// Returns all users, sorted by name.
    pub fn all(&self) -> Vec<SharedUser> {
        self.by_name.read().values().cloned().collect()
    }

    /// Replaces or creates a user. `change` receives the current user, if there is one, and returns the new user.
    /// `update` returns the user that was replaced.
    pub fn update<E>(
        &self,
        name: &[u8],
        change: impl FnOnce(Option<&User>) -> Result<User, E>,
    ) -> Result<Option<SharedUser>, E> {
        let mut by_name = self.by_name.write();
        let changed = change(by_name.get(name).map(|user| &**user))?;
        let before = by_name.insert(name.into(), Arc::new(changed));
        self.generation.fetch_add(1, Ordering::Release);
        Ok(before)
    }

    /// Makes `password` the only password of the default user, for the directive `requirepass`. An empty `password`
    /// allows access without a password.
    pub fn set_required_password(&self, password: &[u8]) {
        let change = |user: Option<&User>| -> Result<User, std::convert::Infallible> {
            let mut user = user.cloned().unwrap_or_else(|| unreachable!("the default user always exists"));
            user.set_password(Some(password).filter(|password| !password.is_empty()));
            Ok(user)
        };
        let Ok(_) = self.update(DEFAULT_NAME, change);
    }

    /// Removes a user and returns true if it existed. The default user cannot be removed.
    pub fn remove(&self, name: &[u8]) -> bool {
        let removed = name != DEFAULT_NAME && self.by_name.write().remove(name).is_some();
        if removed {
            self.generation.fetch_add(1, Ordering::Release);
        }
        removed
    }

    /// Replaces all users. If `users` has no default user, `default` becomes the default user. A user whose name exists
    /// keeps its id, so that its sessions stay logged in.
    pub fn replace_all(&self, users: Vec<User>, default: User) {
        let mut by_name = self.by_name.write();
        let mut fresh = UsersByName::new();
        for mut user in std::iter::once(default).chain(users) {
            user.id = by_name.get(&user.name).map_or(user.id, |old| old.id);
            fresh.insert(user.name.clone(), Arc::new(user));
        }
        *by_name = fresh;
        self.generation.fetch_add(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{RuleContext, catalogue};

    #[test]
    fn users_are_added_changed_and_removed() {
        let catalogue = catalogue::test_catalogue();
        let rules = RuleContext { catalogue: &catalogue, all_channels: false };
        let users = Users::new(6, b"");
        let first = users.generation();
        assert!(users.default_user().allows_anonymous() && users.default_user().is_unrestricted());
        users.set_required_password(b"x");
        assert!(!users.default_user().allows_anonymous() && users.default_user().accepts_password(b"x"));
        let make = |user: Option<&User>| -> Result<User, ()> {
            assert!(user.is_none());
            Ok(User::new(b"bob", users.next_id(), rules))
        };
        assert_eq!(users.update(b"bob", make), Ok(None));
        assert_eq!(users.all().len(), 2);
        assert!(!users.remove(b"default") && !users.remove(b"eve") && users.remove(b"bob") && !users.remove(b"bob"));
        let default_id = users.default_user().id;
        users.replace_all(vec![User::new(b"eve", users.next_id(), rules)], User::unrestricted(users.next_id(), 6));
        assert_eq!(users.default_user().id, default_id);
        assert!(users.default_user().allows_anonymous() && users.get(b"eve").is_some());
        assert_eq!(users.generation(), first + 4);
    }
}
