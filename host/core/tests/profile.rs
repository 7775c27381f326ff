//! State machine tests for function profiles: a replica stops applying entries if it does not
//! support the profile.

use std::error::Error;

use crate::catalog_changes::{assert_changed, commit};
use crate::shard::{NEWEST_PROFILE, Shard, set};
use aspen_core::entry::{CatalogChange, Command, Outcome};
use aspen_core::ids::ProfileId;
use aspen_core::state::State;

#[test]
fn profile_is_switched_by_an_entry_and_is_part_of_the_digest() {
    let (mut shard, mut other) = (Shard::new(), Shard::new());
    assert_eq!(shard.model.header().profile, ProfileId::FIRST);
    let switched = shard.entry(None, commit(CatalogChange::SwitchProfile(NEWEST_PROFILE)));
    assert_changed(switched);
    assert_eq!(shard.model.header().profile, NEWEST_PROFILE);
    assert!(matches!(shard.call("append"), Outcome::Returned { .. }));
    other.entry(None, commit(CatalogChange::SwitchProfile(ProfileId::FIRST)));
    other.call("append");
    assert_ne!(shard.model.header().digest, other.model.header().digest);
    // Switching back works like any other switch.
    shard.entry(None, commit(CatalogChange::SwitchProfile(ProfileId::FIRST)));
    assert_eq!(shard.model.header().profile, ProfileId::FIRST);
}

#[test]
fn unsupported_profile_is_a_host_error() {
    let mut shard = Shard::new();
    let unknown = ProfileId::new(NEWEST_PROFILE.get() + 1);
    let reported = |fault: aspen_core::view::HostError| fault.source().unwrap().to_string();
    let fault = shard.try_entry(None, commit(CatalogChange::SwitchProfile(unknown))).unwrap_err();
    let wanted = format!(
        "the shard's functions require {unknown}, which this binary does not support: install a \
         newer version of Aspen"
    );
    assert_eq!(reported(fault), wanted);
    // If a newer binary has switched the state to an unknown profile, no entry is applied, not even
    // one that calls no function.
    let header = aspen_core::state::Header { profile: unknown, ..shard.model.header() };
    shard.model.set_header(header);
    let transact = aspen_core::transaction::Transact::writes(vec![set("k", "v")]);
    let fault = shard.try_entry(None, Command::Transact(transact)).unwrap_err();
    assert_eq!(reported(fault), wanted);
}
