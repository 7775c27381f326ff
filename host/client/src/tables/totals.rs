//! Counts selected rows, and reads the totals and groups of a count or sum.
//!
//! Guarantees that each result comes from one snapshot, and that no row is fetched.

use aspen_core::key::KeyRange;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::layout;
use aspen_tables::limits::GROUPS_MAX;
use aspen_tables::schema::{Index, field};
use aspen_tables::select::group_order;
use aspen_tables::value::Value;
use aspen_tables::write;
use futures::TryStreamExt;
use futures::future::try_join_all;

use super::merge::{Merge, Reader, concurrency, hull};
use super::query::{Keys, Purpose, Query, Resolved};
use super::read::{Row, check_version};
use super::tag_order::split;
use crate::error::Error;
use crate::handles::Tables;
use crate::options::{ReadAt, ScanOptions};
use crate::snapshot::Snapshot;

/// The number of rows in some groups, and the sum of a field over them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Total<S = Value> {
    pub count: i128,
    /// An integer or a decimal, or null for a count. Nulls in the field count as 0.
    pub sum: S,
}

/// One group of a count or sum.
#[derive(Clone, Debug, PartialEq)]
pub struct Group<K = Row, S = Value> {
    /// The tag, unless the index is global or table-wide, and the fields of the index. A list is
    /// represented by one of its elements.
    pub key: K,
    pub count: i128,
    /// As in a [`Total`].
    pub sum: S,
}

/// The key of a group without the index's prefix, and the total of its cells.
type StoredGroup = (Vec<u8>, write::Total);

impl Tables<'_> {
    /// Returns the number of rows that a scan would return, from one snapshot. It reads the key of
    /// each, so the cost grows with the result, unlike that of [`Self::total`].
    ///
    /// # Errors
    /// As for [`Self::scan`]. `InvalidArgument` for a cursor in a selection of all string tags.
    pub async fn count(self, table: &str, query: &Query, at: ReadAt) -> Result<usize, Error> {
        let mut descriptor = self.descriptor_at(table, at).await?;
        loop {
            let count = self.count_rows(&descriptor, query, at).await;
            if !self.has_changed(&mut descriptor, at, count.as_ref().err()).await? {
                return count;
            }
        }
    }

    /// Returns true if a scan would return a row.
    ///
    /// # Errors
    /// As for [`Self::count`].
    pub async fn exists(self, table: &str, query: &Query, at: ReadAt) -> Result<bool, Error> {
        let limit = Some(query.limit.unwrap_or(1).min(1));
        let first = Query { limit, ..query.clone() };
        Ok(self.count(table, &first, at).await? > 0)
    }

    /// Returns a count or sum over the selected groups, from one snapshot.
    ///
    /// # Errors
    /// As for [`Self::scan`]. `InvalidArgument` unless an index on a list is given one element.
    pub async fn total(self, table: &str, query: &Query, at: ReadAt) -> Result<Total, Error> {
        let mut descriptor = self.descriptor_at(table, at).await?;
        loop {
            let total = self.sum(&descriptor, query, at).await;
            if !self.has_changed(&mut descriptor, at, total.as_ref().err()).await? {
                return total;
            }
        }
    }

    /// Returns the selected groups of a count or sum in the order of the index, from one snapshot.
    ///
    /// # Errors
    /// As for [`Self::scan`]. `InvalidArgument` if more than 10,000 groups are selected.
    pub async fn groups(self, table: &str, query: &Query, at: ReadAt) -> Result<Vec<Group>, Error> {
        let mut descriptor = self.descriptor_at(table, at).await?;
        loop {
            let groups = self.read_groups(&descriptor, query, at).await;
            if !self.has_changed(&mut descriptor, at, groups.as_ref().err()).await? {
                return groups;
            }
        }
    }

    async fn count_rows(
        self,
        table: &Descriptor,
        query: &Query,
        at: ReadAt,
    ) -> Result<usize, Error> {
        let resolved = self.resolve(table, query, Purpose::Rows)?;
        if let Keys::AllTextTags(Some(_)) = resolved.keys {
            return Err(Error::invalid("select a tag to count the rows after a cursor"));
        }
        let index = resolved.index.as_ref().map(|entry| &entry.index);
        let wanted = query.limit.map_or(usize::MAX, |limit| limit.saturating_add(query.skip));
        let options = ScanOptions::default().keys_only(true);
        let ranges = resolved.ranges();
        let snapshot = self.snapshot_of(&ranges, at).await?;

        let mut count = 0;
        if let Keys::Spans(spans) = &resolved.keys
            && query.selection.may_repeat(table.shape(), index)
        {
            let reader = Reader::Snapshot(snapshot.clone());
            let mut merge = Merge::new(reader, spans, &resolved.prefix, options);
            while count < wanted && merge.has_more() {
                count += merge.next_page(wanted - count).await?.len();
            }
        } else {
            for ranges in ranges.chunks(concurrency(&snapshot, &ranges)) {
                if count >= wanted {
                    break;
                }
                let options = options.limit(wanted - count);
                let mut reads = vec![];
                for range in ranges {
                    reads.push(count_in(&snapshot, range, options));
                }
                let counts = try_join_all(reads).await?;
                count += counts.into_iter().sum::<usize>();
            }
        }
        snapshot.close().await;
        Ok(count.min(wanted).saturating_sub(query.skip))
    }

    async fn sum(self, table: &Descriptor, query: &Query, at: ReadAt) -> Result<Total, Error> {
        let resolved = self.resolve(table, query, Purpose::Total)?;
        let ranges = resolved.ranges();
        let snapshot = self.snapshot_of(&ranges, at).await?;
        let mut total = write::Total::default();
        for ranges in ranges.chunks(concurrency(&snapshot, &ranges)) {
            let reads = Vec::from_iter(ranges.iter().map(|range| total_in(&snapshot, range)));
            let totals = try_join_all(reads).await?;
            total = totals.into_iter().fold(total, write::Total::plus);
        }
        snapshot.close().await;
        let sum = total.typed_sum(&table.fields, aggregate(&resolved))?;
        Ok(Total { count: total.count, sum })
    }

    async fn read_groups(
        self,
        table: &Descriptor,
        query: &Query,
        at: ReadAt,
    ) -> Result<Vec<Group>, Error> {
        let resolved = self.resolve(table, query, Purpose::Groups)?;
        let ranges = resolved.ranges();
        let snapshot = self.snapshot_of(&ranges, at).await?;
        let mut by_range: Vec<Vec<StoredGroup>> = Vec::with_capacity(ranges.len());
        for ranges in ranges.chunks(concurrency(&snapshot, &ranges)) {
            let mut reads = vec![];
            for range in ranges {
                reads.push(groups_in(&snapshot, &resolved, range));
            }
            by_range.extend(try_join_all(reads).await?);
            check_groups(by_range.iter().map(Vec::len).sum())?;
        }
        snapshot.close().await;

        let index = aggregate(&resolved);
        let mut groups = vec![];
        let order = match &resolved.keys {
            Keys::Spans(spans) => group_order(spans, index),
            Keys::AllTags(_) | Keys::AllTextTags(_) => Vec::from_iter(0..by_range.len()),
        };
        for number in order {
            let mut stored = std::mem::take(&mut by_range[number]);
            if let Keys::AllTextTags(_) = resolved.keys {
                stored.sort_by(|(one, _), (other, _)| split(one).cmp(&split(other)));
            }
            for (key, total) in stored {
                let leading = match &resolved.keys {
                    Keys::Spans(spans) => spans[number].values.clone(),
                    Keys::AllTags(_) | Keys::AllTextTags(_) => vec![tag_of(table, &key)?],
                };
                let values = layout::group_values(table.shape(), index, &leading, &key)?;
                let key = Row::of_group(table, index, values)?;
                let sum = total.typed_sum(&table.fields, index)?;
                groups.push(Group { key, count: total.count, sum });
            }
        }
        Ok(groups)
    }

    /// No row is decoded, so the declared version is compared with the descriptor instead.
    fn resolve(
        self,
        table: &Descriptor,
        query: &Query,
        purpose: Purpose,
    ) -> Result<Resolved, Error> {
        self.declared.map_or(Ok(()), |schema| check_version(schema, table.version))?;
        Resolved::new(table, query, purpose)
    }

    async fn snapshot_of(self, ranges: &[KeyRange], at: ReadAt) -> Result<Snapshot, Error> {
        let at = match at.historical() {
            Some(_) => at,
            // A pinned view would need permission to read the keys between the ranges.
            None if ranges.len() > 1 => ReadAt::Latest,
            None => ReadAt::Snapshot,
        };
        let range = hull(ranges);
        Box::pin(self.client.snapshot(range.as_slice(), at)).await
    }
}

async fn count_in(
    snapshot: &Snapshot,
    range: &KeyRange,
    options: ScanOptions,
) -> Result<usize, Error> {
    let mut scan = snapshot.scan_with(range.clone(), options)?;
    let mut count = 0;
    while let Some(items) = scan.next_page().await? {
        count += items.len();
    }
    Ok(count)
}

async fn total_in(snapshot: &Snapshot, range: &KeyRange) -> Result<write::Total, Error> {
    let mut scan = snapshot.scan(range.clone())?;
    let mut total = write::Total::default();
    while let Some(item) = scan.try_next().await? {
        total = total.plus(write::Total::decode(Some(item.record.value.as_bytes()))?);
    }
    Ok(total)
}

async fn groups_in(
    snapshot: &Snapshot,
    resolved: &Resolved,
    range: &KeyRange,
) -> Result<Vec<StoredGroup>, Error> {
    let mut scan = snapshot.scan(range.clone())?;
    let mut groups: Vec<StoredGroup> = vec![];
    while let Some(item) = scan.try_next().await? {
        let cell = write::Total::decode(Some(item.record.value.as_bytes()))?;
        let key = &item.key.as_bytes()[resolved.prefix.len()..];
        let group = layout::group_of(aggregate(resolved), key);
        // The cells of a group are adjacent.
        match groups.last_mut() {
            Some((last, total)) if last[..] == *group => *total = total.plus(cell),
            _ => groups.push((group.into(), cell)),
        }
        check_groups(groups.len())?;
    }
    Ok(groups)
}

fn check_groups(count: usize) -> Result<(), Error> {
    if count > GROUPS_MAX {
        let reason = format!("more than {GROUPS_MAX} groups are selected; use a range");
        return Err(Error::invalid(reason));
    }
    Ok(())
}

fn aggregate(resolved: &Resolved) -> &Index {
    &resolved.index.as_ref().expect("only a count or sum has totals").index
}

/// Decodes the tag with which the key of a local index starts.
fn tag_of(table: &Descriptor, key: &[u8]) -> Result<Value, Error> {
    let start = String::from_utf8_lossy(split(key).0);
    let tag = start.split_once('{').map_or("", |(_, tag)| tag);
    Ok(field(&table.fields, &table.key[0])?.ty.parse_text(tag)?)
}
