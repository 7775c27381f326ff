//! The nine tables of the specification (clause 1.3). All but the items are tagged by warehouse.

use aspen_guest::{Decimal, Table, Timestamp};

#[derive(Table)]
#[table(tag = id)]
pub struct Warehouse {
    pub id: u32,
    pub name: String,
    pub street_1: String,
    pub street_2: String,
    pub city: String,
    pub state: String,
    pub zip: String,
    #[column(precision = 4, scale = 4)]
    pub tax: Decimal,
    #[column(precision = 12, scale = 2)]
    pub ytd: Decimal,
}

#[derive(Table)]
#[table(tag = warehouse, key = id)]
pub struct District {
    pub warehouse: u32,
    pub id: u32,
    pub name: String,
    pub street_1: String,
    pub street_2: String,
    pub city: String,
    pub state: String,
    pub zip: String,
    #[column(precision = 4, scale = 4)]
    pub tax: Decimal,
    #[column(precision = 12, scale = 2)]
    pub ytd: Decimal,
    pub next_order: u32,
}

#[derive(Table)]
#[table(tag = warehouse, key = (district, id))]
#[index(by_name = (district, last, first))]
pub struct Customer {
    pub warehouse: u32,
    pub district: u32,
    pub id: u32,
    pub first: String,
    pub middle: String,
    pub last: String,
    pub street_1: String,
    pub street_2: String,
    pub city: String,
    pub state: String,
    pub zip: String,
    pub phone: String,
    pub since: Timestamp,
    pub credit: String,
    #[column(precision = 12, scale = 2)]
    pub credit_limit: Decimal,
    #[column(precision = 4, scale = 4)]
    pub discount: Decimal,
    #[column(precision = 12, scale = 2)]
    pub balance: Decimal,
    #[column(precision = 12, scale = 2)]
    pub ytd_payment: Decimal,
    pub payments: u32,
    pub deliveries: u32,
    pub data: String,
}

/// A payment. The specification has no key for this table, so `id` comes from a sequence.
#[derive(Table)]
#[table(tag = warehouse, key = id)]
pub struct History {
    pub warehouse: u32,
    pub id: u64,
    pub district: u32,
    pub customer_warehouse: u32,
    pub customer_district: u32,
    pub customer: u32,
    pub date: Timestamp,
    #[column(precision = 6, scale = 2)]
    pub amount: Decimal,
    pub data: String,
}

/// An order that has not been delivered.
#[derive(Table)]
#[table(tag = warehouse, key = (district, order_id))]
pub struct NewOrder {
    pub warehouse: u32,
    pub district: u32,
    pub order_id: u32,
}

#[derive(Table)]
#[table(tag = warehouse, key = (district, id))]
#[index(by_customer = (district, customer))]
pub struct Orders {
    pub warehouse: u32,
    pub district: u32,
    pub id: u32,
    pub customer: u32,
    pub entered: Timestamp,
    pub carrier: Option<u32>,
    pub line_count: u32,
    pub all_local: bool,
}

#[derive(Table)]
#[table(tag = warehouse, key = (district, order_id, number))]
pub struct OrderLine {
    pub warehouse: u32,
    pub district: u32,
    pub order_id: u32,
    pub number: u32,
    pub item: u32,
    pub supplier: u32,
    pub delivered: Option<Timestamp>,
    pub quantity: u32,
    #[column(precision = 6, scale = 2)]
    pub amount: Decimal,
    pub district_info: String,
}

/// The catalog. Each shard has a copy, so that an order stays on one shard.
#[derive(Table)]
#[table(replicated, key = id)]
pub struct Item {
    pub id: u32,
    pub image: u32,
    pub name: String,
    #[column(precision = 5, scale = 2)]
    pub price: Decimal,
    pub data: String,
}

#[derive(Table)]
#[table(tag = warehouse, key = item)]
pub struct Stock {
    pub warehouse: u32,
    pub item: u32,
    pub quantity: u32,
    pub dist_01: String,
    pub dist_02: String,
    pub dist_03: String,
    pub dist_04: String,
    pub dist_05: String,
    pub dist_06: String,
    pub dist_07: String,
    pub dist_08: String,
    pub dist_09: String,
    pub dist_10: String,
    pub ytd: u32,
    pub order_count: u32,
    pub remote_count: u32,
    pub data: String,
}
