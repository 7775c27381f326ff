//! [`WatchToken`]: the per-shard positions from which to resume a watch on one cluster.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use snafu::ensure;

use crate::token::{self, OtherClusterSnafu, TokenError};
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::limits::{KEY_BYTES_MAX, SHARDS_MAX};

const PREFIX: &str = "watch1-";

/// The maximum encoded size: two keys, an id and a revision per shard, and framing.
const BYTES_MAX: usize = 2 * (KEY_BYTES_MAX + 1) + SHARDS_MAX as usize * 13 + 56;

/// A position from which a watch can resume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchToken {
    cluster: u128,
    range: KeyRange,
    reported: Vec<(ShardId, Revision)>,
}

impl WatchToken {
    /// Creates a token for a watch on `range`, given the last revision delivered from each shard.
    pub fn new(cluster: u128, range: KeyRange, reported: Vec<(ShardId, Revision)>) -> Self {
        Self { cluster, range, reported }
    }

    /// Returns the id of the cluster that the token belongs to.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// Returns the range and per-shard revisions, if the token belongs to this cluster.
    pub fn open(self, cluster: u128) -> Result<(KeyRange, Vec<(ShardId, Revision)>), TokenError> {
        ensure!(self.cluster == cluster, OtherClusterSnafu { of: self.cluster });
        Ok((self.range, self.reported))
    }
}

impl fmt::Display for WatchToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        token::print(f, PREFIX, self)
    }
}

impl FromStr for WatchToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        token::parse(text, PREFIX, BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scan_token::ScanToken;

    /// Consumers store this text as their cursor, so every later build must be able to parse it.
    #[test]
    fn token_text_format_is_pinned() {
        let range = KeyRange { start: "a".into(), end: Some("b".into()) };
        let reported =
            vec![(ShardId::new(0), Revision::new(9)), (ShardId::new(2), Revision::new(300))];
        let token = WatchToken::new(7, range, reported);
        let text = "watch1-4edad9b2c1e038010107016101016202000902ac02";
        assert_eq!(token.to_string(), text);
        assert_eq!(text.parse::<WatchToken>(), Ok(token));
    }

    #[test]
    fn longest_token_round_trips_and_other_kinds_are_rejected() {
        let key = vec![0xff; KEY_BYTES_MAX + 1];
        let range = KeyRange { start: key.clone().into(), end: Some(key.into()) };
        let reported = (0..SHARDS_MAX).map(|shard| (ShardId::new(shard), Revision::new(u64::MAX)));
        let token = WatchToken::new(u128::MAX, range.clone(), reported.clone().collect());
        let text = token.to_string();
        assert_eq!(text.parse::<WatchToken>(), Ok(token.clone()));
        assert_eq!(token.clone().open(u128::MAX), Ok((range, reported.collect())));
        assert_eq!(token.open(8), Err(TokenError::OtherCluster { of: u128::MAX }));
        assert_eq!(text.parse::<ScanToken>(), Err(TokenError::Corrupt));
        assert_eq!(text[..text.len() - 2].parse::<WatchToken>(), Err(TokenError::Corrupt));
    }
}
