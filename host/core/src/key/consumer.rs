//! The keys in which consumers keep their progress, which the space alarm treats separately.
//!
//! Out of scope: their values and the protocol (`aspen-client`).

/// The prefix of the keys of all consumers.
pub const CONSUMER_PREFIX: &str = "{consumer/";

/// Returns true for a consumer's cursor, or for the key that its active worker holds.
pub fn is_consumer_key(key: &[u8]) -> bool {
    key.starts_with(CONSUMER_PREFIX.as_bytes())
        && (key.ends_with(b"}cursor") || key.ends_with(b"}owner"))
}
