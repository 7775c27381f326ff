//! Builds changes of the catalog, and the commands that commit them on shard 0.

use aspen_core::entry::{CatalogChange, CheckedChange, Command, Deployment, Outcome, Source};
use aspen_core::ids::{CatalogVersion, ComponentHash, Name};
use aspen_core::state::{Allow, QuotaLimit};
use bytes::Bytes;

/// Returns a change whose check is never outdated.
pub fn checked(change: CatalogChange) -> CheckedChange {
    CheckedChange::new(change, CatalogVersion::new(u64::MAX))
}

pub fn commit(change: CatalogChange) -> Command {
    Command::ChangeCatalog(checked(change).into())
}

pub fn deployment(alias: &str, component: ComponentHash, source: Source) -> Deployment {
    let alias = Name::new(alias).unwrap();
    Deployment {
        alias,
        component,
        source,
        canary: None,
        allow: Allow::default(),
        is_dry_run: false,
    }
}

pub fn deploy_bytes(alias: &str, bytes: impl AsRef<[u8]>) -> CatalogChange {
    let bytes = Bytes::copy_from_slice(bytes.as_ref());
    CatalogChange::Deploy(deployment(alias, ComponentHash::of(&bytes), Source::Bytes(bytes)))
}

pub fn upload(alias: &str, bytes: impl AsRef<[u8]>) -> Command {
    commit(deploy_bytes(alias, bytes))
}

/// Deploys a component that is stored, or whose parts are.
pub fn point(alias: &str, component: ComponentHash) -> Command {
    commit(CatalogChange::Deploy(deployment(alias, component, Source::Stored)))
}

pub fn canary(alias: &str, component: ComponentHash, percent: u8) -> Command {
    let stored = deployment(alias, component, Source::Stored);
    commit(CatalogChange::Deploy(Deployment { canary: Some(percent), ..stored }))
}

pub fn end_canary(alias: &str) -> Command {
    commit(CatalogChange::EndCanary { alias: Name::new(alias).unwrap(), allow: Allow::default() })
}

pub fn remove(alias: &str) -> Command {
    commit(CatalogChange::RemoveAlias { alias: Name::new(alias).unwrap(), allow: Allow::default() })
}

pub fn set_quota(prefix: &str, limit: Option<QuotaLimit>) -> Command {
    commit(CatalogChange::SetQuota { prefix: prefix.parse().unwrap(), limit })
}

/// Asserts that a change was committed without a job.
#[track_caller]
pub fn assert_changed(outcome: Outcome) {
    assert!(matches!(outcome, Outcome::CatalogChanged { job: None, .. }), "{outcome:?}");
}
