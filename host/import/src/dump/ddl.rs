//! Adds the definitions in a dump's statements to a [`Catalog`].
//!
//! Reads the forms that `pg_dump` writes, and skips all expressions. Guarantees that a constraint
//! or an index is either recorded with its exact meaning or listed as omitted.

use aspen_tables::limits::DECIMAL_DIGITS_MAX;
use aspen_tables::types::Type;

use super::catalog::{Catalog, Column, Index, IndexKind, Name, Table};
use super::lexer::{Lexer, Token, Tokens};

/// The keywords that can follow the type of a column or a domain.
const AFTER_TYPE: [&str; 11] = [
    "check",
    "collate",
    "constraint",
    "default",
    "generated",
    "not",
    "null",
    "options",
    "primary",
    "references",
    "unique",
];

/// The keywords that can follow a default.
const AFTER_DEFAULT: [&str; 4] = ["check", "collate", "constraint", "not null"];

/// The keywords that start a constraint in the list of a table's columns.
const CONSTRAINTS: [&str; 6] = ["check", "constraint", "foreign", "not", "primary", "unique"];

/// The kinds of objects in a dump's comments that are carried over, are listed from their
/// statements, or are only a part of another object.
const UNLISTED_KINDS: [&str; 20] = [
    "CHECK CONSTRAINT",
    "CONSTRAINT",
    "DATABASE",
    "DATABASE PROPERTIES",
    "DEFAULT",
    "DOMAIN",
    "FK CONSTRAINT",
    "INDEX",
    "INDEX ATTACH",
    "MATERIALIZED VIEW DATA",
    "SCHEMA",
    "SEQUENCE",
    "SEQUENCE OWNED BY",
    "SEQUENCE SET",
    "SHELL TYPE",
    "STATISTICS DATA",
    "TABLE",
    "TABLE ATTACH",
    "TABLE DATA",
    "TYPE",
];

/// Reads statements. A method returns `None` if its statement has an unknown form.
pub struct Definitions {
    pub catalog: Catalog,
    /// The schema of unqualified names, which dumps from before 2018 use.
    schema: String,
    /// True if `standard_conforming_strings` is off, as in dumps from before 2011.
    pub has_escapes: bool,
    /// The table in the last comment that announced rows.
    announced: Option<Name>,
}

impl Default for Definitions {
    fn default() -> Self {
        Self {
            catalog: Catalog::default(),
            schema: "public".into(),
            has_escapes: false,
            announced: None,
        }
    }
}

impl Definitions {
    /// Reads a statement other than `COPY`.
    ///
    /// # Errors
    /// The reason, if rows would be missing or altered by ignoring the statement.
    pub fn read(&mut self, mut tokens: Tokens<'_>) -> Result<(), String> {
        if tokens.take("insert into") {
            return Err(
                "the dump has its rows as INSERT statements; run pg_dump without --inserts, \
                        after loading this file into PostgreSQL if necessary"
                    .into(),
            );
        } else if tokens.take("set client_encoding") {
            if let [_, Token::Text(encoding)] = tokens.0
                && !["UTF8", "UTF-8", "UNICODE", "SQL_ASCII"].contains(&&*encoding.to_uppercase())
            {
                return Err(format!("the dump is in {encoding}; run pg_dump with --encoding=UTF8"));
            }
        } else if tokens.take("set standard_conforming_strings") {
            self.has_escapes = tokens.has("off");
        } else if tokens.take("select pg_catalog") {
            if let [_, Token::Word(function), ..] = tokens.0
                && function.starts_with("binary_upgrade_")
            {
                return Err("this dump is for pg_upgrade; omit --binary-upgrade".into());
            }
            self.set_sequence(tokens);
        } else if tokens.take("create sequence") || tokens.take("create unlogged sequence") {
            self.create_sequence(tokens);
        } else if tokens.take("create foreign table") {
            let name = self.create_table(tokens).ok_or("cannot read this foreign table")?;
            self.catalog.tables.entry(name).or_default().is_foreign = true;
        } else if tokens.take("set search_path") && tokens.take_symbol('=') {
            self.schema = tokens.take_identifier().unwrap_or("public").into();
        } else if tokens.take("create table") || tokens.take("create unlogged table") {
            self.create_table(tokens).ok_or("cannot read this CREATE TABLE statement")?;
        } else if tokens.take("create type") {
            self.create_type(tokens);
        } else if tokens.take("create domain") {
            self.create_domain(tokens);
        } else if tokens.take("create index") {
            self.create_index(IndexKind::Plain, tokens);
        } else if tokens.take("create unique index") {
            self.create_index(IndexKind::Unique, tokens);
        } else if tokens.take("alter table") {
            self.alter_table(tokens);
        }
        Ok(())
    }

    /// Reads the comment before an object: `-- Name: film_list; Type: VIEW; Schema: ...`.
    pub fn read_comment(&mut self, line: &str) {
        let entry = line.strip_prefix("-- Name: ").or(line.strip_prefix("-- Data for Name: "));
        let Some((name, rest)) = entry.and_then(|entry| entry.rsplit_once("; Type: ")) else {
            return;
        };
        let Some((kind, rest)) = rest.split_once("; Schema: ") else { return };
        if kind == "TABLE DATA" {
            let schema = rest.rsplit_once("; Owner: ").map(|(schema, _)| schema.into());
            self.announced = schema.map(|schema| Name { schema, name: name.into() });
        }
        if UNLISTED_KINDS.contains(&kind) || kind.is_empty() || !kind.is_ascii() {
            return;
        }
        let kind = match kind {
            "ACL" | "DEFAULT ACL" => "privileges".into(),
            "BLOB" | "BLOBS" | "BLOB METADATA" => "large objects".into(),
            "POLICY" | "ROW SECURITY" => "row security policies".into(),
            "OPERATOR CLASS" | "OPERATOR FAMILY" => "operators".into(),
            "TEXT SEARCH DICTIONARY" => "text search dictionaries".into(),
            _ => kind.to_ascii_lowercase().trim_end_matches('s').to_string() + "s",
        };
        self.catalog.omit(&kind, name.into());
    }

    /// Returns the table whose rows a `COPY` into `target` has. With `--load-via-partition-root`,
    /// only the comment before it names the partition.
    pub fn owner_of_rows(&mut self, target: Name) -> Name {
        match self.announced.take() {
            Some(partition) if self.catalog.lineage(&partition).contains(&&target) => partition,
            _ => target,
        }
    }

    /// Takes a name that may have a schema.
    pub fn take_name(&self, tokens: &mut Tokens<'_>) -> Option<Name> {
        let first = tokens.take_identifier()?.to_string();
        if tokens.take_symbol('.') {
            Some(Name { schema: first, name: tokens.take_identifier()?.into() })
        } else {
            Some(Name { schema: self.schema.clone(), name: first })
        }
    }

    fn create_table(&mut self, mut tokens: Tokens<'_>) -> Option<Name> {
        tokens.take("if not exists");
        let name = self.take_name(&mut tokens)?;
        let mut table = Table::default();
        if tokens.take("partition of") {
            table.parents.push(self.take_name(&mut tokens)?);
        } else if tokens.take("of") {
            table.columns = self.catalog.composites.get(&self.take_name(&mut tokens)?)?.clone();
        }
        // After either of those, the list has only the constraints of the columns.
        let items = tokens.take_list().unwrap_or_default();
        if tokens.take("inherits") {
            for mut parent in tokens.take_list()? {
                table.parents.push(self.take_name(&mut parent)?);
            }
        }
        table.is_partitioned = tokens.has("partition by");

        let mut constraints = vec![];
        for mut item in items {
            if starts_with_any(item, &CONSTRAINTS) {
                constraints.push(item);
                continue;
            }
            let column = self.column(item.take_identifier()?, item);
            let place = format!("{name}.{}", column.name);
            if column.is_generated {
                self.catalog.omit("generated columns", place);
            } else if let Some(default) = default_in(item) {
                self.catalog.omit("defaults", format!("{place}: `{default}`"));
            }
            match table.columns.iter_mut().find(|typed| typed.name == column.name) {
                Some(typed) => typed.restrict(&column),
                None => table.columns.push(column),
            }
        }
        self.catalog.tables.insert(name.clone(), table);
        for constraint in constraints {
            self.add_constraint(&name, constraint);
        }
        Some(name)
    }

    fn create_type(&mut self, mut tokens: Tokens<'_>) -> Option<()> {
        let name = self.take_name(&mut tokens)?;
        if tokens.take("as enum") {
            let mut labels = vec![];
            for item in tokens.take_list()? {
                let [Token::Text(label)] = item.0 else { return None };
                labels.push(label.clone());
            }
            // An empty label would look like a null in CSV.
            if !labels.is_empty() && !labels.contains(&String::new()) {
                self.catalog.enums.insert(name, labels.into());
            }
        } else if tokens.take("as") {
            let mut columns = vec![];
            for mut item in tokens.take_list()? {
                columns.push(self.column(item.take_identifier()?, item));
            }
            self.catalog.composites.insert(name, columns);
        }
        Some(())
    }

    fn create_domain(&mut self, mut tokens: Tokens<'_>) -> Option<()> {
        let name = self.take_name(&mut tokens)?;
        tokens.take("as");
        if tokens.has("check") {
            self.catalog.omit("check constraints", format!("domain {name}"));
        }
        if let Some(default) = default_in(tokens) {
            self.catalog.omit("defaults", format!("domain {name}: `{default}`"));
        }
        let column = self.column("", tokens);
        self.catalog.domains.insert(name, column);
        Some(())
    }

    /// Reads a type and the constraints that follow it.
    fn column(&self, name: &str, definition: Tokens<'_>) -> Column {
        let mut rest = definition;
        while !starts_with_any(rest, &AFTER_TYPE) && rest.skip() {}
        let mut column =
            self.column_of_type(Tokens(&definition.0[..definition.0.len() - rest.0.len()]));
        column.name = name.into();
        column.has_collation |= rest.has("collate");
        column.is_required |= rest.has("not null");
        let generated = rest.after("generated always as");
        column.is_generated = generated.is_some_and(|mut rest| rest.take_symbol('('));
        column
    }

    fn column_of_type(&self, mut tokens: Tokens<'_>) -> Column {
        let first = self.take_name(&mut { tokens });
        let is_qualified = matches!(tokens.0, [_, Token::Symbol('.'), ..]);
        let mut words = vec![];
        let mut modifiers = vec![];
        let mut is_array = false;
        while !tokens.0.is_empty() {
            if let Some(word) = tokens.take_identifier() {
                words.push(word);
            } else if let Some(list) = tokens.take_list() {
                // A negative scale is not a single word, and then has no value here.
                modifiers.extend(list.into_iter().map(|mut item| item.take_identifier()));
            } else {
                is_array |= tokens.0[0] == Token::Symbol('[');
                if tokens.take_symbol('.') {
                    words.clear();
                } else {
                    tokens.skip();
                }
            }
        }

        let type_name = words.join(" ");
        let mut column = Column {
            name: String::new(),
            ty: built_in(&type_name, &modifiers),
            is_padded: matches!(&*type_name, "character" | "bpchar"),
            type_name,
            is_undefined: false,
            has_collation: false,
            is_required: false,
            is_generated: false,
        };
        // A built-in type hides another with the same name, unless that is qualified.
        let is_built_in =
            column.ty.is_some() || words.first().is_some_and(|it| STORED_AS_TEXT.contains(it));
        if let Some(name) = first.filter(|_| is_qualified || !is_built_in) {
            if let Some(cases) = self.catalog.enums.get(&name) {
                column.ty = Some(Type::Enum(cases.clone()));
                column.type_name = name.to_string();
            } else if let Some(domain) = self.catalog.domains.get(&name) {
                column = domain.clone();
            } else if self.catalog.composites.contains_key(&name) {
                column.ty = None;
                column.type_name = "record".into();
            } else {
                column.ty = None;
                // pg_dump qualifies the names of all other types.
                column.is_undefined = is_qualified;
                if is_qualified {
                    column.type_name = name.to_string();
                }
            }
        }
        if is_array {
            column.ty = column.ty.map(|element| Type::List(Box::new(element)));
            column.type_name += "[]";
            column.is_required = false;
        }
        column
    }

    fn alter_table(&mut self, mut tokens: Tokens<'_>) -> Option<()> {
        tokens.take("only");
        let name = self.take_name(&mut tokens)?;
        if tokens.take("attach partition") {
            let partition = self.take_name(&mut tokens)?;
            self.catalog.tables.get_mut(&partition)?.parents.push(name);
        } else if tokens.take("inherit") {
            let parent = self.take_name(&mut tokens)?;
            self.catalog.tables.get_mut(&name)?.parents.push(parent);
        } else if tokens.take("add") {
            self.add_constraint(&name, tokens);
        } else if tokens.take("alter column") {
            let column = tokens.take_identifier()?;
            if tokens.take("set default") {
                self.catalog.omit("defaults", format!("{name}.{column}: `{tokens}`"));
            } else if tokens.take("add generated") {
                let mut what = format!("{name}.{column}: an identity");
                if let Some(sequence) = self.create_identity(tokens) {
                    what += &format!(", from the sequence {sequence}");
                }
                self.catalog.omit("defaults", what);
            }
        }
        Some(())
    }

    fn create_sequence(&mut self, mut tokens: Tokens<'_>) -> Option<Name> {
        let name = self.take_name(&mut tokens)?;
        self.catalog.sequences.insert(name.clone(), None);
        Some(name)
    }

    /// Reads `ALWAYS AS IDENTITY (SEQUENCE NAME ...)`, and returns that name.
    fn create_identity(&mut self, tokens: Tokens<'_>) -> Option<Name> {
        let options = tokens.after("identity")?.take_list()?;
        self.create_sequence(options.first()?.after("sequence name")?)
    }

    /// Reads `.setval('public.film_id_seq', 42, true)`.
    fn set_sequence(&mut self, mut tokens: Tokens<'_>) -> Option<()> {
        if !tokens.take_symbol('.') || !tokens.take("setval") {
            return None;
        }
        let [Tokens([Token::Text(name)]), value, is_used] = tokens.take_list()?[..] else {
            return None;
        };
        // The string holds a name in the syntax of SQL.
        let name = Lexer::default().read_line(&format!("{name};")).pop()?;
        let name = self.take_name(&mut Tokens(&name))?;
        let which = if is_used.has("true") { "last" } else { "next" };
        self.catalog.sequences.insert(name, Some(format!("its {which} value is {value}")));
        Some(())
    }

    fn add_constraint(&mut self, table: &Name, mut tokens: Tokens<'_>) -> Option<()> {
        let name = if tokens.take("constraint") { tokens.take_identifier()? } else { "unnamed" };
        if tokens.take("primary key") {
            self.add_index(table, name, IndexKind::PrimaryKey, tokens);
        } else if tokens.take("unique") {
            self.add_index(table, name, IndexKind::Unique, tokens);
        } else if tokens.take("foreign key") {
            let items = tokens.take_list()?.into_iter();
            let columns = Vec::from_iter(items.filter_map(|mut item| item.take_identifier()));
            let target = self.take_name(&mut tokens.after("references")?)?;
            self.catalog
                .omit("foreign keys", format!("{table} ({}) to {target}", columns.join(", ")));
            let references = &mut self.catalog.tables.get_mut(table)?.references;
            references.extend(columns.into_iter().map(String::from));
        } else if tokens.take("check") {
            self.catalog.omit("check constraints", format!("{name} on {table}"));
        } else if tokens.take("exclude") {
            self.catalog.omit("exclusion constraints", format!("{name} on {table}"));
        }
        Some(())
    }

    fn create_index(&mut self, kind: IndexKind, mut tokens: Tokens<'_>) -> Option<()> {
        let name = tokens.take_identifier()?;
        tokens.take("on");
        tokens.take("only");
        let table = self.take_name(&mut tokens)?;
        let method = if tokens.take("using") { tokens.take_identifier()? } else { "btree" };
        if method != "btree" && method != "hash" {
            self.catalog.omit("indexes", format!("{name} on {table}: it uses {method}"));
            return None;
        }
        self.add_index(&table, name, kind, tokens);
        Some(())
    }

    /// Reads the columns of an index, and the clauses around them.
    fn add_index(&mut self, table: &Name, name: &str, kind: IndexKind, tokens: Tokens<'_>) {
        // The indexes of a materialized view are omitted with it.
        let Some(definition) = self.catalog.tables.get_mut(table) else { return };
        match plain_index(name, kind, tokens) {
            Ok(index) => {
                definition.indexes.push(index);
                if kind != IndexKind::Plain && tokens.has("nulls not distinct") {
                    let what = format!("{name} on {table} now allows duplicates that have a null");
                    self.catalog.omit("unique constraints", what);
                }
                if tokens.has("deferrable") {
                    let what = format!("{name} on {table} is checked at each write");
                    self.catalog.omit("deferrable constraints", what);
                }
            }
            Err(reason) => {
                let kind = if kind == IndexKind::Plain { "indexes" } else { "unique constraints" };
                self.catalog.omit(kind, format!("{name} on {table}: {reason}"));
            }
        }
    }
}

fn starts_with_any(tokens: Tokens<'_>, keywords: &[&str]) -> bool {
    matches!(tokens.0, [Token::Word(word), ..] if keywords.contains(&&**word))
}

/// Returns the expression after `DEFAULT` in the definition of a column or a domain.
fn default_in(definition: Tokens<'_>) -> Option<Tokens<'_>> {
    let start = definition.after("default")?;
    let mut rest = start;
    while !AFTER_DEFAULT.iter().any(|keywords| { rest }.take(keywords)) && rest.skip() {}
    Some(Tokens(&start.0[..start.0.len() - rest.0.len()]))
}

/// Returns an index on whole columns, or the reason why it is of another kind.
fn plain_index(name: &str, kind: IndexKind, mut tokens: Tokens<'_>) -> Result<Index, &'static str> {
    if tokens.has("where") {
        return Err("it is partial");
    }
    // A constraint has this clause before its columns, and an index has it after them.
    tokens.take("nulls not distinct");
    let mut index = Index { name: name.into(), kind, columns: vec![], descending: vec![] };
    for mut item in tokens.take_list().ok_or("it has no list of columns")? {
        let column = item.take_identifier().ok_or("it has an expression")?;
        if matches!(item.0, [Token::Symbol(_), ..]) {
            return Err("it has an expression");
        }
        if item.has("without overlaps") {
            return Err("it compares ranges");
        }
        if item.has("desc") {
            index.descending.push(column.into());
        }
        index.columns.push(column.into());
    }
    Ok(index)
}

/// The first words of the built-in types that have no counterpart (the PostgreSQL manual, table
/// 8.1), except those with names that a user's type is unlikely to have.
const STORED_AS_TEXT: [&str; 16] = [
    "bit", "box", "cidr", "circle", "inet", "interval", "json", "jsonb", "line", "macaddr",
    "money", "path", "point", "polygon", "time", "xml",
];

/// Returns the counterpart of a type, as `format_type` spells it.
fn built_in(name: &str, modifiers: &[Option<&str>]) -> Option<Type> {
    Some(match name {
        "boolean" => Type::Bool,
        "smallint" => Type::S16,
        "integer" => Type::S32,
        "bigint" => Type::S64,
        "oid" => Type::U32,
        "real" => Type::F32,
        "double precision" => Type::F64,
        "numeric" => Type::Decimal(digits(modifiers)),
        "text" | "character varying" | "character" | "bpchar" | "char" | "name" => Type::String,
        "bytea" => Type::Bytes,
        "date" => Type::Date,
        "timestamp with time zone" | "timestamp without time zone" => Type::Timestamp,
        "uuid" => Type::Uuid,
        _ => return None,
    })
}

/// Returns the precision and scale of a `numeric`, if it has them and a decimal can too.
fn digits(modifiers: &[Option<&str>]) -> Option<(u8, u8)> {
    let [precision, scale] = modifiers else { return None };
    let precision: u8 = (*precision)?.parse().ok()?;
    let scale: u8 = (*scale)?.parse().ok()?;
    (precision <= DECIMAL_DIGITS_MAX && scale <= precision).then_some((precision, scale))
}
