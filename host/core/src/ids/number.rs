//! Numeric newtypes: shards, nodes, revisions, versions, fuel and timestamps.
//!
//! Distinct types prevent passing a version where a revision is expected. Each has one short
//! format, shared by logs, scripts and errors: `s3 n1 r42 v40`. Out of scope: meaningless
//! arithmetic, so there is no `Add` or `From<u64>`.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        pub struct $name($inner);

        impl $name {
            /// Wraps the number.
            pub const fn new(number: $inner) -> Self {
                Self(number)
            }

            pub const fn get(self) -> $inner {
                self.0
            }
        }
    };
    ($(#[$doc:meta])* $name:ident, $inner:ty, $prefix:literal) => {
        number!($(#[$doc])* $name, $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

number!(
    /// Identifies a Raft group: a shard of the key space (0-based), or the system group.
    ShardId, u16
);

number!(
    /// A node id, 1-based and never reused.
    NodeId, u64, "n"
);

number!(
    /// A shard's commit counter; 0 before the first commit.
    Revision, u64, "r"
);

number!(
    /// The number of writes to a key since it was created: 1, 2, ...; 0 means absent.
    Version, u64, "v"
);

number!(
    /// A position in a shard's Raft log. Used by the store and the node, but not by transactions.
    LogIndex, u64, "i"
);

number!(
    /// The unit of a guest's work; see the cost table of `aspen-functions`.
    Fuel, u64, ""
);

/// Identifies the settings that, together with a call's input, determine its outcome: WebAssembly
/// features, fuel costs, limits and the engine version. Each shard uses one profile at a time and
/// switches profiles through a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProfileId(u32);

impl ProfileId {
    /// The profile of a new shard. Logs are replayed from the start, so a data directory created
    /// with another profile is rejected. This number must never change.
    pub const FIRST: ProfileId = ProfileId(1);

    /// Wraps the number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    pub const fn get(self) -> u32 {
        self.0
    }
}

impl Default for ProfileId {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ProfileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "profile {}", self.0)
    }
}

number!(
    /// Entry time: milliseconds since 1970-01-01 UTC, assigned by a leader. It never decreases.
    Timestamp, u64, "t"
);

number!(
    /// The 1-based id of a client's session on one shard, assigned by the state machine.
    SessionId, u64, "c"
);

number!(
    /// The id of an open read view for a snapshot scan. It is random, so clients cannot read each
    /// other's views by mistake.
    ViewId, u64, "w"
);

number!(
    /// Identifies a shard layout, which maps keys to shards. A cluster numbers its layouts in
    /// ascending order and never reuses a number, even for an earlier shard count.
    LayoutId, u32, "layout "
);

number!(
    /// The number of changes that the catalog has had. Version 0 is the empty catalog.
    CatalogVersion, u64, "catalog version "
);

impl CatalogVersion {
    /// The version of a new cluster's catalog, which has no items.
    pub const EMPTY: CatalogVersion = CatalogVersion(0);

    /// Returns the version after one more change.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl LayoutId {
    /// The layout of a new cluster, and the only layout of the system group.
    pub const FIRST: LayoutId = LayoutId(0);
}

impl ShardId {
    /// The id of the system group, which stores the placement map rather than user keys.
    pub const SYSTEM: ShardId = ShardId(u16::MAX);
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            ShardId::SYSTEM => f.write_str("the system group"),
            ShardId(shard) => write!(f, "s{shard}"),
        }
    }
}

impl NodeId {
    /// Returns the next id.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Revision {
    /// Returns the revision of the next commit.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Version {
    /// The version of an absent key.
    pub const ABSENT: Version = Version(0);

    /// Returns the version after one more write.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl SessionId {
    /// Returns the next session id.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Timestamp {
    /// Returns the time this many milliseconds later.
    pub const fn after(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the time this many milliseconds earlier.
    pub const fn before(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }

    /// Returns the number of milliseconds from `earlier` to this time; 0 if `earlier` is later.
    pub const fn since(self, earlier: Timestamp) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
