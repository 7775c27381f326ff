//! The secret key of a node or client.
//!
//! A [`Secret`] is an ed25519 secret key. `Debug` never shows it and it has no `Display`: it leaves
//! the process only through [`Secret::to_bytes`] or inside a [`Ticket`](crate::Ticket).

use std::fmt;

use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};

use crate::peer::PeerId;

/// An ed25519 secret key.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 32]);

impl Secret {
    /// Generates a key using the operating system's random number generator.
    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// Creates a key from 32 bytes of secret key material.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the raw key. Store it where only its owner can read it.
    pub const fn to_bytes(&self) -> [u8; 32] {
        self.0
    }

    /// Returns the corresponding public key.
    pub fn public(&self) -> PeerId {
        PeerId::from_bytes(SigningKey::from_bytes(&self.0).verifying_key().to_bytes())
    }

    /// Signs a message (RFC 8032). The message must begin with a domain separation prefix that
    /// identifies its purpose.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        SigningKey::from_bytes(&self.0).sign(message).to_bytes()
    }
}

impl PeerId {
    /// Returns true if the signature is valid for this message and key. Weak keys always fail
    /// verification.
    pub fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let key = VerifyingKey::from_bytes(self.as_bytes());
        key.and_then(|key| key.verify_strict(message, &Signature::from_slice(signature)?)).is_ok()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 8032, section 7.1, test 1.
    #[test]
    fn public_key_matches_ed25519() {
        let secret = "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60";
        let public = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
        let secret = Secret::from_bytes(*secret.parse::<PeerId>().unwrap().as_bytes());
        assert_eq!(secret.public().to_string(), public);
        let signature = secret.sign(b"");
        assert_eq!(signature[..4], [0xe5, 0x56, 0x43, 0x00]);
        assert!(secret.public().has_signed(b"", &signature));
        assert!(!secret.public().has_signed(b"other", &signature));
        assert!(!secret.public().has_signed(b"", &signature[1..]));
    }

    #[test]
    fn debug_hides_the_secret() {
        assert_eq!(format!("{:?}", Secret::generate()), "Secret(..)");
        assert_ne!(Secret::generate(), Secret::generate());
    }
}
