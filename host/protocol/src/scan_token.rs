//! [`ScanToken`]: the position and direction from which to resume a scan on one cluster.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use snafu::ensure;

use crate::token::{self, OtherClusterSnafu, TokenError};
use aspen_core::key::KeyRange;
use aspen_core::limits::KEY_BYTES_MAX;
use aspen_core::view::At;

const PREFIX: &str = "scan1-";

/// The maximum encoded size: two keys plus framing.
const BYTES_MAX: usize = 2 * (KEY_BYTES_MAX + 1) + 68;

/// A position from which a scan can resume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanToken {
    cluster: u128,
    rest: KeyRange,
    reverse: bool,
    at: Option<At>,
}

impl ScanToken {
    /// Creates a token for the remainder of a range.
    pub fn new(cluster: u128, rest: KeyRange, reverse: bool) -> Self {
        Self { cluster, rest, reverse, at: None }
    }

    /// Sets the point in history that the scan reads.
    pub fn with_at(self, at: Option<At>) -> Self {
        Self { at, ..self }
    }

    /// Returns the point in history that the scan reads, if it is a historical scan.
    pub fn at(&self) -> Option<At> {
        self.at
    }

    /// Returns the remaining range and the reverse flag, if the token belongs to this cluster.
    pub fn open(&self, cluster: u128) -> Result<(KeyRange, bool), TokenError> {
        ensure!(self.cluster == cluster, OtherClusterSnafu { of: self.cluster });
        Ok((self.rest.clone(), self.reverse))
    }
}

impl fmt::Display for ScanToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        token::print(f, PREFIX, self)
    }
}

impl FromStr for ScanToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        token::parse(text, PREFIX, BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn token_round_trips_and_invalid_text_is_rejected() {
        let rest = KeyRange { start: "a".into(), end: Some(Bytes::from_static(&[0xff, 0])) };
        let token = ScanToken::new(7, rest.clone(), true);
        let text = token.to_string();
        assert_eq!(text.parse::<ScanToken>(), Ok(token.clone()));
        assert_eq!(token.open(7), Ok((rest, true)));
        let other = token.open(8).unwrap_err().to_string();
        assert_eq!(
            other,
            "the token belongs to a different cluster (00000000000000000000000000000007)"
        );
        for at in 0..text.len() {
            let mut corrupt = text.clone().into_bytes();
            corrupt[at] = if corrupt[at] == b'0' { b'1' } else { b'0' };
            let corrupt = String::from_utf8(corrupt).unwrap();
            assert_eq!(corrupt.parse::<ScanToken>(), Err(TokenError::Corrupt), "{at}");
            assert_eq!(text[..at].parse::<ScanToken>(), Err(TokenError::Corrupt), "{at}");
        }
        let long = format!("{text}{}", "00".repeat(3000));
        assert_eq!(long.parse::<ScanToken>(), Err(TokenError::Corrupt));
        assert_eq!("scan1-é0".parse::<ScanToken>(), Err(TokenError::Corrupt));
    }
}
