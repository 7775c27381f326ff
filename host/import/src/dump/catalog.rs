//! [`Catalog`]: the tables, types and indexes that a dump defines, and what else it contains.
//!
//! A *family* is a table without a parent, together with its partitions and the tables that inherit
//! from it. PostgreSQL reads a family as one table, so it is imported as one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use aspen_tables::types::{Cases, Type};

use crate::names::{identifier, identifiers, with_hash};

/// The name of a table or a type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub schema: String,
    pub name: String,
}

/// The definitions that have been read so far.
#[derive(Default)]
pub struct Catalog {
    pub tables: BTreeMap<Name, Table>,
    pub enums: BTreeMap<Name, Cases>,
    /// Each domain, as a column of that type.
    pub domains: BTreeMap<Name, Column>,
    /// The attributes of each composite type, which a table can have as its columns.
    pub composites: BTreeMap<Name, Vec<Column>>,
    /// The position of each sequence, in words, unless the dump has no data.
    pub sequences: BTreeMap<Name, Option<String>>,
    /// The other objects and properties that have no counterpart, by kind.
    pub omitted: BTreeMap<String, Vec<String>>,
}

#[derive(Default)]
pub struct Table {
    /// The columns in its own definition, which may omit the inherited ones.
    pub columns: Vec<Column>,
    pub parents: Vec<Name>,
    /// True if only its partitions store rows.
    pub is_partitioned: bool,
    /// True if another server stores its rows, so that a dump usually lacks them.
    pub is_foreign: bool,
    pub indexes: Vec<Index>,
    /// The columns of its foreign keys.
    pub references: Vec<String>,
}

/// The type name of a column on whose type the tables of a family disagree.
pub const MIXED_TYPES: &str = "a different type in each inheriting table";

#[derive(Clone)]
pub struct Column {
    pub name: String,
    /// PostgreSQL's name of the type, with its schema unless it is built in.
    pub type_name: String,
    /// The corresponding type, if there is one.
    pub ty: Option<Type>,
    /// True if the type is not built in, and the dump has no domain or enum with its name.
    pub is_undefined: bool,
    /// True for `character(n)` or an array of it, whose trailing spaces have no meaning.
    pub is_padded: bool,
    /// True if it has a `COLLATE` clause.
    pub has_collation: bool,
    pub is_required: bool,
    /// True for a generated column, whose values are not in a dump.
    pub is_generated: bool,
}

/// A primary key, a unique constraint or a B-tree or hash index on plain columns.
#[derive(Clone)]
pub struct Index {
    pub name: String,
    pub kind: IndexKind,
    pub columns: Vec<String>,
    pub descending: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexKind {
    PrimaryKey,
    Unique,
    Plain,
}

impl Name {
    /// Returns true if `text` is this name, which needs no schema if that is `public`.
    pub fn is(&self, text: &str) -> bool {
        self.to_string() == text || (self.schema == "public" && self.name == text)
    }

    /// Returns the name in Aspen, which has the schema as a prefix unless that is `public`.
    fn identifier(&self) -> String {
        if self.schema == "public" {
            identifier(&self.name)
        } else {
            identifier(&format!("{}_{}", self.schema, self.name))
        }
    }

    /// Returns the name in Aspen if another table has the same [`Self::identifier`].
    pub fn unique_identifier(&self) -> String {
        with_hash(&self.identifier(), &format!("{}\0{}", self.schema, self.name))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

impl Catalog {
    pub fn omit(&mut self, kind: &str, what: String) {
        let items = self.omitted.entry(kind.into()).or_default();
        // An object can have several entries in a row.
        if items.last() != Some(&what) {
            items.push(what);
        }
    }

    /// Returns a table, followed by all tables that it inherits from or is a partition of.
    pub fn ancestry<'a>(&'a self, name: &'a Name) -> Vec<&'a Name> {
        let mut found = vec![name];
        let mut at = 0;
        while at < found.len() {
            for parent in self.parents(found[at]) {
                if !found.contains(&parent) {
                    found.push(parent);
                }
            }
            at += 1;
        }
        found
    }

    /// Like [`Self::ancestry`], but follows only the first parent of each table.
    pub fn lineage<'a>(&'a self, name: &'a Name) -> Vec<&'a Name> {
        let mut found = vec![name];
        let mut last = name;
        while let Some(parent) = self.parents(last).next().filter(|next| !found.contains(next)) {
            found.push(parent);
            last = parent;
        }
        found
    }

    /// Returns the parents that the dump defines. A dump of one partition lacks them.
    fn parents(&self, name: &Name) -> impl Iterator<Item = &Name> {
        let parents = self.tables.get(name).into_iter().flat_map(|table| &table.parents);
        parents.filter(|parent| self.tables.contains_key(parent))
    }

    /// Returns the table at the top of a table's family.
    pub fn root<'a>(&'a self, name: &'a Name) -> &'a Name {
        self.lineage(name).last().copied().unwrap_or(name)
    }

    /// Returns the root of each family, except for foreign tables that stand alone.
    pub fn roots(&self) -> Vec<&Name> {
        let mut roots = BTreeSet::new();
        for (name, table) in &self.tables {
            if !table.is_foreign {
                roots.insert(self.root(name));
            }
        }
        roots.into_iter().collect()
    }

    /// Returns the tables whose lineage has `root`, starting with `root`.
    pub fn family<'a>(&'a self, root: &'a Name) -> Vec<&'a Name> {
        let is_below = |name: &&Name| self.lineage(name)[1..].contains(&root);
        [root].into_iter().chain(self.tables.keys().filter(is_below)).collect()
    }

    /// Returns a table's columns, starting with the inherited ones.
    pub fn columns(&self, name: &Name) -> Vec<Column> {
        let mut columns: Vec<Column> = vec![];
        for table in self.ancestry(name).into_iter().rev().filter_map(|name| self.tables.get(name))
        {
            for column in &table.columns {
                match columns.iter_mut().find(|inherited| inherited.name == column.name) {
                    Some(inherited) => inherited.restrict(column),
                    None => columns.push(column.clone()),
                }
            }
        }
        columns
    }

    /// Returns the columns that any table of a family stores. A column is required if all tables
    /// have a value for it, and has a type if they agree on one.
    pub fn family_columns(&self, root: &Name) -> Vec<Column> {
        let mut merged = self.columns(root);
        for member in self.family(root) {
            let columns = self.columns(member);
            for column in &mut merged {
                let own = columns.iter().find(|own| own.name == column.name);
                column.is_required &= own.is_some_and(|own| own.is_required && !own.is_generated);
            }
            for own in columns {
                let Some(column) = merged.iter_mut().find(|column| column.name == own.name) else {
                    merged.push(Column { is_required: false, ..own });
                    continue;
                };
                column.is_generated &= own.is_generated;
                if column.ty != own.ty || (own.ty.is_none() && column.type_name != own.type_name) {
                    column.ty = None;
                    column.type_name = MIXED_TYPES.into();
                }
            }
        }
        merged.retain(|column| !column.is_generated);
        merged
    }

    /// Returns the name of the field for each of [`Self::family_columns`].
    pub fn field_names(&self, root: &Name) -> BTreeMap<String, String> {
        let columns = self.family_columns(root);
        let names = Vec::from_iter(columns.iter().map(|column| column.name.clone()));
        let fields = identifiers(&names);
        names.into_iter().zip(fields).collect()
    }

    /// Returns the name in Aspen of each table. Of several tables with the same identifier, only
    /// one with exactly that name keeps it, so that a dump of another is not mistaken for it.
    pub fn table_names(&self) -> BTreeMap<Name, String> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for table in self.tables.keys() {
            *counts.entry(table.identifier()).or_default() += 1;
        }
        let mut names = BTreeMap::new();
        for table in self.tables.keys() {
            let mut name = table.identifier();
            if counts[&name] > 1 && !table.is(&name) {
                name = table.unique_identifier();
            }
            names.insert(table.clone(), name);
        }
        names
    }
}

impl Column {
    /// Adds the constraints of a second definition of the same column.
    pub fn restrict(&mut self, other: &Column) {
        self.is_required |= other.is_required;
        self.is_generated |= other.is_generated;
    }
}
