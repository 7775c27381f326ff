//! The README's example, which `make demo` runs. Guarantees that no more is sold than was added.

#[aspen_guest::component]
pub mod stock {
    use aspen_guest::Table;

    #[derive(Table)]
    #[table(tag = item)]
    struct Stock {
        item: String,
        units: u32,
    }

    /// Never oversells, however many clients call it at once.
    #[export(tag = item)]
    pub fn sell(item: String, units: u32) -> Result<(), String> {
        let units = left(item.clone()).checked_sub(units).ok_or("sold out")?;
        Ok(Stock { item, units }.update()?)
    }

    #[export(tag = item, read_only)]
    pub fn left(item: String) -> u32 {
        Stock::get(item).map_or(0, |stock| stock.units)
    }

    /// Puts a new item on sale.
    #[export(tag = item)]
    pub fn add(item: String, units: u32) -> Result<(), String> {
        Ok(Stock { item, units }.insert()?)
    }
}
