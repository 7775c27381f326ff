//! Compares a declaration with the registered table, and derives the table's next schema.
//!
//! Guarantees that within a version, a table only gains fields, names, values and indexes. Stored
//! rows therefore stay valid, and all components that declare the version can run together. Out of
//! scope: copying rows (`shadow.rs`) and storing descriptors (`aspen-client`).

use std::fmt::{self, Display};

use crate::descriptor::{Descriptor, FormerVersion, IndexDescriptor, TableState, unregistered};
use crate::error::{TableError, TableErrorKind};
use crate::layout::checksum;
use crate::limits::FORMER_VERSIONS_MAX;
use crate::schema::{Field, Index, IndexKind, Schema, check_size, field};
use crate::types::{Type, list};

/// The effect of registering a declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub changes: Vec<Change>,
    /// The table's next schema, or `None` if the declaration is registered already.
    pub target: Option<Descriptor>,
}

/// One line of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    Create,
    AddField(Field),
    RenameField {
        from: String,
        to: String,
    },
    /// The type of a field is widened, or changed by a migration.
    AlterField {
        from: Field,
        to: Type,
    },
    /// SQL queries see a field as another type.
    SetSqlType {
        field: String,
        to: String,
    },
    /// The component does not declare a field. Its updates preserve the values.
    KeepField(Field),
    /// The component declares the type that a field had before it was widened.
    KeepType(Field),
    /// A migration removes a field.
    DropField(Field),
    /// The new version has a field, but the migration function does not read it.
    ResetField(Field),
    AddIndex(Index),
    /// A migration drops an index that the new version does not declare.
    DropIndex(Index),
    /// The component does not declare an index. It is maintained until it is dropped explicitly.
    KeepIndex(Index),
    /// Rows are converted to this version, and all indexes are rebuilt.
    Migrate(u32),
    /// The component has a migration function, but the table has this version already.
    SkipMigration(u32),
    /// The component adds a field and omits another one of the same type.
    PossibleRename {
        from: String,
        to: String,
    },
}

/// Returns the changes that registering `declared` makes.
///
/// # Errors
/// `Schema`, with the differences, if the declaration is incompatible with the table. `Invalid` if
/// the table would exceed a limit.
pub fn plan(table: Option<&Descriptor>, declared: &Schema) -> Result<Plan, TableError> {
    let epoch = table.map_or(0, |table| table.revision) + 1;
    let (changes, mut target) = match table.filter(|table| table.is_live()) {
        None => (vec![Change::Create], Descriptor::new(declared, epoch)),
        Some(table) => {
            table.check(declared, Use::Registration)?;
            (table.changes(declared), table.evolved(declared, epoch))
        }
    };
    if changes.iter().all(Change::is_note) {
        return Ok(Plan { changes, target: None });
    }
    if let Some(Descriptor { version, since, fields, former, .. }) =
        table.filter(|it| it.since != target.since).cloned()
    {
        target.former = former;
        target.former.push(FormerVersion { version, since, fields });
    }
    let size = Descriptor { former: vec![], ..target.clone() }.encode().len();
    // The former versions have a limit of their own, which the last one always meets.
    while target.former.len() > FORMER_VERSIONS_MAX
        || check_size(target.encode().len() - size).is_err()
    {
        target.former.remove(0);
    }
    // Later steps make the revision and the state a few bytes longer.
    let checked = target.validate().and_then(|()| check_size(size + 64));
    checked.map_err(|error| error.within(&declared.name))?;
    Ok(Plan { changes, target: Some(target) })
}

/// The purpose of a comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Registration,
    /// The declaration may be ahead of the descriptor, as it is in a historical query.
    Call,
}

impl Change {
    /// Returns the field whose stored values the change discards, entirely or in part.
    pub fn discarded(&self) -> Option<&Field> {
        match self {
            Self::DropField(field) | Self::ResetField(field) => Some(field),
            Self::AlterField { from, to } if to.drops_parts_of(&from.ty) => Some(from),
            _ => None,
        }
    }

    fn is_note(&self) -> bool {
        matches!(
            self,
            Self::KeepField(_) | Self::KeepType(_) | Self::KeepIndex(_) | Self::SkipMigration(_)
        )
    }
}

impl Descriptor {
    /// Returns the descriptor of a new, empty table.
    pub fn new(declared: &Schema, epoch: u64) -> Descriptor {
        let Schema { name, version, fields, key, replicated, indexes, .. } = declared.clone();
        Descriptor {
            name,
            revision: epoch,
            epoch,
            state: TableState::Ready,
            version,
            since: epoch,
            former: vec![],
            fields: fields.iter().map(registered).collect(),
            key,
            replicated,
            indexes: indexes
                .into_iter()
                .map(|index| IndexDescriptor { index, since: epoch })
                .collect(),
            target: None,
        }
    }

    /// Checks that a function with this declaration may read the table.
    ///
    /// # Errors
    /// `Schema` if the table is dropped or the declaration is incompatible with it. `Pending` if
    /// the function's component is about to be replaced.
    pub fn admit(&self, declared: &Schema) -> Result<(), TableError> {
        if !self.is_live() {
            return Err(unregistered(&declared.name));
        }
        self.check(declared, Use::Call).map_err(|error| match self.state {
            TableState::Switching => TableErrorKind::Pending.error(error),
            _ => error,
        })
    }

    /// Returns the registered field that a declaration refers to.
    pub fn field_of(&self, declared: &Field) -> Option<&Field> {
        declared.position_in(&self.fields).map(|at| &self.fields[at])
    }

    /// Returns the registered fields that none of `declared` refers to.
    fn omitted<'a>(&'a self, declared: &[Field]) -> Vec<&'a Field> {
        let known: Vec<_> = declared.iter().filter_map(|it| it.position_in(&self.fields)).collect();
        let all = self.fields.iter().enumerate();
        all.filter(|(at, _)| !known.contains(at)).map(|(_, field)| field).collect()
    }

    /// Returns the registered name of one of `fields`.
    fn name_of(&self, fields: &[Field], name: &str) -> String {
        let found = field(fields, name).ok().and_then(|it| self.field_of(it));
        found.map_or(name, |it| &it.name).into()
    }

    /// Returns an index on some of `fields`, with their registered names.
    fn index_of(&self, fields: &[Field], index: &Index) -> Index {
        let mut index = index.clone();
        let summed = if let IndexKind::Sum(name) = &mut index.kind { Some(name) } else { None };
        for name in index.fields.iter_mut().chain(&mut index.descending).chain(summed) {
            *name = self.name_of(fields, name);
        }
        index
    }

    fn changes(&self, declared: &Schema) -> Vec<Change> {
        let previous = declared.previous.as_ref().filter(|_| declared.version > self.version);
        let migrates = previous.is_some();
        let unread = previous.map_or(vec![], |it| self.omitted(&it.fields));
        let omitted = self.omitted(&declared.fields);
        let mut changes = vec![];
        for new in &declared.fields {
            let Some(old) = self.field_of(new) else {
                changes.push(Change::AddField(new.clone()));
                if let Some(old) = omitted.iter().find(|old| old.ty == new.ty && !migrates) {
                    changes.push(Change::PossibleRename {
                        from: old.name.clone(),
                        to: new.name.clone(),
                    });
                }
                continue;
            };
            if new.renamed_from.contains(&old.name) {
                changes.push(Change::RenameField { from: old.name.clone(), to: new.name.clone() });
            }
            if old.ty != new.ty && (migrates || new.ty.covers(&old.ty)) {
                changes.push(Change::AlterField { from: old.clone(), to: new.ty.clone() });
            } else if old.ty != new.ty {
                changes.push(Change::KeepType(old.clone()));
            }
            if let Some(to) = new.sql_type.clone().filter(|_| new.sql_type != old.sql_type) {
                changes.push(Change::SetSqlType { field: new.name.clone(), to });
            }
            changes.extend(unread.contains(&old).then(|| Change::ResetField(old.clone())));
        }
        let omitted = omitted.into_iter().cloned();
        changes.extend(omitted.map(if migrates { Change::DropField } else { Change::KeepField }));
        let is_same = |old: &Index, new| *old == self.index_of(&declared.fields, new);
        let stored = || self.indexes.iter().map(|it| it.index.clone());
        let omitted = stored().filter(|old| !declared.indexes.iter().any(|new| is_same(old, new)));
        changes.extend(omitted.map(if migrates { Change::DropIndex } else { Change::KeepIndex }));
        let added = declared.indexes.iter().filter(|new| !stored().any(|old| is_same(&old, new)));
        changes.extend(added.cloned().map(Change::AddIndex));
        let migration = if migrates { Change::Migrate } else { Change::SkipMigration };
        changes.extend(declared.previous.as_ref().map(|_| migration(declared.version)));
        changes
    }

    fn evolved(&self, declared: &Schema, epoch: u64) -> Descriptor {
        let migrates = declared.version > self.version;
        // A write reaches every copy, so it must wait until every shard can decode the new epoch.
        let state = if self.replicated { TableState::Switching } else { TableState::Ready };
        let mut next = Descriptor { epoch, ..self.entering(state) };
        if migrates {
            next.version = declared.version;
            next.since = epoch;
            next.fields.clear();
            next.indexes.clear();
        }
        for new in &declared.fields {
            match new.position_in(&self.fields) {
                None => next.fields.push(registered(new)),
                Some(at) if migrates => next.fields.push(migrated(&self.fields[at], new)),
                Some(at) => merge(&mut next.fields[at], new),
            }
        }
        next.key = declared.key.iter().map(|name| next.name_of(&declared.fields, name)).collect();
        let kept = next.indexes.iter().map(|it| (next.index_of(&self.fields, &it.index), it.since));
        let added = declared.indexes.iter().filter(|it| next.index(&it.name).is_err());
        let all = kept.chain(added.map(|it| (next.index_of(&declared.fields, it), epoch)));
        next.indexes = all.map(|(index, since)| IndexDescriptor { index, since }).collect();
        next
    }

    fn check(&self, declared: &Schema, purpose: Use) -> Result<(), TableError> {
        let Some(reason) = self.conflict(declared, purpose) else { return Ok(()) };
        let message = format!("component is incompatible with table {}: {reason}", self.name);
        Err(TableErrorKind::Schema.error(message))
    }

    /// Returns the reason why a declaration cannot be registered, with the remedy.
    fn conflict(&self, declared: &Schema, purpose: Use) -> Option<String> {
        if declared.replicated != self.replicated {
            return Some("`replicated` cannot be added or removed; use a new table".into());
        }
        let current = self.version;
        let wanted = declared.version;
        if wanted < current {
            return Some(format!(
                "it declares version {wanted} and cannot read rows of version {current}"
            ));
        }
        if wanted - current > 1 {
            return Some(format!(
                "it declares version {wanted}; deploy version {} first",
                current + 1
            ));
        }
        self.name_conflict(declared).or_else(|| self.key_conflict(declared)).or_else(|| {
            if wanted > current {
                return self.migration_conflict(declared, purpose);
            }
            let conflict = self.field_conflict(declared).or_else(|| self.index_conflict(declared));
            conflict.or_else(|| self.order_conflict(declared, purpose))
        })
    }

    /// Declared and registered fields must correspond one to one.
    fn name_conflict(&self, declared: &Schema) -> Option<String> {
        let mut seen = vec![];
        for new in &declared.fields {
            let Some(old) = self.field_of(new).map(|it| &it.name) else { continue };
            let mut found = new.names().filter_map(|name| field(&self.fields, name).ok());
            if let Some(other) = found.find(|it| it.name != *old) {
                return Some(format!(
                    "{} cannot be renamed to {old}, which exists; merge them in a migration",
                    other.name
                ));
            }
            if seen.contains(&old) {
                return Some(format!("a former name of {old} cannot be reused; choose another"));
            }
            seen.push(old);
        }
        None
    }

    fn key_conflict(&self, declared: &Schema) -> Option<String> {
        let fields = |fields: &[Field], key: &[String]| -> Vec<Field> {
            key.iter().filter_map(|name| field(fields, name).ok().cloned()).collect()
        };
        let old = fields(&self.fields, &self.key);
        let new = fields(&declared.fields, &declared.key);
        let is_same = |(old, new)| {
            self.field_of(new) == Some(old) && is_compatible(old, new) && has_same_order(old, new)
        };
        (old.len() != new.len() || !old.iter().zip(&new).all(is_same)).then(|| {
            format!(
                "the primary key ({}) cannot become ({}); use a new table",
                list(&old),
                list(&new)
            )
        })
    }

    fn field_conflict(&self, declared: &Schema) -> Option<String> {
        let default = |field: &Field| field.default_value().map(|value| value.encode());
        let mut differences = vec![];
        for new in &declared.fields {
            match self.field_of(new) {
                Some(old) => {
                    let has_defaults = old.default.is_some() && new.default.is_some();
                    if !is_compatible(old, new) || (has_defaults && default(old) != default(new)) {
                        differences.push(format!("`{old}` becomes `{new}`"));
                    }
                }
                None if default(new).is_some() => {}
                None => differences.push(format!("`{new}` is added without a default")),
            }
        }
        let mut remedy = "";
        for old in self.omitted(&declared.fields).into_iter().filter(|old| default(old).is_none()) {
            differences.push(format!("`{old}` is removed"));
            remedy = ", or use `renamed_from` to rename a field";
        }
        let next = self.version.saturating_add(1);
        (!differences.is_empty()).then(|| {
            format!(
                "{}; declare version {next} with a migration function{remedy}",
                list(differences)
            )
        })
    }

    fn index_conflict(&self, declared: &Schema) -> Option<String> {
        declared.indexes.iter().find_map(|new| {
            let old = &self.index(&new.name).ok()?.index;
            (*old != self.index_of(&declared.fields, new))
                .then(|| format!("`{old}` becomes `{new}`; give the new index another name"))
        })
    }

    /// Keys have the positions of an enum's cases, so whoever uses them must agree on the order.
    fn order_conflict(&self, declared: &Schema, purpose: Use) -> Option<String> {
        for new in &declared.fields {
            let Some(old) = self.field_of(new).filter(|old| !has_same_order(old, new)) else {
                continue;
            };
            let has_index = self.indexes.iter().any(|it| it.index.fields.contains(&old.name));
            let declares_index = declared.indexes.iter().any(|it| it.fields.contains(&new.name));
            let is_conflict = match purpose {
                Use::Call => has_index && declares_index,
                // The declared order would replace the registered one.
                Use::Registration if new.ty.covers(&old.ty) => has_index,
                Use::Registration => declares_index,
            };
            if is_conflict {
                return Some(format!(
                    "`{old}` becomes `{new}`, which changes the order of an index; add cases at \
                     the end, or declare version {} with a migration function",
                    self.version.saturating_add(1)
                ));
            }
        }
        None
    }

    fn migration_conflict(&self, declared: &Schema, purpose: Use) -> Option<String> {
        let Some(previous) = &declared.previous else {
            return Some(format!("rows of version {} need a migration function", self.version));
        };
        previous.fields.iter().find_map(|read| match self.field_of(read) {
            Some(old) if is_compatible(old, read) => None,
            Some(old) => {
                Some(format!("the migration function reads `{read}`, but rows have `{old}`"))
            }
            None if purpose == Use::Call && read.default_value().is_some() => None,
            // A misspelled optional field must not make a migration discard the stored values.
            None => Some(format!(
                "the migration function reads `{read}`, which rows do not have; correct its name, \
                 or first deploy the component that adds it"
            )),
        })
    }
}

/// Returns true if a declaration widens a field, or has a type that the field has had. Any other
/// narrower type is a mistake rather than older code.
fn is_compatible(old: &Field, new: &Field) -> bool {
    new.ty.covers(&old.ty)
        || (old.ty.covers(&new.ty) && old.widened_from.contains(&checksum_of(&new.ty)))
}

/// Returns false if the field is an enum, and one of its cases has another position in `new`.
fn has_same_order(old: &Field, new: &Field) -> bool {
    match (old.ty.element().required(), new.ty.element().required()) {
        (Type::Enum(old), Type::Enum(new)) => old.agrees_with(new),
        _ => true,
    }
}

fn checksum_of(ty: &Type) -> u32 {
    checksum(ty.to_string().as_bytes())
}

fn registered(declared: &Field) -> Field {
    Field { widened_from: vec![], ..declared.clone() }
}

/// Returns a field of the next version. Like [`merge`], it keeps an omitted SQL type, unless the
/// values change to another type.
fn migrated(old: &Field, declared: &Field) -> Field {
    let mut field = registered(declared);
    if field.sql_type.is_none() && (field.ty.covers(&old.ty) || old.ty.covers(&field.ty)) {
        field.sql_type.clone_from(&old.sql_type);
    }
    field
}

/// Renames and widens a registered field as declared.
fn merge(field: &mut Field, declared: &Field) {
    if declared.renamed_from.contains(&field.name) {
        field.renamed_from.retain(|name| *name != declared.name);
        field.renamed_from.push(std::mem::replace(&mut field.name, declared.name.clone()));
    }
    if field.ty != declared.ty && declared.ty.covers(&field.ty) {
        field.widened_from.push(checksum_of(&field.ty));
        field.ty = declared.ty.clone();
    }
    // An omitted SQL type is kept, because several components may declare the table.
    if declared.sql_type.is_some() {
        field.sql_type.clone_from(&declared.sql_type);
    }
}

impl Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create => write!(f, "create the table"),
            Self::AddField(field) => write!(f, "add field {field}"),
            Self::RenameField { from, to } => write!(f, "rename field {from} to {to}"),
            Self::AlterField { from, to } => write!(f, "change field {from} to {to}"),
            Self::SetSqlType { field, to } => write!(f, "set the SQL type of {field} to {to}"),
            Self::KeepField(field) => write!(f, "keep field {field}, which is not declared"),
            Self::KeepType(field) => write!(
                f,
                "keep field {field}; a call faults if it reads a value outside the declared type"
            ),
            Self::DropField(field) => write!(f, "drop field {field}"),
            Self::ResetField(field) => {
                write!(f, "overwrite field {field}, which the migration function does not read")
            }
            Self::AddIndex(index) => write!(f, "build {index}"),
            Self::DropIndex(index) => write!(f, "drop {index}"),
            Self::KeepIndex(index) => write!(f, "keep {index}, which is not declared"),
            Self::SkipMigration(version) => {
                write!(f, "already has version {version}, so the migration function does not run")
            }
            Self::PossibleRename { from, to } => {
                write!(f, "{to} does not get the values of {from}; a rename needs `renamed_from`")
            }
            Self::Migrate(version) => write!(f, "migrate rows to version {version}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::{MIGRATION_EXPORT, Previous};

    /// Declares an enum and a list of it, with an index on each of the fields in `indexed`.
    fn declare(cases: &[&str], indexed: &[&str]) -> Schema {
        let mut indexes = vec![];
        for name in indexed {
            indexes.push(json!({"name": name, "kind": "index", "fields": [name]}));
        }
        let schema = json!({
            "name": "task", "version": 1, "key": ["id"], "indexes": indexes,
            "fields": [
                {"name": "id", "type": "u32"},
                {"name": "level", "type": {"option": {"enum": cases}}},
                {"name": "levels", "type": {"list": {"enum": cases}}},
            ],
        });
        Schema::parse(schema.to_string().as_bytes()).unwrap()
    }

    fn register(table: &Descriptor, declared: &Schema) -> Descriptor {
        plan(Some(table), declared).unwrap().target.unwrap()
    }

    #[track_caller]
    fn assert_refused(table: &Descriptor, declared: &Schema, reason: &str) {
        let error = plan(Some(table), declared).unwrap_err();
        assert_eq!(error.kind(), TableErrorKind::Schema);
        assert!(error.to_string().contains(reason), "{error}");
    }

    fn with_sql_type(ty: serde_json::Value, name: Option<&str>) -> Result<Schema, TableError> {
        let schema = json!({
            "name": "shift", "version": 1, "key": ["id"],
            "fields": [{"name": "id", "type": "u32"}, {"name": "at", "type": ty, "sql_type": name}],
        });
        Schema::parse(schema.to_string().as_bytes())
    }

    #[test]
    fn sql_type_changes_when_it_is_declared_and_stays_when_it_is_omitted() {
        let declared = |name| with_sql_type(json!("string"), name).unwrap();
        let table = register(&Descriptor::new(&declared(None), 1), &declared(Some("time")));
        assert_eq!(table.fields[1].to_string(), "at: string (SQL time)");
        for unchanged in [None, Some("time")] {
            assert!(plan(Some(&table), &declared(unchanged)).unwrap().target.is_none());
        }

        let Plan { changes, target } = plan(Some(&table), &declared(Some("text"))).unwrap();
        assert_eq!(changes[0].to_string(), "set the SQL type of at to text");
        assert_eq!(target.unwrap().fields[1].sql_type.as_deref(), Some("text"));
    }

    #[test]
    fn migration_keeps_an_omitted_sql_type_unless_the_field_changes_its_type() {
        let old = with_sql_type(json!({"option": "string"}), Some("time")).unwrap();
        for (ty, declared, expected) in [
            (json!({"option": "string"}), None, Some("time")),
            (json!("string"), None, Some("time")),
            (json!("string"), Some("text"), Some("text")),
            (json!("timestamp"), None, None),
            (json!({"list": "string"}), None, None),
        ] {
            let mut next = with_sql_type(ty, declared).unwrap();
            next.version = 2;
            next.previous =
                Some(Previous { fields: old.fields.clone(), export: MIGRATION_EXPORT.into() });
            next.fields[1].name = "starts".into();
            next.fields[1].renamed_from.push("at".into());
            let table = register(&Descriptor::new(&old, 1), &next);
            assert_eq!(table.fields[1].sql_type.as_deref(), expected, "{}", table.fields[1]);
        }
    }

    #[test]
    fn sql_type_must_suit_the_field() {
        assert!(with_sql_type(json!({"option": {"list": "timestamp"}}), Some("timestamp")).is_ok());
        for (ty, name, reason) in [
            (json!("string"), "TIME", "in lower case"),
            (json!("string"), "", "in lower case"),
            (json!("timestamp"), "time", "`timestamp` or `timestamptz`"),
            (json!("u32"), "time", "only strings and timestamps"),
            (json!({"list": "string"}), "time", "only strings and timestamps"),
        ] {
            let error = with_sql_type(ty, Some(name)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    fn migration(from: &Schema, to: Schema) -> Schema {
        let previous = Previous { fields: from.fields.clone(), export: MIGRATION_EXPORT.into() };
        Schema { version: 2, previous: Some(previous), ..to }
    }

    #[test]
    fn indexed_enum_gains_cases_only_at_the_end() {
        for field in ["level", "levels"] {
            let old = declare(&["low", "high"], &[field]);
            let table = Descriptor::new(&old, 1);
            let next = register(&table, &declare(&["low", "high", "critical"], &[field]));
            assert!(!table.needs_copy(&next));
            next.admit(&old).unwrap();

            for cases in [&["low", "medium", "high"][..], &["high", "low"][..]] {
                assert_refused(&table, &declare(cases, &[field]), "add cases at the end");
                // The table keeps an index that a declaration omits.
                assert_refused(&table, &declare(cases, &[]), "add cases at the end");
            }
        }
    }

    #[test]
    fn enum_may_be_reordered_until_it_is_indexed() {
        let old = declare(&["low", "high"], &[]);
        let new = declare(&["low", "medium", "high"], &["level"]);
        let table = register(&Descriptor::new(&old, 1), &new);
        assert_eq!(table.fields[1].ty, new.fields[1].ty);

        // Older code may use the rows, but it would misread the keys of the index.
        table.admit(&old).unwrap();
        let error = table.admit(&declare(&["low", "high"], &["level"])).unwrap_err();
        assert!(error.to_string().contains("changes the order of an index"), "{error}");
    }

    #[test]
    fn index_cannot_be_declared_with_a_former_order() {
        let first = Descriptor::new(&declare(&["low", "high"], &[]), 1);
        let table = register(&first, &declare(&["low", "medium", "high"], &[]));
        assert_refused(&table, &declare(&["low", "high"], &["level"]), "order of an index");
    }

    #[test]
    fn migration_reorders_an_indexed_enum() {
        let old = declare(&["low", "high"], &["level"]);
        let new = migration(&old, declare(&["high", "low"], &["level"]));
        let table = register(&Descriptor::new(&old, 1), &new);
        assert_eq!(table.fields[1].ty, new.fields[1].ty);
        assert_eq!(table.new_indexes().count(), 1);
    }

    #[test]
    fn enum_in_the_primary_key_keeps_its_order_even_in_a_migration() {
        let [old, extended, reordered] =
            [&["low", "high"][..], &["low", "high", "critical"][..], &["high", "low"][..]]
                .map(keyed_by_level);
        let table = Descriptor::new(&old, 1);
        assert_eq!(register(&table, &extended).fields[1].ty, extended.fields[1].ty);
        assert_refused(&table, &reordered, "primary key");
        assert_refused(&table, &migration(&old, reordered), "primary key");
    }

    fn keyed_by_level(cases: &[&str]) -> Schema {
        let mut schema = declare(cases, &[]);
        schema.fields[1].ty = schema.fields[1].ty.required().clone();
        schema.key.push("level".into());
        schema
    }
}
