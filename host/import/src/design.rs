//! [`Design`]: proposes Aspen tables for the database in a dump.
//!
//! Every row is examined, so that the proposed types, keys and indexes can hold the data.
//! Guarantees that each schema is valid, and that whatever is not carried over is listed. Out of
//! scope: source code (`aspen-toolchain`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io::BufRead;

use aspen_tables::limits::{
    FIELDS_MAX, IDENTIFIER_BYTES_MAX, ROW_BYTES_MAX, ROW_KEY_BYTES_MAX, SCHEMA_BYTES_MAX,
    TABLES_MAX,
};
use aspen_tables::schema::{self, Field, Schema, is_sql_type_character};
use aspen_tables::types::{Cases, Type};

use crate::cell::CellParser;
use crate::dump::{Block, Catalog, Column, Dump, Index, IndexKind, MIXED_TYPES, Name};
use crate::names::{generated_key, identifier, unused};
use crate::reader::for_each_row;

/// The part of a key that is left for the names of the table and the index.
const KEY_PREFIX_BYTES: usize = 160;

/// The most that a key needs for a value beyond the length of its text.
const KEY_VALUE_OVERHEAD_BYTES: usize = 20;

/// The heading of the columns whose type is neither built in nor a domain or an enum of the dump.
const UNDEFINED_TYPES: &str = "unknown types (for a domain or an enum, dump its schema too)";

/// The proposed tables.
pub struct Design {
    pub tables: Vec<ProposedTable>,
    /// The enums, by the names that they have in PostgreSQL.
    pub enums: Vec<(String, Cases)>,
    /// What is not carried over, by kind.
    pub omitted: BTreeMap<String, Vec<String>>,
}

/// A table and its origin.
pub struct ProposedTable {
    pub schema: Schema,
    /// The table in PostgreSQL.
    pub source: String,
    /// Why the table has this tag.
    pub reason: &'static str,
    /// The fields that refer to other tables, and could be the tag instead.
    pub alternatives: Vec<String>,
}

/// What the rows have in one column.
#[derive(Clone)]
struct Values {
    /// The closest type that holds all of them.
    ty: Type,
    /// Why `ty` is a string although the column's type has a counterpart.
    mismatch: Option<String>,
    has_null: bool,
    /// The line of the first value that cannot be a tag.
    invalid_tag_line: Option<u64>,
    bytes_max: usize,
}

/// What the rows of a family have.
struct Observed {
    columns: BTreeMap<String, Values>,
    /// The line of the first row that is too large.
    oversized_line: Option<u64>,
}

type Observations = BTreeMap<Name, Observed>;

/// A table that is being designed.
struct Draft<'a> {
    source: &'a Name,
    schema: Schema,
    /// The field of each column, and its values.
    columns: BTreeMap<String, (String, Values)>,
    omitted: Vec<(&'static str, String)>,
}

impl Design {
    /// Reads a whole dump.
    ///
    /// # Errors
    /// The reason, if the dump is incomplete, or has no tables or too many.
    pub fn of_dump(input: impl BufRead) -> Result<Design, String> {
        let mut dump = Dump::new(input);
        let mut observations = Observations::new();
        while let Some(block) = dump.next_block()? {
            observe(&mut dump, &block, &mut observations)?;
        }
        let catalog = dump.into_catalog();

        let roots = catalog.roots();
        if roots.is_empty() {
            return Err("the dump defines no tables; run pg_dump without --data-only".into());
        }
        if roots.len() > TABLES_MAX {
            return Err(format!(
                "the dump has {} tables, and a project can declare {TABLES_MAX}; dump parts of the \
                 database with --exclude-schema or --exclude-table, and create a project for each",
                roots.len()
            ));
        }

        let enums =
            catalog.enums.iter().map(|(name, cases)| (identifier(&name.name), cases.clone()));
        let mut design =
            Design { tables: vec![], enums: enums.collect(), omitted: catalog.omitted.clone() };
        for (name, position) in &catalog.sequences {
            let what = match position {
                Some(position) => format!("{name}: {position}"),
                None => name.to_string(),
            };
            design.omitted.entry("sequences".into()).or_default().push(what);
        }
        let names = catalog.table_names();
        for root in roots {
            let observed =
                observations.remove(root).unwrap_or_else(|| Observed::new(&catalog, root));
            let mut draft = Draft::new(&catalog, root, &names[root], observed);
            match draft.complete(&catalog) {
                Ok(table) => design.tables.push(table),
                Err(reason) => draft.omitted = vec![("tables", format!("{root}: {reason}"))],
            }
            for (kind, what) in draft.omitted {
                design.omitted.entry(kind.into()).or_default().push(what);
            }
        }
        if design.tables.is_empty() {
            return Err(format!(
                "no table can be declared: {}",
                design.omitted["tables"].join("; ")
            ));
        }
        Ok(design)
    }

    /// Describes the design in Markdown.
    pub fn report(&self) -> String {
        let mut text = String::from(REPORT_START);
        for ProposedTable { schema, source, reason, alternatives } in &self.tables {
            let (name, tag) = (&schema.name, &schema.key[0]);
            let alternatives = alternatives.join(", ");
            // Writing to a string cannot fail.
            let _ = writeln!(text, "| {name} | {source} | {tag} | {reason} | {alternatives} |");
        }
        text += REPORT_OMITTED;
        for (kind, items) in &self.omitted {
            let _ = write!(text, "\n### {}{}\n\n", kind[..1].to_ascii_uppercase(), &kind[1..]);
            for item in items {
                let _ = writeln!(text, "- {item}");
            }
        }
        text
    }
}

const REPORT_START: &str = "\
# The tables of the dump

## Tags

Rows with the same tag are stored on the same shard, and a call that stays within one tag is the
fastest. Each tag below is a proposal. Before you import, consider the field that the rows of a
typical transaction share, such as a customer. A tag cannot be changed later without a new import.

| Table | Source | Tag | Reason | Foreign keys that could be the tag |
|---|---|---|---|---|
";

const REPORT_OMITTED: &str = "
## Not carried over

Write the rules that you need as code in your functions. Strings have no length limit and sort by
their bytes. A column that has become a string is text to functions, keys and indexes. SQL queries
see a `time`, an `interval` or JSON as such, and need a cast to compute with any other of these
columns. A `timestamp without time zone` is taken as UTC.

The manual's page \"Importing a PostgreSQL database\" shows how to continue a sequence, and how to
replace a unique constraint that is partial or has an expression.
";

/// Adds the values of a block to those of its family.
fn observe(
    dump: &mut Dump<impl BufRead>,
    block: &Block,
    observations: &mut Observations,
) -> Result<(), String> {
    let catalog = dump.catalog();
    let root = catalog.root(&block.table);
    let family = observations.entry(root.clone()).or_insert_with(|| Observed::new(catalog, root));
    let columns = catalog.columns(&block.table);
    let mut cells = vec![];
    for (name, values) in &mut family.columns {
        if let Some(position) = block.columns.iter().position(|column| column == name) {
            let is_padded = columns.iter().any(|column| column.name == *name && column.is_padded);
            cells.push((position, values, is_padded));
        }
    }

    for_each_row(dump, block.line, |line, row| {
        let mut bytes = 0;
        for (position, values, is_padded) in &mut cells {
            let Some(mut text) = row.get(*position).copied().flatten() else {
                values.has_null = true;
                continue;
            };
            if *is_padded {
                text = text.trim_end_matches(' ');
            }
            values.add(line, text);
            bytes += if values.ty == Type::Bytes { text.len() / 2 } else { text.len() };
        }
        if bytes > ROW_BYTES_MAX {
            family.oversized_line.get_or_insert(line);
        }
    })
}

impl Observed {
    fn new(catalog: &Catalog, root: &Name) -> Observed {
        let mut columns = BTreeMap::new();
        for column in catalog.family_columns(root) {
            columns.insert(column.name.clone(), Values::new(&column));
        }
        Observed { columns, oversized_line: None }
    }
}

impl Values {
    fn new(column: &Column) -> Values {
        let ty = column.ty.clone().unwrap_or(Type::String);
        Values { ty, mismatch: None, has_null: false, invalid_tag_line: None, bytes_max: 0 }
    }

    fn add(&mut self, line: u64, text: &str) {
        if text.is_empty() || text.contains('}') {
            self.invalid_tag_line.get_or_insert(line);
        }
        self.bytes_max = self.bytes_max.max(text.len());
        if self.ty == Type::String || holds(&self.ty, text) {
            return;
        }

        // Any array can contain nulls, but few do.
        if let Type::List(element) = &self.ty {
            let with_nulls =
                Type::List(Box::new(Type::Option(Box::new(element.required().clone()))));
            if holds(&with_nulls, text) {
                self.ty = with_nulls;
                return;
            }
        }
        self.mismatch = Some(format!("{} cannot hold {text:.40} in line {line}", self.ty));
        self.ty = Type::String;
    }
}

fn holds(ty: &Type, text: &str) -> bool {
    CellParser::for_dump().parse(ty, text).and_then(|mut value| ty.conform(&mut value)).is_ok()
}

/// Returns the type that SQL queries need to treat a column as PostgreSQL does, unless it follows
/// from the field's type.
fn sql_type(column: &Column, values: &Values) -> Option<String> {
    let name = column.type_name.replace(" without time zone", "");
    if *values.ty.element().required() == Type::Timestamp {
        return (name != column.type_name).then(|| "timestamp".into());
    }
    if values.ty != Type::String || column.ty == Some(Type::String) {
        return None;
    }
    if name == MIXED_TYPES {
        return Some("unknown".into());
    }
    // Fields such as `day to second` restrict the values, but do not change their text.
    if name.starts_with("interval ") && !name.ends_with(']') {
        return Some("interval".into());
    }
    let allowed = |letter| if is_sql_type_character(letter) { letter } else { '_' };
    Some(name.to_ascii_lowercase().chars().map(allowed).take(IDENTIFIER_BYTES_MAX).collect())
}

impl<'a> Draft<'a> {
    /// Declares the fields of a family.
    fn new(
        catalog: &'a Catalog,
        source: &'a Name,
        name: &str,
        mut observed: Observed,
    ) -> Draft<'a> {
        let schema = Schema {
            name: name.into(),
            version: 1,
            fields: vec![],
            key: vec![],
            replicated: false,
            indexes: vec![],
            previous: None,
            encoding: Default::default(),
        };
        let mut draft = Draft { source, schema, columns: BTreeMap::new(), omitted: vec![] };
        if let Some(line) = observed.oversized_line {
            let what = format!("{source} has rows above {ROW_BYTES_MAX} bytes, from line {line}");
            draft.omitted.push(("rows that the import will reject", what));
        }

        let mut field_names = catalog.field_names(source);
        for column in catalog.family_columns(source) {
            let place = format!("{source}.{}", column.name);
            let field = field_names.remove(&column.name).unwrap_or_default();
            let values = observed.columns.remove(&column.name);
            let mut values = values.unwrap_or_else(|| Values::new(&column));
            // Only the labels of enums can fill a schema. Its other half is left for the rest.
            let type_bytes = serde_json::to_string(&values.ty).map_or(0, |json| json.len());
            let has_labels = matches!(values.ty.element().required(), Type::Enum(_));
            if has_labels && draft.schema.to_json().len() + type_bytes > SCHEMA_BYTES_MAX / 2 {
                values.mismatch = Some("its enum has too many labels".into());
                values.ty = Type::String;
            }
            if let Some(mismatch) = &values.mismatch {
                draft.omitted.push(("types", format!("{place} is a string, because {mismatch}")));
            } else if column.ty.is_none() {
                let kind = if column.is_undefined { UNDEFINED_TYPES } else { "types" };
                let ty = &column.type_name;
                draft.omitted.push((kind, format!("{place} is a string instead of {ty}")));
            }
            if field != column.name {
                draft.omitted.push(("names", format!("{place} is {field}")));
            }

            let mut ty = values.ty.clone();
            if !column.is_required || values.has_null {
                ty = Type::Option(Box::new(ty));
            }
            let sql_type = sql_type(&column, &values);
            draft.schema.fields.push(Field { sql_type, ..Field::new(&field, ty) });
            draft.columns.insert(column.name, (field, values));
        }
        draft
    }

    /// Chooses the key and the indexes.
    fn complete(&mut self, catalog: &Catalog) -> Result<ProposedTable, String> {
        let source = self.source;
        let table = &catalog.tables[source];
        let mut indexes = table.indexes.clone();
        indexes.sort_by_key(|index| index.kind);
        if self.schema.fields.is_empty() {
            return Err("it stores no columns".into());
        }
        // PostgreSQL enforces uniqueness across partitions, but not across inheriting tables.
        if !table.is_partitioned && catalog.family(source).len() > 1 {
            for index in indexes.iter_mut().filter(|index| index.kind != IndexKind::Plain) {
                let what = format!("{} on {source}: it does not cover its children", index.name);
                self.omitted.push(("unique constraints", what));
                index.kind = IndexKind::Plain;
            }
        }

        let mut references = BTreeSet::new();
        let mut member_indexes = vec![];
        for name in catalog.family(source) {
            let member = &catalog.tables[name];
            references.extend(member.references.iter().map(String::as_str));
            if name != source {
                let what = format!(
                    "{name} is a part of {}, and has no constraints of its own",
                    self.schema.name
                );
                self.omitted.push(("partitions and inheriting tables", what));
                member_indexes.extend(member.indexes.iter().map(|index| (name, index)));
            }
        }

        let reason = self.choose_key(&indexes, &references);
        let fields = self.schema.fields.len();
        if fields > FIELDS_MAX {
            return Err(format!("it needs {fields} fields, and the limit is {FIELDS_MAX}"));
        }
        self.validate()?;

        let columns = catalog.columns(source);
        for index in &indexes {
            self.add_index_or_omit(source, index);
            // Such a column may consider different strings equal, as `citext` does.
            let is_special = |column: &&Column| column.has_collation || column.ty.is_none();
            for Column { name, .. } in columns.iter().filter(is_special) {
                if index.kind != IndexKind::Plain && index.columns.contains(name) {
                    let what =
                        format!("{} on {source} now compares the bytes of {name}", index.name);
                    self.omitted.push(("unique constraints", what));
                }
            }
        }
        for (member, index) in member_indexes {
            let is_covered =
                |own: &Index| own.kind != IndexKind::Plain && own.columns == index.columns;
            if index.kind != IndexKind::Plain && !indexes.iter().any(is_covered) {
                let what = format!("{} on {member}: it covers only some of the rows", index.name);
                self.omitted.push(("unique constraints", what));
            }
            self.add_index_or_omit(member, &Index { kind: IndexKind::Plain, ..index.clone() });
        }

        let mut alternatives = vec![];
        for column in references.into_iter().filter(|column| self.can_be_tag(column)) {
            alternatives.push(self.columns[column].0.clone());
        }
        alternatives.retain(|field| *field != self.schema.key[0]);
        let schema = self.schema.clone();
        Ok(ProposedTable { schema, source: source.to_string(), reason, alternatives })
    }

    /// Uses the primary key or a unique index as the key, or else a row number. Returns the reason
    /// for the tag.
    fn choose_key(&mut self, indexes: &[Index], references: &BTreeSet<&str>) -> &'static str {
        for index in indexes.iter().filter(|index| index.kind != IndexKind::Plain) {
            let candidates = Vec::from_iter(index.columns.iter().filter(|it| self.can_be_tag(it)));
            // A foreign key keeps the rows that belong to one parent together.
            let foreign = candidates.iter().find(|column| references.contains(column.as_str()));
            let Some(tag) = foreign.or(candidates.first()).copied() else { continue };
            let rest = index.columns.iter().filter(|column| *column != tag);
            let Some(key) = self.fields_of([tag].into_iter().chain(rest)) else { continue };

            self.schema.key = key;
            if self.validate().is_ok() && self.fits_in_a_key(&[]) {
                return match (index.kind, index.columns.len()) {
                    (IndexKind::PrimaryKey, 1) => "the primary key",
                    (IndexKind::PrimaryKey, _) => "a part of the primary key",
                    _ => "a unique column, or a part of a unique key",
                };
            }
        }

        for index in indexes.iter().filter(|index| index.kind != IndexKind::Plain) {
            let (name, source) = (&index.name, self.source);
            let what = format!("{name} on {source}: {}", self.why_not_a_key(index));
            self.omitted.push(("keys", what));
        }
        let names = Vec::from_iter(self.schema.fields.iter().map(|field| field.name.clone()));
        let key = generated_key(&names);
        self.schema.fields.insert(0, Field::new(&key, Type::U64));
        self.schema.key = vec![key];
        "it has no usable key, so the import numbers the rows"
    }

    fn why_not_a_key(&self, index: &Index) -> String {
        if index.columns.iter().any(|column| self.can_be_tag(column)) {
            return "it has a null or a type that a key cannot hold, or is too long".into();
        }
        for column in &index.columns {
            if let Some((_, Values { ty: Type::String, invalid_tag_line: Some(line), .. })) =
                self.columns.get(column)
            {
                return format!(
                    "a tag cannot be empty or contain `}}`, as {column} in line {line}"
                );
            }
        }
        "its tag must be an integer, a UUID or a string that is never null".into()
    }

    fn can_be_tag(&self, column: &str) -> bool {
        let Some((field, values)) = self.columns.get(column) else { return false };
        let Ok(Field { ty, .. }) = schema::field(&self.schema.fields, field) else { return false };
        ty.integers().is_some()
            || *ty == Type::Uuid
            || (*ty == Type::String && values.invalid_tag_line.is_none())
    }

    /// Returns the fields of these columns, unless one is generated.
    fn fields_of<'c>(&self, columns: impl IntoIterator<Item = &'c String>) -> Option<Vec<String>> {
        let mut fields = vec![];
        for column in columns {
            fields.push(self.columns.get(column.as_str())?.0.clone());
        }
        Some(fields)
    }

    /// Returns true if the longest values of the key and of these fields fit in one key.
    fn fits_in_a_key(&self, fields: &[String]) -> bool {
        let mut bytes = KEY_PREFIX_BYTES;
        for name in self.schema.key.iter().chain(fields) {
            let values = self.columns.values().find(|(field, _)| field == name);
            bytes += KEY_VALUE_OVERHEAD_BYTES + values.map_or(0, |(_, values)| values.bytes_max);
        }
        bytes <= ROW_KEY_BYTES_MAX
    }

    fn validate(&self) -> Result<(), String> {
        match Schema::parse(self.schema.to_json().as_bytes()) {
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn add_index_or_omit(&mut self, table: &Name, index: &Index) {
        if let Err(reason) = self.add_index(index) {
            let kind =
                if index.kind == IndexKind::Plain { "indexes" } else { "unique constraints" };
            self.omitted.push((kind, format!("{} on {table}: {reason}", index.name)));
        }
    }

    /// Declares an index, unless the key or another index already serves its purpose.
    fn add_index(&mut self, source: &Index) -> Result<(), String> {
        let mut fields = self.fields_of(&source.columns).ok_or("it has a generated column")?;
        let key = &self.schema.key;
        // An index that includes the whole key is unique anyway.
        let is_unique =
            source.kind != IndexKind::Plain && !key.iter().all(|it| fields.contains(it));
        if !is_unique && key.starts_with(&fields) {
            return Ok(());
        }

        let mut types = vec![];
        for name in &fields {
            types.push(schema::field(&self.schema.fields, name)?.ty.required().clone());
        }
        if types.iter().any(|ty| matches!(ty, Type::List(_))) {
            return Err("it compares whole arrays".into());
        }
        if !self.fits_in_a_key(&fields) {
            return Err(format!("its values may exceed the {ROW_KEY_BYTES_MAX} bytes of a key"));
        }

        // An index within the tag needs no other shard.
        let is_local = fields.len() > 1 && fields[0] == key[0];
        // Times and amounts are searched by range, which partitioning by value would not help.
        let is_looked_up =
            types[0].integers().is_some() || matches!(types[0], Type::String | Type::Uuid);
        let name = identifier(&format!("by_{}", fields.join("_")));
        if is_local {
            fields.retain(|field| *field != key[0]);
        }
        let mut descending = self.fields_of(&source.descending).unwrap_or_default();
        descending.retain(|field| fields.contains(field));
        let index = schema::Index {
            name: unused(&name, |name| self.schema.indexes.iter().any(|other| other.name == name)),
            kind: if is_unique { schema::IndexKind::Unique } else { schema::IndexKind::Index },
            fields,
            descending,
            global: !is_local && (is_unique || is_looked_up),
            table_wide: !is_local && !is_unique && !is_looked_up,
        };

        // Unique indexes come first, so an earlier index is at least as strict.
        let is_repeated = |other: &schema::Index| {
            other.fields == index.fields && other.has_tag() == index.has_tag()
        };
        if self.schema.indexes.iter().any(is_repeated) {
            return Ok(());
        }
        // Strings cannot descend, but a reverse scan often does as well.
        let ascending = schema::Index { descending: vec![], ..index.clone() };
        self.try_index(index).or_else(|_| self.try_index(ascending))
    }

    fn try_index(&mut self, index: schema::Index) -> Result<(), String> {
        self.schema.indexes.push(index);
        let result = self.validate();
        if result.is_err() {
            self.schema.indexes.pop();
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::Input;

    const FOOTER: &str = "--\n-- PostgreSQL database dump complete\n--\n";

    fn report(dump: String) -> Result<String, String> {
        let input = Input::open(Box::new(std::io::Cursor::new(dump)), false)?;
        assert!(input.is_dump);
        Ok(Design::of_dump(input.content)?.report())
    }

    #[test]
    fn report_has_the_values_of_defaults_and_sequences() {
        let statements = r#"
            CREATE DOMAIN public.year AS integer DEFAULT 1999 CONSTRAINT c CHECK ((VALUE > 0));
            CREATE TABLE public.a (id integer NOT NULL, n bigint NOT NULL,
                price numeric(5,2) DEFAULT 4.99 NOT NULL,
                note character varying DEFAULT 'It''s'::character varying COLLATE "C");
            CREATE SEQUENCE public."A_seq" START WITH 1;
            ALTER TABLE ONLY public.a ALTER COLUMN id SET DEFAULT nextval('public."A_seq"');
            ALTER TABLE public.a ALTER COLUMN n ADD GENERATED BY DEFAULT AS IDENTITY (
                SEQUENCE NAME public.n_seq START WITH 1);
            SELECT pg_catalog.setval('public."A_seq"', 42, true);
            SELECT pg_catalog.setval('public.n_seq', -1, false);"#;
        let report = report(format!("-- PostgreSQL database dump{statements}\n{FOOTER}")).unwrap();
        for item in [
            "domain public.year: `1999`",
            "public.a.price: `4.99`",
            "public.a.note: `'It''s'::character varying`",
            r#"public.a.id: `nextval('public."A_seq"')`"#,
            "public.a.n: an identity, from the sequence public.n_seq",
            "public.A_seq: its last value is 42",
            "public.n_seq: its next value is -1",
        ] {
            assert!(report.contains(&format!("- {item}\n")), "{item} is not in {report}");
        }
    }

    #[test]
    fn report_explains_an_unknown_type_and_a_replaced_key() {
        let statements = "
            CREATE TABLE sales.a (code character(6) NOT NULL, is_on public.flag, at time);
            COPY sales.a (code, is_on, at) FROM stdin;\n      \tt\t09:00:00\n\\.
            ALTER TABLE ONLY sales.a ADD CONSTRAINT a_pkey PRIMARY KEY (code);";
        let report = report(format!("-- PostgreSQL database dump{statements}\n{FOOTER}")).unwrap();
        for text in [
            "dump its schema too)\n\n- sales.a.is_on is a string instead of public.flag\n",
            "### Types\n\n- sales.a.at is a string instead of time\n",
            "- a_pkey on sales.a: a tag cannot be empty or contain `}`, as code in line 4\n",
        ] {
            assert!(report.contains(text), "{text} is not in {report}");
        }
    }

    #[test]
    fn constraint_that_treats_nulls_as_equal_stays_unique_for_other_values() {
        for constraint in [
            "ALTER TABLE ONLY public.a ADD CONSTRAINT one UNIQUE NULLS NOT DISTINCT (id, code);",
            "CREATE UNIQUE INDEX one ON public.a USING btree (id, code) NULLS NOT DISTINCT;",
        ] {
            let table = "CREATE TABLE public.a (id integer NOT NULL, code text);";
            let dump = format!("-- PostgreSQL database dump\n{table}\n{constraint}\n{FOOTER}");
            let design = Design::of_dump(dump.as_bytes()).unwrap();
            let [index] = &design.tables[0].schema.indexes[..] else { panic!("{constraint}") };
            assert_eq!(index.kind, schema::IndexKind::Unique);
            assert!(design.report().contains("one on public.a now allows duplicates"));
        }
    }

    #[test]
    fn structure_file_of_rails_is_a_dump() {
        let start = "SET statement_timeout = 0;\n\
            SELECT pg_catalog.set_config('search_path', '', false);\n\
            CREATE TABLE public.users (id bigint NOT NULL);\n";
        let end = "SET search_path TO \"$user\", public;\n\n\
            INSERT INTO \"schema_migrations\" (version) VALUES\n('2'),\n('1');\n";
        for first in ["", "\\restrict key\n"] {
            let report = report(format!("{first}{start}{FOOTER}{end}")).unwrap();
            assert!(report.contains("| users | public.users |"), "{report}");
        }
        assert!(report(start.into()).unwrap_err().contains("incomplete"));
        let other = format!("{start}{FOOTER}INSERT INTO users VALUES (1);");
        assert!(report(other).unwrap_err().contains("--inserts"));
    }
}
