//! The checksum of a snapshot: BLAKE3 of the database, followed by the SeaHash of each block of
//! the change log.
//!
//! The database already holds those hashes, so building a snapshot does not read the blocks.
//! Guarantees that the result covers every byte and does not depend on how the content is divided
//! into chunks, even if the content is corrupt.

use std::hash::Hasher;

use seahash::SeaHasher;

use crate::state::BLOCK_HEADER_BYTES;

/// The number of bytes that [`database_bytes`] needs.
pub const DATABASE_HEADER_BYTES: usize = 32;

/// Computes the checksum of consecutive sections, each of which states its length in a header.
#[derive(Default)]
pub struct Checksum {
    hash: Box<blake3::Hasher>,
    /// The hash of the current block, or `None` while the database section is being hashed.
    block: Option<SeaHasher>,
    /// The part of the current section's header that has been seen.
    header: Vec<u8>,
    /// The number of bytes remaining in the section. Valid once the section's header is complete.
    left: u64,
}

impl Checksum {
    /// Adds the next bytes of the snapshot.
    pub fn update(&mut self, mut chunk: &[u8]) {
        while !chunk.is_empty() {
            let size = self.block.map_or(DATABASE_HEADER_BYTES, |_| BLOCK_HEADER_BYTES);
            let missing = (size - self.header.len()) as u64;
            let part;
            (part, chunk) = chunk.split_at((missing + self.left).min(chunk.len() as u64) as usize);
            match &mut self.block {
                Some(block) => block.write(part),
                None => _ = self.hash.update(part),
            }
            if missing == 0 {
                self.left -= part.len() as u64;
            } else {
                self.header.extend(part);
                self.left = self.body_bytes().unwrap_or(0);
            }
            if self.header.len() == size && self.left == 0 {
                self.header.clear();
                if let Some(block) = self.block.replace(SeaHasher::default()) {
                    self.add_block(block.finish());
                }
            }
        }
    }

    /// Adds a block whose hash is known.
    pub fn add_block(&mut self, hash: u64) {
        self.hash.update(&hash.to_le_bytes());
    }

    pub fn finish(mut self) -> [u8; 32] {
        // The header buffer is empty unless the content ends in the middle of a section.
        self.hash.update(&self.header);
        self.hash.finalize().into()
    }

    fn body_bytes(&self) -> Option<u64> {
        Some(match self.block {
            Some(_) => u32::from_le_bytes(*self.header.first_chunk()?).into(),
            None => database_bytes(self.header.first_chunk()?)
                .saturating_sub(DATABASE_HEADER_BYTES as u64),
        })
    }
}

impl std::fmt::Debug for Checksum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checksum").finish_non_exhaustive()
    }
}

/// Returns a database's page size times its page count ("Database File Format", section 1.3).
pub fn database_bytes(header: &[u8; DATABASE_HEADER_BYTES]) -> u64 {
    let pages = u32::from_be_bytes([header[28], header[29], header[30], header[31]]);
    u64::from(u16::from_be_bytes([header[16], header[17]])) * u64::from(pages)
}
