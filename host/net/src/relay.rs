//! The address of an `iroh-relay` server, as stored in tickets and data directories.
//!
//! Guarantees that a [`Relay`] fits in a ticket, and that its `Display` and `Debug` output omit the
//! access token. Out of scope: using the relay (`quic/traversal.rs`).

use std::{fmt, str::FromStr};

use aspen_core::error_text::debug_is_text;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use snafu::{OptionExt, Snafu, ensure};

use crate::limits::{RELAY_CA_BYTES_MAX, RELAY_URL_BYTES_MAX};

/// A relay server. It is parsed from a URL, such as `https://relay.example?token=SECRET`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    pub(crate) url: String,
    /// The relay's shared access token.
    pub(crate) token: Option<String>,
    /// The DER certificate to trust instead of the public certificate authorities.
    pub(crate) ca: Option<Vec<u8>>,
}

/// A relay's URL or certificate is invalid.
#[derive(Snafu, Clone, PartialEq, Eq)]
pub enum RelayError {
    /// The URL is malformed or too long.
    #[snafu(display(
        "expected https://HOST[:PORT][?token=TOKEN], at most {RELAY_URL_BYTES_MAX} bytes"
    ))]
    Url,
    /// The text has no certificate, or the certificate is too large.
    #[snafu(display("expected a PEM certificate of at most {RELAY_CA_BYTES_MAX} bytes"))]
    Certificate,
}

debug_is_text!(RelayError);

impl Relay {
    /// Trusts only the first certificate in `pem` (RFC 7468) when connecting to the relay.
    pub fn with_ca(self, pem: &str) -> Result<Relay, RelayError> {
        let der = || {
            let (_, rest) = pem.split_once("-----BEGIN CERTIFICATE-----")?;
            let (text, _) = rest.split_once("-----END CERTIFICATE-----")?;
            BASE64.decode(text.split_whitespace().collect::<String>().as_bytes()).ok()
        };
        let der = der().filter(|der| (1..=RELAY_CA_BYTES_MAX).contains(&der.len()));
        Ok(Relay { ca: Some(der.context(CertificateSnafu)?), ..self })
    }
}

impl FromStr for Relay {
    type Err = RelayError;

    fn from_str(text: &str) -> Result<Self, RelayError> {
        let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic());
        ensure!(is_printable && text.len() <= RELAY_URL_BYTES_MAX, UrlSnafu);
        let (url, token) = text.split_once("?token=").unzip();
        let url = url.unwrap_or(text).trim_end_matches('/');
        let host = url.strip_prefix("https://").context(UrlSnafu)?;
        ensure!(!host.contains(['/', '?', '#', '@']) && token != Some(""), UrlSnafu);
        Ok(Relay { url: url.into(), token: token.map(Into::into), ca: None })
    }
}

impl fmt::Display for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_parsed_and_never_printed() {
        let relay: Relay = "https://r:8443/?token=abc".parse().unwrap();
        assert_eq!(relay.token.as_deref(), Some("abc"));
        assert_eq!(format!("{relay} {relay:?}"), "https://r:8443 https://r:8443");
    }

    #[test]
    fn invalid_urls_and_certificates_are_rejected() {
        for text in ["", "r", "http://r", "https://", "https://r/path", "https://r?token="] {
            assert_eq!(text.parse::<Relay>(), Err(RelayError::Url), "{text}");
        }
        let relay: Relay = "https://r".parse().unwrap();
        assert_eq!(relay.with_ca("AAAA"), Err(RelayError::Certificate));
    }
}
