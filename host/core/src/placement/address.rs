//! The format of node addresses in the placement map: `hex@host:port`.
//!
//! The host is an IP address, or a name that is resolved on each dial. Only the key identifies the
//! node. Out of scope: the address type (`aspen-net`).

use std::net::SocketAddr;

/// Maximum length of a DNS host name.
const NAME_CHARS_MAX: usize = 253;

/// Returns the key in a node address, or `None` if the address is invalid.
pub fn key_of(address: &str) -> Option<&str> {
    let (key, at) = address.split_once('@')?;
    let is_key = key.len() == 64 && key.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_named = || {
        let named = at.rsplit_once(':');
        named.is_some_and(|(name, port)| is_host_name(name) && port.parse::<u16>().is_ok())
    };
    (is_key && (at.parse::<SocketAddr>().is_ok() || is_named())).then_some(key)
}

/// Returns true for a valid host name: letters, digits, `-`, `_` and `.`. The last label must not
/// be numeric, which rules out mistyped IP addresses.
pub fn is_host_name(text: &str) -> bool {
    let is_part = |part: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        !part.is_empty() && part.len() <= 63 && part.bytes().all(is_allowed)
    };
    let text = text.strip_suffix('.').unwrap_or(text);
    let last = text.rsplit('.').next().unwrap_or_default();
    text.len() <= NAME_CHARS_MAX
        && text.split('.').all(is_part)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}
