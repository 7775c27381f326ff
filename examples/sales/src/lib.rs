//! Records purchases in a table, for `make demo`.
//!
//! Guarantees that each call adds one row, even if an identical purchase exists. The host also
//! maintains the indexes that other components declare, such as that of `examples/sales-report`.

use aspen_guest::Table;

aspen_guest::function!({ world: "sales", path: "wit" });

#[derive(Table)]
#[table(tag = customer, key = id)]
struct Purchase {
    customer: String,
    id: u64,
    date: String,
    cds: u32,
    cents: u64,
}

struct Sales;

impl Guest for Sales {
    fn record_purchase(
        customer: String,
        date: String,
        cds: u32,
        cents: u64,
    ) -> Result<u64, String> {
        let id = Purchase::next_id(&customer)?;
        Purchase { customer, id, date, cds, cents }.insert()?;
        Ok(id)
    }
}

aspen_guest::export!(Sales);
