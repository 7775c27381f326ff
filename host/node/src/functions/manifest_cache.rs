//! [`ManifestCache`]: the manifests that clients have asked for recently.
//!
//! Every client that starts asks for one, and computing it reads the whole component. Guarantees
//! that concurrent requests share that work. Out of scope: whether the component is still stored.

use std::collections::VecDeque;
use std::sync::Arc;

use aspen_core::function::Manifest;
use aspen_core::ids::ComponentHash;
use aspen_core::sync::Mutex;
use tokio::sync::OnceCell;

/// The number of manifests that are kept. It covers the components of several applications.
const CAPACITY: usize = 32;

/// Manifests by component, most recently used first.
#[derive(Default)]
pub struct ManifestCache(Mutex<VecDeque<(ComponentHash, Arc<OnceCell<Manifest>>)>>);

impl ManifestCache {
    /// Returns the cached manifest, or the result of `load`. An error is not cached.
    pub async fn get<E>(
        &self,
        component: ComponentHash,
        load: impl Future<Output = Result<Manifest, E>>,
    ) -> Result<Manifest, E> {
        self.cell(component).get_or_try_init(|| load).await.cloned()
    }

    fn cell(&self, component: ComponentHash) -> Arc<OnceCell<Manifest>> {
        let mut cells = self.0.lock();
        let found = cells.iter().position(|(hash, _)| *hash == component);
        let cell = found.and_then(|at| cells.remove(at)).map(|(_, cell)| cell).unwrap_or_default();
        cells.push_front((component, cell.clone()));
        cells.truncate(CAPACITY);
        cell
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn concurrent_requests_share_a_manifest_but_not_an_error() {
        let cache = ManifestCache::default();
        let loads = Cell::new(0);
        let get = |number: usize| {
            let component = ComponentHash::of(&number.to_le_bytes());
            let manifest = Manifest { component, bytes: 0, functions: vec![], tables: vec![] };
            cache.get(component, async {
                tokio::task::yield_now().await;
                loads.set(loads.get() + 1);
                if loads.get() == 1 { Err(()) } else { Ok(manifest) }
            })
        };
        let results = join_all([0; 20].map(get)).await;
        assert_eq!((results.iter().flatten().count(), loads.get()), (19, 2));

        join_all((1..=CAPACITY).map(get)).await;
        get(0).await.unwrap();
        assert_eq!(loads.get(), 3 + CAPACITY);
    }
}
