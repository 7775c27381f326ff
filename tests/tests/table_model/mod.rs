//! Compares random table operations and schema changes with SQLite.
//!
//! Operations use any declaration that is still valid, while index builds and migrations advance a
//! few rows at a time, fail or are canceled. Out of scope: shards, which the simulator covers.

mod world;
mod operations;
mod changes;

use std::cell::RefCell;
use std::collections::BTreeSet;

use aspen_tests::history::Choices;
use proptest::prelude::*;

use crate::table_model::world::World;

/// The situations that the generated histories must reach.
const SITUATIONS: [&str; 17] = [
    "canceled change",
    "completed build",
    "completed migration",
    "corrected migration",
    "duplicate in a build",
    "duplicate in a migration",
    "duplicate in a write",
    "later page of an index",
    "nonzero sum",
    "overflow in a migration",
    "paused write",
    "read of an unavailable index",
    "reversed range",
    "write during a cleanup",
    "write during a copy",
    "write during an iteration",
    "write without a newer field",
];

#[test]
fn tables_match_sqlite() {
    let reached = RefCell::new(BTreeSet::new());
    let histories = prop::collection::vec(any::<u64>().no_shrink(), 1..600);
    proptest!(ProptestConfig::with_cases(64), |(seeds in histories)| {
            let mut world = World::new();
            for seed in seeds {
                world.choices = Choices::new(seed);
                match world.below(100) {
                    0..40 => world.write(),
                    40..45 => world.delete(),
                    45..50 => world.get(),
    50..76 => world.select(),
    76..92 => world.advance(),
    92..95 => world.deploy(),
    95 => world.drop_index(),
    96 => world.cancel(),
                    _ => world.migrate(),
                }
            }
            world.assert_nothing_leaks();
            reached.borrow_mut().append(&mut world.reached);
        });
    assert_eq!(reached.into_inner(), SITUATIONS.into());
}
