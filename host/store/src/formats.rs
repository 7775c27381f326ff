//! The types that this crate stores, listed so that `tests/tests/formats` can freeze their
//! encodings. Out of scope: rows that hold a type of `aspen-core`, which that test lists itself.

use serde::{Deserialize, Serialize};

use crate::log::{SegmentHeader, ShardManifest};
use crate::recovery::DivergenceMarker;
use crate::snapshot::SnapshotManifest;
use crate::state::{Owner, Progress, RetainedOutcome};
use crate::types::StoredMembership;

/// One variant for each kind of row or file. Append new kinds at the end.
#[derive(Serialize, Deserialize)]
pub enum StoreFormats {
    LogHeader(SegmentHeader),
    LogManifest(ShardManifest),
    Owner(Owner),
    Progress(Progress),
    Membership(StoredMembership),
    Outcomes(Vec<RetainedOutcome>),
    Snapshot(SnapshotManifest),
    Divergence(DivergenceMarker),
}
