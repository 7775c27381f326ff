//! Queries the table of `examples/sales` by price, for `make demo`.
//!
//! This declaration of the table has an index, so uploading the component builds it online.

use aspen_guest::Table;

aspen_guest::function!({ world: "sales-report", path: "wit" });

#[derive(Table)]
#[table(tag = customer, key = id)]
#[index(by_price = (desc(cents), date))]
struct Purchase {
    customer: String,
    id: u64,
    date: String,
    cds: u32,
    cents: u64,
}

struct Report;

impl Guest for Report {
    fn largest(customer: String, limit: u8) -> Vec<(String, u64)> {
        Purchase::by_price(customer).take(limit.into()).map(|it| (it.date, it.cents)).collect()
    }
}

aspen_guest::export!(Report);
