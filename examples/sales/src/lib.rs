//! Records purchases in a table, for `make demo`.
//!
//! Guarantees that each purchase adds one row, even if an identical one exists. The host also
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
    fn record_purchases(customer: String, bought: Vec<(String, u32, u64)>) -> Result<(), String> {
        for (date, cds, cents) in bought {
            let id = Purchase::next_id(&customer)?;
            Purchase { customer: customer.clone(), id, date, cds, cents }.insert()?;
        }
        Ok(())
    }
}

aspen_guest::export!(Sales);
