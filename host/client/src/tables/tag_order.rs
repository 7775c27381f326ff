//! Scans all keys of a table or a local index in the order of their string tags.
//!
//! A key starts with `{TAG}`, and `}` sorts after the letters and digits. Keys are therefore in the
//! order of their tags, except that a tag follows the tags that extend it:
//!
//! ```text
//! stored    {u10} {u11} {u1} {u2} {u}
//! wanted    {u} {u1} {u10} {u11} {u2}
//! ```
//!
//! A page of stored keys is completed by reading the few tags that may be missing from it, and then
//! sorted. Guarantees that a page is a prefix of the wanted order after its cursor.

use std::ops::Range;

use aspen_core::key::KeyRange;
use aspen_core::view::Item;
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;
use crate::options::ScanOptions;

/// Maximum number of concurrent reads. Each historical read holds one of a shard's few views.
pub(super) const CONCURRENT_READS: usize = 4;

pub(super) struct TagOrder<'a> {
    pub client: &'a Client,
    /// The bytes before each key's `{`.
    pub prefix: &'a [u8],
    pub options: ScanOptions,
}

/// The first keys of a range.
#[derive(Default)]
struct Part {
    items: Vec<Item>,
    more: bool,
}

type Keys = Range<Vec<u8>>;

impl TagOrder<'_> {
    /// Returns the keys after a position, and true if more may follow.
    pub async fn page(
        &self,
        after: Option<&[u8]>,
        reverse: bool,
        limit: Option<usize>,
    ) -> Result<(Vec<Item>, bool), Error> {
        let mut parts = vec![];
        let tag = after.map(|position| split(position).0);
        if let Some((position, tag)) = after.zip(tag) {
            let mut rest = keys_of(tag);
            aspen_tables::layout::resume(&mut rest, position, reverse);
            parts.push(self.read(rest).await?);
        }
        if parts.iter().all(|part| !part.more) {
            parts.extend(if reverse { self.before(tag).await? } else { self.after(tag).await? });
        }
        let order = |a: &Item, b: &Item| {
            let order = self.position(a).cmp(&self.position(b));
            if reverse { order.reverse() } else { order }
        };
        // Nothing is known beyond the last key of an incomplete part.
        let end = parts.iter().filter_map(Part::end).min_by(|a, b| order(a, b)).cloned();
        let mut items: Vec<_> = parts.into_iter().flat_map(|part| part.items).collect();
        items.retain(|item| end.as_ref().is_none_or(|end| order(item, end).is_le()));
        items.sort_by(order);
        items.dedup_by(|a, b| a.key == b.key);
        let limit = limit.unwrap_or(usize::MAX);
        let more = end.is_some() || items.len() > limit;
        items.truncate(limit);
        Ok((items, more))
    }

    /// Reads the first keys of the tags that are greater than `tag`.
    async fn after(&self, tag: Option<&[u8]>) -> Result<Vec<Part>, Error> {
        let tag = tag.unwrap_or(b"{");
        let mut parts = vec![];
        let mut start = tag.to_vec();
        loop {
            let mut part = self.read(start..b"|".into()).await?;
            let last = part.end().map(|item| self.position(item).0.to_vec());
            part.items.retain(|item| self.position(item).0 > tag);
            part.more = last.as_deref() > Some(tag);
            parts.push(part);
            let Some(last) = last else { return Ok(parts) };
            if *last > *tag {
                parts.extend(self.prefixes(&last, tag).await?);
                return Ok(parts);
            }
            // The page ends within `tag` or one of its prefixes, which have been delivered.
            start = keys_of(&last).end;
        }
    }

    /// Reads the last keys of the tags that are less than `tag`.
    async fn before(&self, tag: Option<&[u8]>) -> Result<Vec<Part>, Error> {
        let end = tag.unwrap_or(b"|");
        let mut parts = self.prefixes(end, b"{").await?;
        let mut keys = b"{".into()..end.to_vec();
        loop {
            let part = self.read(keys).await?;
            let last = part.end().map(|item| self.position(item).0.to_vec());
            parts.push(part);
            let Some(last) = last else { return Ok(parts) };
            // The tags that extend the last one are stored before it.
            keys = last.clone()..keys_of(&last).start;
        }
    }

    /// Reads the tags that are proper prefixes of `tag` and are greater than `least`.
    async fn prefixes(&self, tag: &[u8], least: &[u8]) -> Result<Vec<Part>, Error> {
        let tags: Vec<_> = (0..tag.len()).map(|end| &tag[..end]).filter(|it| *it > least).collect();
        let mut parts = vec![];
        for tags in tags.chunks(CONCURRENT_READS) {
            let reads: Vec<_> = tags.iter().map(|tag| self.read(keys_of(tag))).collect();
            parts.extend(try_join_all(reads).await?);
        }
        Ok(parts)
    }

    async fn read(&self, keys: Keys) -> Result<Part, Error> {
        if keys.is_empty() {
            return Ok(Part::default());
        }
        let range =
            KeyRange::from([self.prefix, &keys.start].concat()..[self.prefix, &keys.end].concat());
        let page = self.client.scan_page(range, self.options).await?;
        Ok(Part { more: page.next.is_some(), items: page.items })
    }

    fn position<'i>(&self, item: &'i Item) -> (&'i [u8], &'i [u8]) {
        split(&item.key.as_bytes()[self.prefix.len()..])
    }
}

impl Part {
    /// Returns the last key, unless the part is complete.
    fn end(&self) -> Option<&Item> {
        self.items.last().filter(|_| self.more)
    }
}

/// Splits a key into `{TAG` and the rest. The pairs have the wanted order.
pub(super) fn split(key: &[u8]) -> (&[u8], &[u8]) {
    key.split_at(key.iter().position(|byte| *byte == b'}').unwrap_or(key.len()))
}

/// Returns the keys with the tag `{TAG`.
fn keys_of(tag: &[u8]) -> Keys {
    [tag, b"}"].concat()..[tag, b"}\xff"].concat()
}
