//! Schema changes: comparing a declaration with the registered table, and the resulting sequence of
//! descriptors.
//!
//! ```text
//! add an index   Building -> rewrite older rows -> Readable
//! drop an index  Readable -> Retiring -> Deleting -> delete its entries -> removed
//! migrate        retire replaced indexes -> next version -> rewrite older rows -> done
//! ```
//!
//! Guarantees that a version only gains fields and indexes through uploads, so all components that
//! declare it can run together. Every step follows from the descriptor, so any client can resume a
//! change. Out of scope: storing descriptors and rewriting rows (`aspen-client`).

use std::fmt::{self, Display};

use crate::descriptor::{
    Descriptor, IndexDescriptor, IndexState, Migration, TableState, unregistered,
};
use crate::error::{TableError, TableErrorKind};
use crate::layout::{INDEXES, ROWS, SEQUENCES, index_prefix, prefix};
use crate::schema::{Field, Index, Schema, check_size, field};
use crate::types::list;

/// One line of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    Create,
    AddField(Field),
    /// A migration changes the type of a field.
    AlterField {
        from: Field,
        to: Field,
    },
    /// A migration removes a field.
    DropField(Field),
    AddIndex(Index),
    /// A migration drops an index that the new version does not declare, or whose fields change.
    DropIndex(Index),
    /// The component does not declare an index. It is maintained until it is dropped explicitly.
    KeepIndex(Index),
    /// Rows are converted to this version once the component is active.
    Migrate(u32),
}

/// The work that must be done before the next descriptor is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Rewrite the rows that are older than this epoch.
    Backfill(u64),
    /// Delete the keys with these prefixes.
    Delete(Vec<Vec<u8>>),
}

/// Returns the changes that registering `declared` makes.
///
/// # Errors
/// `Schema`, with the differences, if the declaration is incompatible with the table.
pub fn plan(table: Option<&Descriptor>, declared: &Schema) -> Result<Vec<Change>, TableError> {
    let Some(table) = table.filter(|table| table.state != TableState::Dropped) else {
        return Ok(vec![Change::Create]);
    };
    // A misspelled optional field must not make a migration discard the stored values.
    check(table, declared, |_| false)?;
    let migrates = declared.version > table.version;
    let mut changes = vec![];
    for new in &declared.fields {
        match field(&table.fields, &new.name) {
            Ok(old) if old.ty == new.ty => {}
            Ok(old) => changes.push(Change::AlterField { from: old.clone(), to: new.clone() }),
            Err(_) => changes.push(Change::AddField(new.clone())),
        }
    }
    let omitted = table.fields.iter().filter(|old| field(&declared.fields, &old.name).is_err());
    changes.extend(omitted.filter(|_| migrates).cloned().map(Change::DropField));
    let is_kept = |old: &IndexDescriptor| table.keeps(&old.index, declared);
    for old in table.maintained().filter(|old| old.state != IndexState::Retiring && !is_kept(old)) {
        // A corrected migration may omit an index that could not be built.
        let drops = migrates || (table.migration.is_some() && old.state == IndexState::Building);
        changes.push(if drops { Change::DropIndex } else { Change::KeepIndex }(old.index.clone()));
    }
    let added = declared.indexes.iter().filter(|new| !table.index(&new.name).is_some_and(is_kept));
    changes.extend(added.cloned().map(Change::AddIndex));
    if migrates || table.migration.is_some() {
        changes.push(Change::Migrate(declared.version));
    }
    Ok(changes)
}

/// Returns the next descriptor on the way to `declared`, or `None` if it is registered. `alias`
/// names the component that declares it.
///
/// # Errors
/// As for [`plan`], and `Invalid` if the table would exceed a limit.
pub fn register(
    table: Option<&Descriptor>,
    declared: &Schema,
    alias: &str,
) -> Result<Option<Descriptor>, TableError> {
    let changes = plan(table, declared)?;
    let next = match table.filter(|table| table.state == TableState::Live) {
        Some(table) => table.changed(declared, changes, alias),
        None => Descriptor::new(declared, table.map_or(0, |table| table.epoch) + 1),
    };
    if table.is_some_and(|table| table.successor() == next) {
        return Ok(None);
    }
    // Later steps make the epoch and the states a few bytes longer.
    let checked = next.validate().and_then(|()| check_size(next.encode().len() + 64));
    checked.map(|()| Some(next)).map_err(|error| error.within(&declared.name))
}

impl Descriptor {
    /// Returns the descriptor of a new, empty table.
    pub fn new(declared: &Schema, epoch: u64) -> Descriptor {
        let Schema { name, version, fields, key, indexes, .. } = declared.clone();
        let readable = |index| IndexDescriptor { index, since: epoch, state: IndexState::Readable };
        let (state, indexes) = (TableState::Live, indexes.into_iter().map(readable).collect());
        Descriptor {
            name,
            epoch,
            state,
            version,
            since: epoch,
            fields,
            key,
            indexes,
            migration: None,
        }
    }

    /// Checks that a function with this declaration may read the table. The declaration may be
    /// ahead of the descriptor, as it is in a historical query.
    ///
    /// # Errors
    /// `Schema` if the table is dropped or the declaration is incompatible with it.
    pub fn admit(&self, declared: &Schema) -> Result<(), TableError> {
        if self.state != TableState::Live {
            return Err(unregistered(&declared.name));
        }
        check(self, declared, |field| field.default_value().is_some())
    }

    /// Returns true if `declared` has one of this table's indexes, on fields of the same types.
    pub(crate) fn keeps(&self, index: &Index, declared: &Schema) -> bool {
        let ty = |fields, name| field(fields, name).ok().map(|field| &field.ty);
        let mut names = index.fields.iter().chain(index.summed());
        declared.indexes.contains(index)
            && names.all(|name| ty(&self.fields, name) == ty(&declared.fields, name))
    }

    /// Returns the next step of a change in progress, and the descriptor to store after it. Every
    /// shard must have this descriptor before the step starts.
    pub fn next_step(&self) -> Option<(Work, Descriptor)> {
        let mut next = self.successor();
        let in_state = |state| self.indexes.iter().filter(move |index| index.state == state);
        let work = if self.state == TableState::Dropping {
            next.state = TableState::Dropped;
            Work::Delete([ROWS, INDEXES, SEQUENCES].map(|part| prefix(&self.name, part)).into())
        } else if in_state(IndexState::Retiring).count() > 0 {
            next.advance(IndexState::Retiring, IndexState::Deleting);
            Work::Delete(vec![])
        } else if in_state(IndexState::Deleting).count() > 0 {
            next.indexes.retain(|index| index.state != IndexState::Deleting);
            let deleted = in_state(IndexState::Deleting);
            Work::Delete(deleted.map(|index| index_prefix(&self.name, index)).collect())
        } else {
            next.advance(IndexState::Building, IndexState::Readable);
            next.migration = None;
            Work::Backfill(self.backfill_epoch()?)
        };
        Some((work, next))
    }

    /// Returns the descriptor that starts dropping the selected indexes, or `None` if there are
    /// none.
    pub fn drop_indexes(&self, select: impl Fn(&IndexDescriptor) -> bool) -> Option<Descriptor> {
        let mut next = self.successor();
        for index in next.indexes.iter_mut().filter(|index| index.state != IndexState::Deleting) {
            if select(index) {
                index.state = IndexState::Retiring;
            }
        }
        (next.indexes != self.indexes).then_some(next)
    }

    /// Returns the descriptor that starts dropping the table, or `None` if it is not live.
    pub fn drop_table(&self) -> Option<Descriptor> {
        let (state, indexes, migration) = (TableState::Dropping, vec![], None);
        let next = Descriptor { state, indexes, migration, ..self.successor() };
        (self.state == TableState::Live).then_some(next)
    }

    fn successor(&self) -> Descriptor {
        Descriptor { epoch: self.epoch + 1, ..self.clone() }
    }

    fn advance(&mut self, from: IndexState, to: IndexState) {
        self.indexes.iter_mut().filter(|it| it.state == from).for_each(|it| it.state = to);
    }

    fn changed(&self, declared: &Schema, changes: Vec<Change>, alias: &str) -> Descriptor {
        let is_dropped =
            |it: &IndexDescriptor| changes.contains(&Change::DropIndex(it.index.clone()));
        if let Some(next) = self.drop_indexes(is_dropped) {
            return next;
        }
        let mut next = self.successor();
        let since = next.epoch;
        for change in changes {
            match change {
                Change::AddField(field) => next.fields.push(field),
                Change::AddIndex(index) => {
                    next.indexes.push(IndexDescriptor {
                        index,
                        since,
                        state: IndexState::Building,
                    });
                }
                _ => {}
            }
        }
        let Some(function) = declared.previous.clone() else { return next };
        let (previous_since, fields) = match &self.migration {
            Some(migration) => (migration.previous_since, migration.fields.clone()),
            None if declared.version == self.version => return next,
            None => {
                next.advance(IndexState::Retiring, IndexState::Deleting);
                (next.version, next.since) = (declared.version, since);
                next.fields.clone_from(&declared.fields);
                (self.since, self.fields.clone())
            }
        };
        let output = declared.fields.iter().map(|field| field.name.clone()).collect();
        next.migration =
            Some(Migration { previous_since, fields, alias: alias.into(), function, output });
        next
    }
}

/// Selects the fields that a migration function may read although the rows lack them.
type MayLack = fn(&Field) -> bool;

fn check(table: &Descriptor, declared: &Schema, may_lack: MayLack) -> Result<(), TableError> {
    let Some(reason) = conflict(table, declared, may_lack) else { return Ok(()) };
    let message = format!("component is incompatible with table {}: {reason}", table.name);
    Err(TableErrorKind::Schema.error(message))
}

/// Returns the reason why a declaration cannot be registered, with the remedy.
fn conflict(table: &Descriptor, declared: &Schema, may_lack: MayLack) -> Option<String> {
    let (name, current, wanted) = (&table.name, table.version, declared.version);
    let key = |fields: &[Field], key: &[String]| {
        let fields = key.iter().filter_map(|name| field(fields, name).ok());
        list(fields.map(|field| format!("{}: {}", field.name, field.ty)))
    };
    let (old_key, new_key) = (key(&table.fields, &table.key), key(&declared.fields, &declared.key));
    if table.state == TableState::Dropping || (wanted > current && table.migration.is_some()) {
        Some(format!("an earlier change is unfinished; run `aspen table resume {name}`"))
    } else if wanted < current {
        Some(format!("it declares version {wanted} and cannot read rows of version {current}"))
    } else if old_key != new_key {
        Some(format!("the primary key ({old_key}) cannot become ({new_key}); use a new table"))
    } else if wanted - current > 1 {
        Some(format!("it declares version {wanted}; deploy version {} first", current + 1))
    } else if wanted > current {
        migration_conflict(&table.fields, declared, may_lack)
    } else {
        let pending = || migration_conflict(&table.migration.as_ref()?.fields, declared, may_lack);
        field_conflict(table, declared).or_else(|| index_conflict(table, declared)).or_else(pending)
    }
}

fn field_conflict(table: &Descriptor, declared: &Schema) -> Option<String> {
    let default = |field: &Field| field.default_value().map(|value| value.encode());
    let mut differences = vec![];
    for new in &declared.fields {
        match field(&table.fields, &new.name) {
            Ok(old) => {
                let has_defaults = old.default.is_some() && new.default.is_some();
                if old.ty != new.ty || (has_defaults && default(old) != default(new)) {
                    differences.push(format!("`{old}` becomes `{new}`"));
                }
            }
            Err(_) if default(new).is_some() => {}
            Err(_) => differences.push(format!("`{new}` is added without a default")),
        }
    }
    for old in &table.fields {
        if field(&declared.fields, &old.name).is_err() && default(old).is_none() {
            differences.push(format!("`{old}` is removed"));
        }
    }
    let next = table.version.saturating_add(1);
    (!differences.is_empty())
        .then(|| format!("{}; declare version {next} with a migration function", list(differences)))
}

fn index_conflict(table: &Descriptor, declared: &Schema) -> Option<String> {
    declared.indexes.iter().find_map(|new| {
        let old = &table.index(&new.name)?.index;
        (old != new).then(|| format!("`{old}` becomes `{new}`; give the new index another name"))
    })
}

fn migration_conflict(stored: &[Field], declared: &Schema, may_lack: MayLack) -> Option<String> {
    let Some(previous) = &declared.previous else {
        return Some(format!("rows of version {} need a migration function", declared.version - 1));
    };
    previous.fields.iter().find_map(|read| match field(stored, &read.name) {
        Ok(old) if old.ty == read.ty => None,
        Ok(old) => Some(format!("the migration function reads `{read}`, but rows have `{old}`")),
        Err(_) if may_lack(read) => None,
        Err(_) => Some(format!(
            "the migration function reads `{read}`, which rows do not have; correct its name, or \
             first deploy the component that adds it"
        )),
    })
}

impl Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create => write!(f, "create the table"),
            Self::AddField(field) => write!(f, "add field {field}"),
            Self::AlterField { from, to } => write!(f, "change field {from} to {}", to.ty),
            Self::DropField(field) => write!(f, "drop field {field}"),
            Self::AddIndex(index) => write!(f, "build {index}"),
            Self::DropIndex(index) => write!(f, "drop {index}"),
            Self::KeepIndex(index) => write!(f, "keep {index}, which is not declared"),
            Self::Migrate(version) => write!(f, "migrate rows to version {version}"),
        }
    }
}
