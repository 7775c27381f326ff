//! Tests of an entry that makes apply panic.

use std::sync::Arc;

use aspen_core::entry::Command;
use aspen_core::function::{CallInput, CallResult, Functions, NoFunctions};
use aspen_core::ids::{CatalogVersion, ComponentHash, ProfileId};
use aspen_core::state::{CatalogItem, CatalogUpdate};
use aspen_core::view::{HostError, View};
use bytes::Bytes;

use super::{apply, config, proposal, put, run};
use crate::StateMachine;
use crate::throttle::IoThrottle;

/// Panics at a change of the profile.
struct Panicking;

impl Functions for Panicking {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        NoFunctions.call(view, input)
    }

    fn runs(&self, profile: ProfileId) -> bool {
        assert!(profile == ProfileId::FIRST, "on purpose");
        true
    }

    fn prepare(&self, _component: &ComponentHash, _bytes: &Bytes) {}
}

#[test]
fn storage_panic_in_apply_names_the_shard_the_entry_and_the_runbook() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let config = config(dir.path(), None);
        let opened = StateMachine::open(config, Arc::new(Panicking), IoThrottle::new());
        let (mut machine, reader) = opened.unwrap();
        let items = vec![CatalogItem::Profile(ProfileId::new(2))];
        let version = CatalogVersion::new(1);
        let update = CatalogUpdate { version, items, ..CatalogUpdate::default() };
        let failing = proposal(1, None, Command::InstallCatalog(update.into()));
        let entries = vec![put(0, None, "a", "1"), failing, put(2, None, "b", "2")];
        apply(&mut machine, entries).await.unwrap_err();

        let error = reader.failed().unwrap();
        assert!(error.starts_with("entry 1 of s0 cannot be applied: on purpose;"), "{error}");
        assert!(error.contains("runbooks/failing-entry.md"), "{error}");
    });
}
