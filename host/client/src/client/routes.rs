//! [`Routes`]: the routing declarations that a client has seen.
//!
//! An entry may be stale, which is safe because nodes check every call. Out of scope: detecting
//! and replacing stale entries (`functions/routing.rs`).

use std::collections::BTreeMap;

use aspen_core::function::Manifest;
use aspen_core::placement::Routing;
use aspen_core::sync::{RwLock, RwLockWriteGuard};
use tokio::sync::Mutex;

use crate::client::paths::Paths;

/// Declarations by component and function.
type Declarations = BTreeMap<String, BTreeMap<String, Routing>>;

#[derive(Default)]
pub(crate) struct Routes {
    known: RwLock<Declarations>,
    pub(crate) paths: Paths,
    /// Held while a manifest is fetched, so that concurrent first calls share one request.
    pub(crate) fetching: Mutex<()>,
}

impl Routes {
    pub(crate) fn get(&self, component: &str, function: &str) -> Option<Routing> {
        let known = self.known.read();
        known.get(component)?.get(function).cloned()
    }

    pub(crate) fn replace(&self, component: &str, manifest: &Manifest) {
        let functions = manifest.functions.iter().map(|it| (it.name.clone(), it.routing.clone()));
        self.write().insert(component.into(), functions.collect());
    }

    pub(crate) fn update(&self, component: &str, function: &str, edit: impl FnOnce(&mut Routing)) {
        edit(self.write().entry(component.into()).or_default().entry(function.into()).or_default());
    }

    pub(crate) fn evict(&self, component: &str) {
        self.write().remove(component);
    }

    fn write(&self) -> RwLockWriteGuard<'_, Declarations> {
        self.known.write()
    }
}
