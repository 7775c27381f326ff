//! [`ShardRouter`]: the map from keys to shards.
//!
//! The shard is the jump consistent hash of the SeaHash of the key's *tag*. The tag is the content
//! of the first non-empty `{...}`, or else the whole key, so keys with the same tag are colocated.
//! Guarantees that the mapping never changes (it is pinned by golden vectors), and that growing
//! from n to n+1 shards moves only 1/(n+1) of the tags, all to the new shard. Source: Lamping and
//! Veach, "A Fast, Minimal Memory, Consistent Hash Algorithm", 2014.

use serde::{Deserialize, Deserializer, Serialize};
use snafu::{Snafu, ensure};

use crate::ids::{LayoutId, ShardId};
use crate::key::{KeyRange, is_internal};
use crate::limits::SHARDS_MAX;

/// Returns the part of a key that determines its shard.
pub fn tag(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|byte| *byte == b'{') else { return key };
    let inside = &key[open + 1..];
    match inside.iter().position(|byte| *byte == b'}') {
        Some(close) if close > 0 => &inside[..close],
        _ => key,
    }
}

/// Returns the tag shared by all keys in `range`, if the range is a single key or its common prefix
/// contains a complete `{tag}`.
pub fn range_tag(range: &KeyRange) -> Option<&[u8]> {
    if range.has_internal() {
        return None;
    }
    if range.end.as_ref().and_then(|end| end.strip_suffix(&[0])) == Some(&range.start[..]) {
        return Some(tag(&range.start));
    }
    let open = range.start.iter().position(|byte| *byte == b'{')?;
    let close = open + 1 + range.start[open + 1..].iter().position(|byte| *byte == b'}')?;
    // The first key after all those with this start has `~`, the successor of `}`, in its place.
    let is_inside = match range.end.as_deref()?.split_at_checked(close) {
        Some((before, rest)) if *before == range.start[..close] => rest <= b"~".as_slice(),
        _ => range.end.as_deref()? < &range.start[..close],
    };
    (is_inside && close > open + 1).then(|| &range.start[open + 1..close])
}

/// Returns the hash of a key's tag. The hash and the shard count determine the shard. An internal
/// key ends with its tag hash.
pub fn tag_hash(key: &[u8]) -> u64 {
    match key.last_chunk() {
        Some(hash) if is_internal(key) => u64::from_be_bytes(*hash),
        _ => seahash::hash(tag(key)),
    }
}

/// The map from keys to shards under one layout. The default is a first layout with one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRouter {
    layout: LayoutId,
    #[serde(deserialize_with = "shard_count")]
    shards: u16,
}

impl Default for ShardRouter {
    fn default() -> Self {
        Self { layout: LayoutId::FIRST, shards: 1 }
    }
}

fn shard_count<'de, D: Deserializer<'de>>(from: D) -> Result<u16, D::Error> {
    let router = ShardRouter::new(u16::deserialize(from)?).map_err(serde::de::Error::custom)?;
    Ok(router.shards)
}

/// The error for an unsupported shard count.
#[derive(Clone, Debug, PartialEq, Eq, Snafu)]
#[snafu(display("a cluster must have 1 to {SHARDS_MAX} shards, not {shards}"))]
pub struct ShardCountError {
    shards: u16,
}

impl ShardRouter {
    /// Creates the router of a new cluster with the given shard count.
    pub fn new(shards: u16) -> Result<Self, ShardCountError> {
        ensure!((1..=SHARDS_MAX).contains(&shards), ShardCountSnafu { shards });
        Ok(Self { layout: LayoutId::FIRST, shards })
    }

    /// Returns a router with the same shard count and another layout number.
    #[must_use]
    pub const fn with_layout(self, layout: LayoutId) -> Self {
        Self { layout, ..self }
    }

    /// Returns the number by which requests and entries name this layout.
    pub const fn layout(&self) -> LayoutId {
        self.layout
    }

    pub const fn shards(&self) -> u16 {
        self.shards
    }

    /// True if the layout has this shard.
    pub const fn has(&self, shard: ShardId) -> bool {
        shard.get() < self.shards
    }

    /// Returns the shard of a key.
    pub fn shard(&self, key: &[u8]) -> ShardId {
        self.only().unwrap_or_else(|| ShardId::new(jump(tag_hash(key), self.shards)))
    }

    /// Returns the shard of the keys whose [`tag_hash`] is `hash`.
    pub fn shard_of_hash(&self, hash: u64) -> ShardId {
        ShardId::new(jump(hash, self.shards))
    }

    /// Returns the shard that holds all of `range`. That shard is known in three cases: the cluster
    /// has only one shard, the range is a single key, or the range's common prefix contains a
    /// complete `{tag}`.
    pub fn range_shard(&self, range: &KeyRange) -> Option<ShardId> {
        let shard = |tag| ShardId::new(jump(seahash::hash(tag), self.shards));
        self.only().or_else(|| range_tag(range).map(shard))
    }

    /// Returns the shards that may hold keys of `range`.
    pub fn range_shards(&self, range: &KeyRange) -> Vec<ShardId> {
        self.range_shard(range).map_or_else(|| self.all().collect(), |shard| vec![shard])
    }

    /// Returns the cluster's only shard, or `None` if it has several.
    pub fn only(&self) -> Option<ShardId> {
        (self.shards == 1).then_some(ShardId::new(0))
    }

    /// Returns all shards, in order.
    pub fn all(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shards).map(ShardId::new)
    }
}

/// The jump consistent hash algorithm of Lamping and Veach. IEEE 754 double division is bit-exact
/// on every machine.
fn jump(mut hash: u64, buckets: u16) -> u16 {
    let mut bucket = 0i64;
    let mut next = 0i64;
    while next < i64::from(buckets) {
        bucket = next;
        hash = hash.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        next = ((bucket + 1) as f64 * ((1u64 << 31) as f64 / ((hash >> 33) + 1) as f64)) as i64;
    }
    bucket as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_with_a_complete_tag_is_on_one_shard() {
        let router = ShardRouter::new(8).unwrap();
        let check = |range: KeyRange, want: Option<&str>| {
            let want = want.map(|key| router.shard(key.as_bytes()));
            assert_eq!(router.range_shard(&range), want, "{range:?}");
        };
        let prefix = |text: &'static str| KeyRange::prefix(text.as_bytes());
        check(prefix("{07592}/"), Some("{07592}"));
        check(prefix("{07592}"), Some("{07592}"));
        check(prefix("a{b}c{d}"), Some("b"));
        check(KeyRange::from("{a}x".."{a}y"), Some("a"));
        check(KeyRange::from("{a}x".."{b}"), None);
        check(KeyRange::from("{a}x"..), None);
        check(prefix("{}a"), None);
        check(KeyRange::from("ab".."ab\0"), Some("ab"));
        check(KeyRange::from("ab".."ac\0"), None);
        check(prefix("{0759"), None);
        check(KeyRange::all(), None);
        let one = ShardRouter::new(1).unwrap();
        assert_eq!(one.range_shard(&KeyRange::all()), Some(ShardId::new(0)));
    }

    #[test]
    fn tag_is_the_first_braced_part() {
        let check =
            |key: &str, want: &str| assert_eq!(tag(key.as_bytes()), want.as_bytes(), "{key}");
        check("plain", "plain");
        check("{07592}/total", "07592");
        check("a{b}c{d}", "b");
        check("{}x", "{}x");
        check("{open", "{open");
        check("}{a}", "a");
    }

    /// Stored data is located through this mapping, so it must never change.
    #[test]
    fn sharding_mapping_is_pinned() {
        let of = |key: &str, shards| ShardRouter::new(shards).unwrap().shard(key.as_bytes()).get();
        let got: Vec<[u16; 4]> = ["a", "{07592}/total", "account/1", ""]
            .map(|key| [1, 8, 16, 256].map(|shards| of(key, shards)))
            .to_vec();
        assert_eq!(got, PINNED);
    }
    const PINNED: [[u16; 4]; 4] = [[0, 7, 10, 20], [0, 5, 15, 212], [0, 4, 15, 134], [0, 1, 1, 63]];

    #[test]
    fn shard_count_is_bounded() {
        assert!(ShardRouter::new(0).is_err());
        let decode = crate::codec::decode::<ShardRouter>;
        assert_eq!(decode(&[1, 0, 1]).unwrap(), ShardRouter::default());
        assert!(decode(&[1, 0, 0]).is_err());
        assert_eq!(
            ShardRouter::new(257).unwrap_err().to_string(),
            "a cluster must have 1 to 256 shards, not 257"
        );
    }
}
