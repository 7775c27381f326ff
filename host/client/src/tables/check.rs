//! Compares a table's indexes with its rows, and repairs differences.
//!
//! Guarantees that concurrent writes cause no false reports, because the check reads one snapshot,
//! and that a repair never overwrites a later write. The index entries are held in memory. Out of
//! scope: repairing rows, which are the source of truth.

use std::collections::BTreeMap;
use std::fmt;

use aspen_core::entry::CatalogChange;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_core::transaction::{Expectation, TransactionBuilder};
use aspen_core::view::{Item, Record};
use aspen_protocol::ErrorReply;
use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Corrupt;
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::guest::decode_id;
use aspen_tables::layout::{self, Cell, INDEXES, MARKERS, ROWS, SEQUENCES, SHADOWS};
use aspen_tables::row::Row;
use aspen_tables::shadow::is_stale;
use aspen_tables::write::Total;
use futures::TryStreamExt;

use super::descriptors::key_of;
use super::replicated::Difference;
use crate::arguments::to_key;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::handles::{SchemaEvent, Tables};
use crate::options::{ReadAt, ScanOptions};

/// Maximum number of consecutive snapshots that may be lost to leader changes.
const SNAPSHOT_ATTEMPTS: usize = 10;

/// The result of checking a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckReport {
    pub rows: u64,
    /// The number of keys in all indexes.
    pub entries: u64,
    pub problems: Vec<Problem>,
}

/// An inconsistency in a table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    pub kind: ProblemKind,
    pub key: Key,
    /// False if no repair was requested or possible, or if the key changed during the check.
    pub is_repaired: bool,
}

/// The category of a [`Problem`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProblemKind {
    /// A row's index entry is missing or points to another row.
    MissingEntry,
    /// No row corresponds to an index entry.
    ExtraEntry,
    /// A count or sum differs from the rows of its group.
    WrongTotal,
    /// In a replicated table, a shard's copy of the key is missing, different or extra.
    WrongCopy,
    /// A shard's copy of the descriptor is missing, or differs from the catalog's.
    WrongSchema,
    /// A sequence cannot be decoded. Once it is deleted, it restarts after the highest id.
    CorruptSequence,
    /// The row has the same values in this unique index as another row.
    DuplicateRow(String),
    /// The row violates the schema.
    CorruptRow(TableError),
}

/// The state of a check. Index entries sort before rows, so each row finds its entries here.
struct Checker<'a> {
    table: &'a Descriptor,
    /// The prefix of each of the table's indexes.
    prefixes: Vec<Vec<u8>>,
    report: CheckReport,
    /// The entries that no row has claimed yet.
    entries: BTreeMap<Key, Record>,
    /// The entries that rows have claimed. A missing entry has the key and revision of its row.
    claimed: BTreeMap<Vec<u8>, Option<(Key, Revision)>>,
    /// The groups, by the key of their cell for clients.
    groups: BTreeMap<Vec<u8>, Group>,
    /// The shadow rows that may replace stale rows. They also sort before the rows.
    shadows: BTreeMap<Key, Record>,
    /// The problems, each with the transaction that repairs it.
    problems: Vec<(ProblemKind, Vec<u8>, Option<TransactionBuilder>)>,
}

#[derive(Default)]
struct Group {
    /// The rows' total minus the cell for calls. Calls do not change this difference.
    expected: Total,
    stored: Option<Record>,
}

impl Tables<'_> {
    /// Checks that a table's indexes, counts, sums and copies match its rows, and repairs them if
    /// `repair` is true.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist.
    pub async fn check(self, table: &str, repair: bool) -> Result<CheckReport, Error> {
        let schemas = self.check_schemas(table, repair).await?;
        for _ in 0..SNAPSHOT_ATTEMPTS {
            let descriptor = self.describe(table).await?;
            let Checker { mut report, problems, .. } = match self.examine(&descriptor).await {
                Err(error) if error.reply() == Some(&ErrorReply::ViewLost) => continue,
                result => result?,
            };
            if self.describe(table).await? != descriptor {
                continue;
            }
            report.problems.extend(schemas.iter().cloned());
            for (kind, key, fix) in problems {
                let is_repaired = match fix.filter(|_| repair) {
                    Some(fix) => self.try_commit(fix).await?,
                    None => false,
                };
                report.problems.push(Problem { kind, key: to_key(key)?, is_repaired });
            }
            let differences = match self.check_copies(&descriptor, repair).await {
                Err(error) if error.reply() == Some(&ErrorReply::ViewLost) => continue,
                result => result?,
            };
            for Difference { key, is_repaired, .. } in differences {
                let kind = ProblemKind::WrongCopy;
                report.problems.push(Problem { kind, key: to_key(key)?, is_repaired });
            }
            return Ok(report);
        }
        Err(Error::new(ErrorKind::Unavailable, "the schema or a leader changed on every attempt"))
    }

    /// Compares each shard's copy of the descriptor with the catalog's.
    async fn check_schemas(self, table: &str, repair: bool) -> Result<Vec<Problem>, Error> {
        let registered = self.describe(table).await?;
        let jobs = self.jobs().await?;
        let is_changing =
            jobs.iter().any(|job| job.is_running() && job.spec.tables.contains(&registered.name));
        let read = |client: Client| async move { client.tables().schema_copies(table).await };
        let copies = self.client.rerouting(read).await?;
        // The copies differ while a job changes the table, and that job replaces all of them.
        if is_changing || self.describe(table).await? != registered {
            return Ok(vec![]);
        }

        let mut problems = vec![];
        for (key, copy) in copies {
            let copy = copy.and_then(|copy| Descriptor::decode(table, copy.value.as_bytes()).ok());
            if copy.as_ref() != Some(&registered) {
                problems.push(Problem { kind: ProblemKind::WrongSchema, key, is_repaired: repair });
            }
        }
        if repair && !problems.is_empty() {
            self.change_catalog(CatalogChange::RepairTable { table: table.into() }).await?;
        }
        Ok(problems)
    }

    /// Returns the key and the record of each shard's copy of a descriptor.
    async fn schema_copies(self, table: &str) -> Result<Vec<(Key, Option<Record>)>, Error> {
        let shards = self.client.router().all();
        let keys = shards.map(|shard| key_of(table, shard)).collect::<Result<Vec<_>, _>>()?;
        let copies = self.client.get_many(keys.clone(), ReadAt::Latest).await?.records;
        Ok(keys.into_iter().zip(copies).collect())
    }

    async fn examine(self, table: &Descriptor) -> Result<Checker<'_>, Error> {
        let mut range = KeyRange::prefix(layout::prefix(&table.name, ""));
        // Only the copies of a replicated table precede the indexes.
        range.start = layout::prefix(&table.name, INDEXES).into();
        let mut scan = self.client.scan(range, ScanOptions::default().at(ReadAt::Snapshot)).await?;
        let prefixes =
            table.indexes.iter().map(|it| layout::index_prefix(&table.name, it)).collect();
        let (report, entries, claimed, groups, shadows, problems) = Default::default();
        let mut checker =
            Checker { table, prefixes, report, entries, claimed, groups, shadows, problems };
        while let Some(item) = scan.try_next().await? {
            checker.visit(item);
            let keys = checker.report.rows + checker.report.entries;
            self.notify(SchemaEvent::Checked { table: &table.name, keys });
        }
        checker.finish();
        Ok(checker)
    }
}

impl Checker<'_> {
    fn visit(&mut self, Item { key, record }: Item) {
        let rest = layout::split(key.as_bytes()).map_or(&[][..], |(_, rest)| rest);
        if rest.starts_with(INDEXES.as_bytes()) {
            self.visit_entry(key, record);
        } else if rest.starts_with(SHADOWS.as_bytes()) || rest.starts_with(MARKERS.as_bytes()) {
            if self.table.state == TableState::Ready {
                self.delete(ProblemKind::ExtraEntry, &key, &record);
            } else if self.table.has_stale_rows() {
                self.shadows.insert(key, record);
            }
        } else if rest.starts_with(ROWS.as_bytes()) {
            self.report.rows += 1;
            if let Err(error) = self.visit_row(&key, &record) {
                self.problems.push((ProblemKind::CorruptRow(error), key.as_bytes().into(), None));
            }
        } else if rest.starts_with(SEQUENCES.as_bytes())
            && decode_id(record.value.as_ref()).is_err()
        {
            self.delete(ProblemKind::CorruptSequence, &key, &record);
        }
    }

    fn visit_entry(&mut self, key: Key, record: Record) {
        let bytes = key.as_bytes();
        let index = self.prefixes.iter().position(|prefix| bytes.starts_with(prefix));
        let index = index.map(|at| &self.table.indexes[at]);
        let is_cell = |cell: Cell| {
            index.is_some_and(|it| it.index.is_aggregate()) && bytes.last() == Some(&(cell as u8))
        };
        // A job is building or deleting this entry.
        if index.is_none() && self.table.state != TableState::Ready {
            return;
        }
        self.report.entries += 1;
        if is_cell(Cell::Clients) {
            self.groups.entry(bytes.into()).or_default().stored = Some(record);
        } else if is_cell(Cell::Calls)
            && let Ok(total) = Total::decode(Some(record.value.as_bytes()))
        {
            self.expect(bytes.into(), total.negated());
        } else {
            self.entries.insert(key, record);
        }
    }

    fn visit_row(&mut self, key: &Key, record: &Record) -> Result<(), TableError> {
        let shadow = is_stale(self.table, record.value.as_bytes())
            .then(|| layout::sibling(&self.table.name, SHADOWS, key.as_bytes()))
            .and_then(|shadow| self.shadows.remove(&shadow[..]));
        let row = Row::decode(self.table, shadow.as_ref().unwrap_or(record).value.as_bytes())?;
        if layout::row_key(&row)? != key.as_bytes() {
            return Err(Corrupt.error("the row is stored under another row's key"));
        }
        for index in &self.table.indexes {
            for entry in layout::entry_keys(&row, index)? {
                if index.index.is_aggregate() {
                    self.expect(entry, Total::of(&row, &index.index));
                } else {
                    self.claim(entry, &index.index.name, key, record);
                }
            }
        }
        Ok(())
    }

    /// Records that the row at `key` needs this entry in an index.
    fn claim(&mut self, entry: Vec<u8>, index: &str, key: &Key, record: &Record) {
        if self.claimed.contains_key(&entry) {
            let kind = ProblemKind::DuplicateRow(index.into());
            self.problems.push((kind, key.as_bytes().into(), None));
        }
        let pointer = layout::pointer(&self.table.name, key.as_bytes());
        if self.entries.get(&entry[..]).is_some_and(|it| it.value.as_bytes() == pointer) {
            self.entries.remove(&entry[..]);
            self.claimed.insert(entry, None);
        } else {
            self.claimed.entry(entry).or_insert(Some((key.clone(), record.mod_revision)));
        }
    }

    fn expect(&mut self, cell: Vec<u8>, total: Total) {
        let group = self.groups.entry(Cell::Clients.key(cell)).or_default();
        group.expected = group.expected.plus(total);
    }

    fn delete(&mut self, kind: ProblemKind, key: &Key, record: &Record) {
        let fix = TransactionBuilder::new().read(key, record).delete(key);
        self.problems.push((kind, key.as_bytes().into(), Some(fix)));
    }

    fn finish(&mut self) {
        for (entry, missing) in std::mem::take(&mut self.claimed) {
            let Some((row, revision)) = missing else { continue };
            let fix = TransactionBuilder::new()
                .read(&row, Expectation::ModRevision(revision))
                .read(&entry, &self.entries.remove(&entry[..]))
                .write(&entry, layout::pointer(&self.table.name, row.as_bytes()));
            self.problems.push((ProblemKind::MissingEntry, entry, Some(fix)));
        }
        for (key, record) in std::mem::take(&mut self.entries) {
            self.delete(ProblemKind::ExtraEntry, &key, &record);
        }
        for (key, Group { expected, stored }) in std::mem::take(&mut self.groups) {
            if Total::decode(stored.as_ref().map(|it| it.value.as_bytes())) != Ok(expected) {
                let fix = TransactionBuilder::new().read(&key, &stored);
                let fix = match expected.encode() {
                    Some(value) => fix.write(&key, value),
                    None => fix.delete(&key),
                };
                self.problems.push((ProblemKind::WrongTotal, key, Some(fix)));
            }
        }
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissingEntry => f.write_str("missing index entry"),
            Self::ExtraEntry => f.write_str("index entry without a row"),
            Self::WrongTotal => f.write_str("wrong count or sum"),
            ProblemKind::WrongSchema => write!(f, "a copy of the schema differs from the catalog"),
            Self::WrongCopy => f.write_str("wrong copy on some shards"),
            Self::CorruptSequence => f.write_str("corrupt sequence"),
            Self::DuplicateRow(index) => write!(f, "duplicate in unique index {index}"),
            Self::CorruptRow(error) => write!(f, "{error}"),
        }
    }
}
