//! `aspen data import` of the output of `pg_dump`: writes the rows of all its tables.
//!
//! Guarantees that the command succeeds only if every row of every table is written, unless a table
//! is excluded. Out of scope: creating the tables (`aspen new --from-dump`).

use std::io::BufRead;

use aspen_client::Client;
use aspen_import::read_all_tables;
use serde_json::json;

use super::Import;
use crate::commands::common::rows::{RowImport, Totals};
use crate::failure::Failure;
use crate::print::{Table, print_json, print_line};

/// Writes the valid rows and reports the others.
pub async fn run(
    client: &Client,
    dump: Box<dyn BufRead + Send>,
    options: &Import,
) -> Result<(), Failure> {
    if options.if_absent {
        return Err(Failure::usage("to resume the import of a dump, use --upsert"));
    }
    let tables = client.tables().list().await?;
    let excluded = options.exclude_table.clone();
    let Import { file, upsert, dry_run, json, .. } = options;
    let import = RowImport { file, upsert: *upsert, dry_run: *dry_run, json: *json };
    let totals =
        import.run(client, move |read| read_all_tables(dump, &tables, &excluded, read)).await?;

    let name = import.outcome();
    let all = Totals::sum(&totals);
    if *json {
        let mut tables = serde_json::Map::new();
        for (table, Totals { written, rejected }) in &totals {
            tables.insert(table.clone(), json!({ name: written, "rejected": rejected }));
        }
        print_json(&json!({ name: all.written, "rejected": all.rejected, "tables": tables }))?;
    } else {
        let mut table = Table::new(&format!("table, >{name}, >rejected"));
        for (name, Totals { written, rejected }) in &totals {
            table.row(&[name, written, rejected]);
        }
        table.print()?;
        print_line(&format!("{} rows {name}, {} rejected", all.written, all.rejected))?;
    }
    import.check(all)
}
