//! `aspen table scan`, which reads each page separately.

use std::ops::Bound;

use aspen_client::tables::{Descriptor, FieldValue, Group, Query, Row, TableState, Total, any_of};
use aspen_client::{Client, ReadAt, ShardId};
use aspen_core::placement::descriptor_key;
use aspen_import::versioned;
use aspen_tables::layout;
use aspen_tables::schema::{check_name, field};
use clap::Args;

use crate::commands::common::names::suggestion;
use crate::commands::common::values::at;
use crate::failure::Failure;
use crate::print::{print_line, try_print};

const SCAN_HELP: &str = "\
Examples:
  # List the bookings of one flight
  aspen table scan booking UA1545
  # Use an index on (status, until), with a bound on `until`
  aspen table scan booking UA1545 waiting --index by_status --from 1700
  # Count the bookings of two flights
  aspen table scan booking --any-of UA1545 UA90 --count
  # Print a sum over all flights, and then for each flight
  aspen table scan booking --index revenue
  aspen table scan booking --index revenue --groups";

/// `aspen table scan`
#[derive(Debug, Args)]
#[command(after_help = SCAN_HELP)]
pub struct Scan {
    /// The name of the table.
    pub table: String,
    /// Values for the leading fields of the primary key or index. The tag comes first, except in a
    /// global or table-wide index. The value for a list is one of its elements. In an optional
    /// field, an empty argument is null.
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    pub values: Vec<String>,
    /// Read this index instead of the primary key. For a count or sum, print the total.
    #[arg(long, value_name = "NAME")]
    pub index: Option<String>,
    /// Several values for the next field. Their rows are merged in the order of the fields that
    /// follow, and --from and --to apply to the first of those.
    #[arg(long, value_name = "VALUE", num_args = 1.., allow_negative_numbers = true)]
    pub any_of: Vec<String>,
    /// Include only rows in which the next field is at least this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    pub from: Option<String>,
    /// Include only rows in which the next field is less than this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    pub to: Option<String>,
    /// Scan in reverse order.
    #[arg(long)]
    pub reverse: bool,
    /// Maximum number of rows; 0 means no limit.
    #[arg(long, default_value_t = 100)]
    pub limit: usize,
    /// Omit this many rows at the start.
    #[arg(long, value_name = "ROWS", default_value_t = 0)]
    pub skip: usize,
    /// Print the number of selected rows instead of the rows.
    #[arg(long, conflicts_with = "limit")]
    pub count: bool,
    /// For a count or sum, print each group instead of the total.
    #[arg(long, requires = "index", conflicts_with_all = ["count", "limit", "skip", "reverse"])]
    pub groups: bool,
    /// Read as of a past time: 10m (ago) or 2030-01-31T08:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = at)]
    pub at: Option<ReadAt>,
    /// Print JSON lines (the default).
    #[arg(long)]
    pub json: bool,
}

/// Returns a table's descriptor as of `at`. The error for an unknown table suggests another name.
pub async fn descriptor(client: &Client, name: &str, at: ReadAt) -> Result<Descriptor, Failure> {
    check_name(name)?;
    let key = descriptor_key(name, ShardId::new(0)).map_err(Failure::usage)?;
    let record = client.get_at(key, at).await?;
    let table = record.map(|it| Descriptor::decode(name, it.value.as_bytes())).transpose()?;
    let reason = match table {
        Some(table) if table.is_live() => return Ok(table),
        _ if at != ReadAt::Latest => "did not exist at that point in time".into(),
        Some(table) if table.state == TableState::Dropping => {
            "is being dropped; see `aspen table jobs`".into()
        }
        _ => match client.tables().list().await.unwrap_or_default().as_slice() {
            [] => "does not exist; upload a component that declares it".into(),
            all => format!("does not exist{}", suggestion(name, all.iter().map(|it| &*it.name))),
        },
    };
    Err(Failure::not_found(format!("table {name} {reason}")))
}

/// Streams rows until the limit is reached, the range ends or the output is closed.
pub async fn scan(client: &Client, options: &Scan) -> Result<(), Failure> {
    let name = &options.table;
    let limit = options.limit;
    let at = options.at.unwrap_or_default();
    let table = descriptor(client, name, at).await?;
    let mut query = query(&table, options)?;
    let index = options.index.as_ref().and_then(|name| table.index(name).ok());
    if options.groups {
        let mut lines = String::new();
        for Group { key, count, sum } in client.tables().groups(name, &query, at).await? {
            let key = key.with_short_floats().fields;
            lines += &format!("{{\"key\":{key},{}}}\n", total_members(count, &sum));
        }
        return try_print(lines.as_bytes()).map(|_| ());
    }
    if index.is_some_and(|entry| entry.index.is_aggregate()) {
        let Total { count, sum } = client.tables().total(name, &query, at).await?;
        return print_line(&format!("{{{}}}", total_members(count, &sum)));
    }
    if options.count {
        let count = client.tables().count(name, &query, at).await?;
        return print_line(&format!(r#"{{"count":{count}}}"#));
    }

    // Rows of an earlier version must not look like current ones to an import.
    let current = client.tables().describe(name).await.ok().map(|it| it.version);
    let fields = |row: Row| if Some(row.version) == current { row.fields } else { versioned(row) };
    let mut left = if limit == 0 { usize::MAX } else { limit };
    loop {
        // One extra row shows whether the limit omits any.
        query.limit = left.checked_add(1);
        let page = client.tables().scan(name, &query, at).await?;
        let lines = page
            .rows
            .iter()
            .take(left)
            .map(|row| format!("{}\n", fields(row.clone().with_short_floats())));
        if !try_print(lines.collect::<String>().as_bytes())? {
            return Ok(());
        }
        if page.rows.len() > left {
            eprintln!("(showing the first {limit}; use --limit 0 for all)");
            return Ok(());
        }
        let Some(cursor) = page.next else {
            let is_empty = page.rows.is_empty() && query.after.is_none() && query.skip == 0;
            if let (Some(first), Some(index)) = (options.values.first(), index)
                && is_empty
                && index.index.has_tag()
            {
                eprintln!("(no rows; the index is local, so {first} is the {})", table.key[0]);
            }
            return Ok(());
        };
        (left, query.after) = (left - page.rows.len(), Some(cursor));
        query.skip = 0;
    }
}

/// Formats a total as members of a JSON object. A sum may exceed the 64 bits of `serde_json`.
fn total_members(count: i128, sum: &FieldValue) -> String {
    match sum {
        FieldValue::Null => format!(r#""count":{count}"#),
        _ => format!(r#""count":{count},"sum":{sum}"#),
    }
}

/// Parses the arguments with the types of the fields that they refer to.
fn query(table: &Descriptor, options: &Scan) -> Result<Query, Failure> {
    let Scan { values, index, from, to, .. } = options;
    if let Some(name) = index.as_ref().filter(|name| table.index(name).is_err()) {
        let known = suggestion(name, table.indexes.iter().map(|it| &*it.index.name));
        return Err(Failure::not_found(format!("{} has no index {name}{known}", table.name)));
    }
    let index = index.as_ref().map(|name| table.index(name)).transpose()?;
    let names: Vec<_> = layout::ordering(&table.key, index.map(|it| &it.index)).cloned().collect();
    let parse = |(at, text): (usize, &String)| -> Result<_, Failure> {
        let name = names.get(at).ok_or_else(|| {
            Failure::usage(format!("too many values: the fields are ({})", names.join(", ")))
        })?;
        let ty = field(&table.fields, name)?.ty.element();
        // As in CSV, `""` is an empty string. A bound cannot be null.
        let is_quoted = text == "\"\"";
        let ty = if at < values.len() && !is_quoted { ty } else { ty.required() };
        let text = if is_quoted { "" } else { text };
        Ok(ty.parse_text(text).map_err(|error| error.within(name))?)
    };
    let equal: Result<Vec<_>, _> = values.iter().enumerate().map(parse).collect();
    let mut query = Query::rows(equal?);
    if !options.any_of.is_empty() {
        let choices = options.any_of.iter().map(|text| parse((values.len(), text)));
        query.selection.equal.push(any_of(choices.collect::<Result<Vec<_>, _>>()?));
    }
    let bounded = query.selection.equal.len();
    let bound = |text: &Option<String>| text.as_ref().map(|text| parse((bounded, text)));
    query.selection.lower = bound(from).transpose()?.map_or(Bound::Unbounded, Bound::Included);
    query.selection.upper = bound(to).transpose()?.map_or(Bound::Unbounded, Bound::Excluded);
    (query.index, query.reverse) = (options.index.clone(), options.reverse);
    query.skip = options.skip;
    Ok(query)
}
