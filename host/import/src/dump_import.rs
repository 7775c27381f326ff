//! Decides which table each block of a dump is imported into.
//!
//! Guarantees that an import succeeds only if it has read all rows of its tables, including those
//! in partitions and inheriting tables, and that it skips a table only if it is excluded.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use aspen_client::tables::Descriptor;

use crate::cell::similar;
use crate::dump::{Block, Catalog, Dump, Name};
use crate::mapping::{Mapping, MappingOptions};
use crate::names::{generated_key, identifier};
use crate::reader::{BlockLayout, CsvOptions, Reader};

/// Reads all rows of a block.
pub type ReadRows<'a> = dyn FnMut(&mut Reader<&mut dyn BufRead>) -> Result<(), String> + 'a;

/// The progress of one table.
struct Target {
    table: Descriptor,
    /// The field that each column of the source becomes, unless an option says otherwise.
    fields: BTreeMap<String, String>,
    mapping: MappingOptions,
    options: CsvOptions,
    rows: u64,
}

/// Passes the rows of one table of a dump to `read`. Returns notes for the user.
pub fn read_table(
    input: impl BufRead,
    table: &Descriptor,
    mapping: &MappingOptions,
    options: &CsvOptions,
    read: &mut ReadRows<'_>,
) -> Result<Vec<String>, String> {
    if options.null.is_some() || options.delimiter.is_some() {
        return Err("a dump has a fixed format; omit --null and --delimiter".into());
    }
    let is_selected = |name: &&Name| match &options.from_table {
        Some(wanted) => name.is(wanted),
        None => {
            name.schema == "public" && similar([&*name.name].into_iter(), &table.name).is_some()
        }
    };

    let mut dump = Dump::new(input);
    let mut selected: Option<(Name, Target)> = None;
    let mut sources = BTreeSet::new();
    let mut others = BTreeSet::new();
    while let Some(block) = dump.next_block()? {
        let catalog = dump.catalog();
        let Some(name) = catalog.ancestry(&block.table).into_iter().find(is_selected) else {
            others.insert(catalog.root(&block.table).to_string());
            continue;
        };
        let (first, target) = selected.get_or_insert_with(|| {
            (name.clone(), Target::new(catalog, name, table, mapping.clone(), options.clone()))
        });
        if first != name {
            let line = block.line;
            return Err(format!("line {line}: the dump has {first} and {name}; use --from-table"));
        }
        sources.insert(block.table.clone());
        target.read(&mut dump, &block, read)?;
    }

    let Some((name, _)) = selected else {
        if others.is_empty() {
            return Err(NO_ROWS.into());
        }
        let wanted = options.from_table.clone().unwrap_or(format!("public.{}", table.name));
        let others = Vec::from_iter(others).join(", ");
        return Err(format!(
            "the dump has no rows of {wanted}; pass one of [{others}] to --from-table"
        ));
    };
    let catalog = dump.catalog();
    check_complete(catalog, &sources, |member| catalog.ancestry(member).contains(&&name))?;

    let sources = Vec::from_iter(sources.iter().map(Name::to_string));
    let mut notes = vec![format!("read the rows of {}", sources.join(", "))];
    if !catalog.tables.contains_key(&name) {
        notes.push(format!(
            "the dump does not define {name}, so any partitions and inheriting tables were not \
             read, and char(n) keeps its padding; run pg_dump without --data-only to avoid that"
        ));
    }
    Ok(notes)
}

/// Passes the rows of every table of a dump to `read`, except those of the `excluded` tables.
/// Returns notes for the user.
pub fn read_all_tables(
    input: impl BufRead,
    tables: &[Descriptor],
    excluded: &[String],
    read: &mut ReadRows<'_>,
) -> Result<Vec<String>, String> {
    let mut dump = Dump::new(input);
    let mut router = Router { tables, excluded, names: BTreeMap::new() };
    let mut targets: BTreeMap<Name, Target> = BTreeMap::new();
    let mut sources = BTreeSet::new();
    while let Some(block) = dump.next_block()? {
        let catalog = dump.catalog();
        if !catalog.tables.contains_key(&block.table) {
            let table = &block.table;
            return Err(format!(
                "the dump does not define {table}; run pg_dump without --data-only"
            ));
        }
        // Tables precede their rows, so this usually happens once, before anything is written.
        if router.names.len() != catalog.tables.len() {
            router.names = catalog.table_names();
            router.check_roots(catalog)?;
        }
        sources.insert(block.table.clone());
        if router.is_excluded(catalog, &block.table) || block.columns.is_empty() {
            continue;
        }

        let Some((name, table)) = router.route(catalog, &block.table) else {
            return Err(missing_tables(&[&block.table]));
        };
        if let Some((other, _)) =
            targets.iter().find(|(other, target)| target.table.name == table.name && *other != name)
        {
            return Err(format!("both {other} and {name} match the table {}; {SKIP}", table.name));
        }
        let target = targets.entry(name.clone()).or_insert_with(|| {
            let mut target =
                Target::new(catalog, name, table, Default::default(), Default::default());
            target.number_rows_if_needed(&block);
            target
        });
        target.read(&mut dump, &block, read)?;
    }

    if sources.is_empty() {
        return Err(NO_ROWS.into());
    }
    let catalog = dump.catalog();
    router.check_complete(catalog, &sources)?;
    if catalog.omitted.contains_key("large objects") {
        return Ok(vec!["the dump has large objects, which were not imported".into()]);
    }
    Ok(vec![])
}

const NO_ROWS: &str = "the dump has no rows; run pg_dump without --schema-only";

const SKIP: &str = "skip a table with --exclude-table";

/// Finds the table in the cluster for a table of the dump.
struct Router<'a> {
    tables: &'a [Descriptor],
    excluded: &'a [String],
    /// See [`Catalog::table_names`].
    names: BTreeMap<Name, String>,
}

impl<'a> Router<'a> {
    fn is_excluded(&self, catalog: &Catalog, name: &Name) -> bool {
        for name in catalog.lineage(name) {
            if self.excluded.iter().any(|text| name.is(text) || self.names.get(name) == Some(text))
            {
                return true;
            }
        }
        false
    }

    /// Returns the nearest of a table and its parents that exists in the cluster.
    fn route<'c>(
        &self,
        catalog: &'c Catalog,
        name: &'c Name,
    ) -> Option<(&'c Name, &'a Descriptor)> {
        for name in catalog.lineage(name) {
            // A dump of some of the tables may lack the namesake that required a hash.
            let candidates = [Some(name.unique_identifier()), self.names.get(name).cloned()];
            for wanted in candidates.into_iter().flatten() {
                let found =
                    self.tables.iter().find(|table| table.name.eq_ignore_ascii_case(&wanted));
                if let Some(table) = found {
                    return Some((name, table));
                }
            }
        }
        None
    }

    /// Checks that the cluster has a table for each family.
    fn check_roots(&self, catalog: &Catalog) -> Result<(), String> {
        let mut missing = catalog.roots();
        missing.retain(|root| {
            let is_handled = |name: &&Name| {
                self.is_excluded(catalog, name) || self.route(catalog, name).is_some()
            };
            !catalog.family(root).iter().any(is_handled) && !catalog.family_columns(root).is_empty()
        });
        if !missing.is_empty() {
            return Err(missing_tables(&missing));
        }

        // It is already known which tables can have no block.
        let stores_rows = |name: &&Name| !catalog.tables[*name].is_partitioned;
        let possible = catalog.tables.keys().filter(stores_rows).cloned().collect();
        self.check_complete(catalog, &possible)
    }

    fn check_complete(&self, catalog: &Catalog, sources: &BTreeSet<Name>) -> Result<(), String> {
        let is_wanted = |name: &Name| !self.is_excluded(catalog, name);
        check_complete(catalog, sources, is_wanted).map_err(|error| format!("{error}, or {SKIP}"))
    }
}

fn missing_tables(names: &[&Name]) -> String {
    let names = Vec::from_iter(names.iter().map(|name| name.to_string())).join(", ");
    format!(
        "the cluster has no table for {names}; declare the tables with `aspen new --from-dump` and \
         upload them, or {SKIP}"
    )
}

/// Checks that a dump has had a block for each wanted table that stores rows. It has none if the
/// table's data was excluded, or if only the parent of a partitioned table was dumped.
fn check_complete(
    catalog: &Catalog,
    sources: &BTreeSet<Name>,
    is_wanted: impl Fn(&Name) -> bool,
) -> Result<(), String> {
    let parents = BTreeSet::from_iter(catalog.tables.values().flat_map(|table| &table.parents));
    let mut missing = vec![];
    for (name, table) in &catalog.tables {
        let has_only_partitions = table.is_partitioned && parents.contains(name);
        // A foreign table matters only as a part of another.
        let is_elsewhere = table.is_foreign && table.parents.is_empty();
        if !sources.contains(name) && !has_only_partitions && !is_elsewhere && is_wanted(name) {
            missing.push(name.to_string());
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the dump defines {}, but lacks the rows; dump all data, and partitions with \
         --table-and-children",
        missing.join(", ")
    ))
}

impl Target {
    fn new(
        catalog: &Catalog,
        source: &Name,
        table: &Descriptor,
        mapping: MappingOptions,
        options: CsvOptions,
    ) -> Target {
        let fields = catalog.field_names(source);
        Target { table: table.clone(), fields, mapping, options, rows: 0 }
    }

    /// Generates the key that `aspen new --from-dump` gives a table without a usable one.
    fn number_rows_if_needed(&mut self, block: &Block) {
        let mut fields = Vec::from_iter(self.fields.values().cloned());
        fields.extend(block.columns.iter().map(|column| identifier(column)));
        let key = generated_key(&fields);
        if self.table.key.contains(&key) {
            self.mapping.generate = Some(key);
        }
    }

    fn read(
        &mut self,
        dump: &mut Dump<impl BufRead>,
        block: &Block,
        read: &mut ReadRows<'_>,
    ) -> Result<(), String> {
        let mut mapping = self.mapping.clone();
        for column in &block.columns {
            if self.mapping.map.iter().any(|(mapped, _)| mapped.eq_ignore_ascii_case(column)) {
                continue;
            }
            let field = self.fields.get(column).cloned().unwrap_or_else(|| identifier(column));
            if self.table.fields.iter().any(|declared| declared.name == field) {
                mapping.map.push((column.clone(), field));
            }
        }
        let mut options = self.options.clone();
        if options.columns.is_empty() {
            options.columns.clone_from(&block.columns);
        }

        let columns = dump.catalog().columns(&block.table);
        let mut padded = vec![];
        for name in &block.columns {
            padded.push(columns.iter().any(|column| column.name == *name && column.is_padded));
        }
        let layout = BlockLayout { header_line: block.line, earlier_rows: self.rows, padded };
        let mapping = Mapping::new(&self.table, mapping)?;
        let input: &mut dyn BufRead = dump;
        let mut reader = Reader::of_block(input, self.table.clone(), mapping, options, layout)
            .map_err(|reason| format!("line {}: {}: {reason}", block.line, block.table))?;
        read(&mut reader)?;
        self.rows = reader.rows();
        Ok(())
    }
}
