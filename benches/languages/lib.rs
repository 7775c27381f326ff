//! The functions of `benches/suite/languages.py`, in Rust.

#[aspen_guest::component]
pub mod app {
    use std::collections::BTreeMap;

    use aspen_guest::Table;

    #[derive(Table)]
    #[table(tag = bank, key = id)]
    pub struct Account {
        bank: String,
        id: u64,
        balance: i64,
    }

    #[derive(Table)]
    #[table(tag = shop, key = id)]
    pub struct Line {
        shop: String,
        id: u64,
        item: String,
        color: String,
        size: String,
        note: Option<String>,
        units: u32,
        cents: u32,
        paid: bool,
        labels: Vec<String>,
    }

    #[export(tag = bank)]
    pub fn transfer(bank: String, source: u64, target: u64, amount: i64) -> Result<i64, String> {
        let mut from = Account::get(&bank, source).ok_or("no such account")?;
        let mut to = Account::get(&bank, target).ok_or("no such account")?;
        from.balance -= amount;
        to.balance += amount;
        from.update()?;
        to.update()?;
        Ok(from.balance)
    }

    #[export(tag = shop, read_only)]
    pub fn page(shop: String, limit: u32) -> Vec<Line> {
        Line::scan(&shop).page(limit as _).0
    }

    #[export(tag = shop, read_only)]
    pub fn tally(shop: String, count: u32) -> u32 {
        let mut totals = BTreeMap::new();
        for number in 0..count {
            *totals.entry(format!("{shop}-{}", number % 101)).or_insert(0) += number;
        }
        totals.into_values().max().unwrap_or(0)
    }
}
