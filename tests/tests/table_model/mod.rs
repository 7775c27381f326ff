//! Compares random table operations and schema changes with SQLite.
//!
//! Operations use any declaration that is still valid, while index builds and migrations advance a
//! few rows at a time, fail or are canceled. The table is in memory, except in `clusters.rs`, which
//! runs the same operations on shards. Out of scope: faults, which the simulator covers.

mod values;
mod remote;
mod world;
mod operations;
mod select;
mod selections;
mod changes;
mod clusters;

use std::cell::RefCell;
use std::collections::BTreeSet;

use aspen_tests::history::Choices;
use proptest::prelude::*;

use crate::table_model::values::{FIELDS_MIN, declaration};
use crate::table_model::world::World;

/// The situations that the generated histories must reach.
const SITUATIONS: [&str; 34] = [
    "canceled change",
    "completed build",
    "completed migration",
    "corrected migration",
    "count of a merge",
    "delete of a selection during a copy",
    "delete of several rows",
    "duplicate in a build",
    "duplicate in a migration",
    "duplicate in a write",
    "duplicate primary key",
    "groups of a merge",
    "later page of a merge",
    "later page of an index",
    "list without an element",
    "nonzero sum",
    "overflow in a migration",
    "patch during a copy",
    "patch of the primary key",
    "paused write",
    "read of an unavailable index",
    "reversed range",
    "row with several selected elements",
    "scan during a cleanup",
    "scan of a whole global index",
    "scan of a whole table-wide index",
    "skip after a cursor",
    "table-wide groups",
    "total over several elements",
    "write during a cleanup",
    "write during a copy",
    "write during a merge",
    "write during an iteration",
    "write without a newer field",
];

#[test]
fn tables_match_sqlite() {
    let reached = RefCell::new(BTreeSet::new());
    let histories = prop::collection::vec(any::<u64>().no_shrink(), 1..800);
    proptest!(ProptestConfig::with_cases(64), |(seeds in histories)| {
        reached.borrow_mut().append(&mut run_history(&seeds));
    });
    assert_eq!(reached.into_inner(), SITUATIONS.into());
}

/// Runs one step for each seed. Returns the situations that they have reached.
fn run_history(seeds: &[u64]) -> BTreeSet<&'static str> {
    let mut world = World::new(declaration(FIELDS_MIN, "abclnoqr"));
    for seed in seeds {
        world.choices = Choices::new(*seed);
        match world.below(120) {
            0..40 => world.write(),
            40..46 => world.patch(),
            46..49 => world.delete(),
            49..52 => world.delete_many(),
            52..56 => world.get(),
            56..92 => world.select(),
            92..112 => world.advance(),
            112..115 => world.deploy(),
            115 => world.drop_index(),
            116 => world.cancel(),
            _ => world.migrate(),
        }
    }
    world.assert_nothing_leaks();
    world.reached
}
