//! [`LeaseId`]: a lease identifier that includes the lease's shard.
//!
//! ```text
//! 63              48 47                                       0
//! |   shard + 1     |  number: the shard's leases, counted    |     7:2 = 8 << 48 | 2
//! ```
//!
//! Guarantees that leases on different shards cannot be confused. An id without a shard (0 in the
//! upper bits) is meaningful only on its own shard. Such an id identifies the private lease
//! behind a TTL, which clients never reference.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use snafu::{OptionExt, Snafu};

use super::number::ShardId;
use crate::error_text::debug_is_text;

/// A lease id: a shard and a 1-based lease number within that shard. 0 means no lease.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LeaseId(u64);

/// The width of the lease number in bits. The remaining bits hold the shard.
const NUMBER_BITS: u32 = 48;

/// The error for a string that is not a valid lease id.
#[derive(Clone, Copy, PartialEq, Eq, Snafu)]
#[snafu(display("expected a lease ID such as 7:2, as printed by `aspen lease grant`"))]
pub struct LeaseIdError;

debug_is_text!(LeaseIdError);

impl LeaseId {
    /// No lease: the key does not expire.
    pub const NONE: LeaseId = LeaseId(0);

    /// Creates an id from its raw value.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the id of the lease that is granted next.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the id of the lease with this number on `shard`.
    pub const fn on(self, shard: ShardId) -> Self {
        Self((shard.get() as u64 + 1) << NUMBER_BITS | self.0)
    }

    /// Returns the lease number without the shard.
    pub const fn number(self) -> Self {
        Self(self.0 & ((1 << NUMBER_BITS) - 1))
    }

    /// Returns the lease's shard, if the id encodes one.
    pub fn shard(self) -> Option<ShardId> {
        let shard = u16::try_from((self.0 >> NUMBER_BITS).checked_sub(1)?);
        shard.ok().map(ShardId::new)
    }
}

/// Formats the id as `7:2`, as `l2` if it has no shard, or as `0` if there is no lease.
impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.number().0;
        match self.shard() {
            _ if *self == Self::NONE => f.write_str("0"),
            Some(shard) => write!(f, "{}:{number}", shard.get()),
            None => write!(f, "l{number}"),
        }
    }
}

/// Parses the [`fmt::Display`] format.
impl FromStr for LeaseId {
    type Err = LeaseIdError;

    fn from_str(text: &str) -> Result<Self, LeaseIdError> {
        let number = |text: &str| {
            let number = text.parse::<u64>().ok();
            number.filter(|number| *number >> NUMBER_BITS == 0).map(LeaseId).context(LeaseIdSnafu)
        };
        if text == "0" {
            return Ok(Self::NONE);
        }
        match text.split_once(':') {
            Some((shard, id)) => {
                let shard = shard.parse().ok().map(ShardId::new).context(LeaseIdSnafu)?;
                Ok(number(id)?.on(shard))
            }
            None => number(text.strip_prefix('l').unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_id_round_trips_through_text_and_reports_its_shard() {
        let named = [("7:2", Some(7)), ("0:1", Some(0)), ("255:300", Some(255))];
        for (text, shard) in named.into_iter().chain([("l2", None), ("0", None)]) {
            let id: LeaseId = text.parse().unwrap();
            assert_eq!((id.to_string(), id.shard()), (text.into(), shard.map(ShardId::new)));
        }
        // Ids must fit in a signed integer for SQLite and JSON.
        assert!(LeaseId::new(u64::MAX >> 16).on(ShardId::new(255)).get() < i64::MAX as u64);
        for wrong in ["", "2", "l", "7:", ":2", "7:2:1", "-1:2", "65536:1", "0:281474976710656"] {
            assert_eq!(wrong.parse::<LeaseId>(), Err(LeaseIdError), "{wrong}");
        }
    }
}
