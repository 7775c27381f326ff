//! [`DryRun`]: finds the rows that an import would reject as duplicates, without writing.
//!
//! It keeps 32 bytes for each primary key and unique value. Out of scope: quotas, and concurrent
//! writes.

use std::collections::HashMap;

use aspen_client::tables::{Descriptor, ImportMode, ImportRow, Index, IndexKind, TableError};
use aspen_client::{Client, Error};
use aspen_tables::layout;
use aspen_tables::row::Row;
use aspen_tables::write::duplicate;
use futures::future::try_join_all;
use sha2::{Digest, Sha256};

/// The keys that earlier rows would have written, each with the row that owns it.
#[derive(Default)]
pub struct DryRun(HashMap<Hash, Hash>);

type Hash = [u8; 16];

/// A key that only one row may have, and its index unless it is the primary key.
type Claim<'a> = (Vec<u8>, Option<&'a Index>);

impl DryRun {
    /// Returns the positions of the rows that would be rejected, with the reasons.
    pub async fn check(
        &mut self,
        client: &Client,
        table: &Descriptor,
        rows: Vec<ImportRow>,
        mode: ImportMode,
    ) -> Result<Vec<(usize, TableError)>, Error> {
        let mut rejections = vec![];
        let mut valid = vec![];
        for (position, row) in rows.iter().enumerate() {
            let row = row.row(table)?;
            match claims(&row, mode) {
                Ok(claims) => valid.push((position, row, claims)),
                Err(error) => rejections.push((position, error)),
            }
        }
        let keys = valid.iter().flat_map(|(_, _, claims)| claims).map(|(key, _)| key);
        let owner = async |key: &Vec<u8>| {
            let pointer = client.get(key).await?.map(|it| hash(it.value.as_bytes()));
            Ok::<_, Error>(pointer.map(|pointer| (hash(key), pointer)))
        };
        for (key, pointer) in try_join_all(keys.map(owner)).await?.into_iter().flatten() {
            self.0.entry(key).or_insert(pointer);
        }
        for (position, row, claims) in valid {
            let own = hash(layout::pointer(&table.name, &layout::row_key(&row)?));
            let is_taken = |(key, index): &&Claim<'_>| {
                self.0.get(&hash(key)).is_some_and(|owner| index.is_none() || *owner != own)
            };
            match claims.iter().find(is_taken) {
                Some((_, index)) => rejections.push((position, duplicate(&row, *index))),
                None => self.0.extend(claims.iter().map(|(key, _)| (hash(key), own))),
            }
        }
        Ok(rejections)
    }
}

fn claims<'a>(row: &Row<'a>, mode: ImportMode) -> Result<Vec<Claim<'a>>, TableError> {
    let mut claims = vec![];
    if mode == ImportMode::Insert {
        claims.push((layout::row_key(row)?, None));
    }
    layout::check_list_entries(row.list_entries())?;
    for entry in &row.table.indexes {
        // The keys of any index may be too long.
        let keys = layout::entry_keys(row, entry)?;
        if entry.index.kind == IndexKind::Unique {
            claims.extend(keys.into_iter().map(|key| (key, Some(&entry.index))));
        }
    }
    Ok(claims)
}

fn hash(bytes: &[u8]) -> Hash {
    let hash = Sha256::digest(bytes);
    std::array::from_fn(|at| hash[at])
}
