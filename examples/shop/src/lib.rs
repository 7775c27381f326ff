//! The business rules of an online store: stock, holds that expire, and checkout.
//!
//! Guarantees that every unit is free, held or sold, and that a checkout sells a whole cart or
//! nothing. Each item has its own tag, so only the checkout and the two lists cross shards. Out of
//! scope: payment, and a catalog that is too long for one page.

#[aspen_guest::component]
pub mod shop {
    use aspen_guest::{Table, context, timer};

    const CATALOG: &str = "catalog";

    #[derive(Table)]
    #[table(tag = catalog, key = item)]
    struct Listing {
        catalog: String,
        item: String,
    }

    /// An item's unit price and its stock.
    #[derive(Table, Default)]
    #[table(tag = item)]
    pub struct Product {
        pub item: String,
        pub cents: u32,
        pub free: u32,
        pub held: u32,
        pub sold: u64,
    }

    /// The units of one item in a cart.
    #[derive(Table)]
    #[table(tag = item, key = cart)]
    pub struct Hold {
        pub item: String,
        pub cart: String,
        pub units: u32,
        /// The expiry time in milliseconds since the Unix epoch.
        pub expires: u64,
    }

    /// A completed checkout. Each cart numbers its receipts from 1.
    #[derive(Table)]
    #[table(tag = cart, key = number)]
    pub struct Receipt {
        pub cart: String,
        pub number: u64,
        pub cents: u64,
    }

    /// Lists an item, sets its price and adds units.
    #[export(tag = item, cross_shard)]
    pub fn restock(item: String, cents: u32, units: u32) -> Result<Product, String> {
        Listing { catalog: CATALOG.into(), item: item.clone() }.upsert()?;
        let mut product = Product::get(&item).unwrap_or(Product { item, ..Product::default() });
        (product.free + product.held).checked_add(units).ok_or("too many units")?;
        (product.cents, product.free) = (cents, product.free + units);
        product.upsert()?;
        Ok(product)
    }

    /// Adds one unit to a cart. The cart's units of this item are released after `for_ms`.
    #[export(tag = item)]
    pub fn reserve(item: String, cart: String, for_ms: u32) -> Result<Hold, String> {
        let mut product = product(&item)?;
        product.free = product.free.checked_sub(1).ok_or(format!("{item} is sold out"))?;
        product.held += 1;
        product.update()?;
        let units = Hold::get(&item, &cart).map_or(1, |hold| hold.units + 1);
        let hold = Hold { item, cart, units, expires: context::time_ms() + u64::from(for_ms) };
        hold.upsert()?;
        let release = timer::call("release", (&hold.item, &hold.cart));
        timer::set(timer_name(&hold), hold.expires, release);
        Ok(hold)
    }

    /// Removes an item from a cart. Returns the number of units that became free.
    #[export(tag = item)]
    pub fn release(item: String, cart: String) -> Result<u32, String> {
        let Some(hold) = Hold::get(item, cart) else { return Ok(0) };
        let mut product = end_hold(&hold)?;
        product.free += hold.units;
        product.update()?;
        Ok(hold.units)
    }

    /// Sells everything in a cart.
    #[export(tag = cart, cross_shard)]
    pub fn checkout(cart: String) -> Result<Receipt, String> {
        let holds = holds(cart.clone());
        if holds.is_empty() {
            return Err("the cart is empty".into());
        }
        let mut receipt = Receipt { number: Receipt::next_id(&cart)?, cart, cents: 0 };
        for hold in holds {
            let (mut product, units) = (end_hold(&hold)?, u64::from(hold.units));
            product.sold += units;
            product.update()?;
            receipt.cents += units * u64::from(product.cents);
        }
        receipt.insert()?;
        Ok(receipt)
    }

    /// Returns every item. All subscribers share one evaluation.
    #[export(read_only, cross_shard)]
    pub fn products() -> Vec<Product> {
        Listing::scan(CATALOG).filter_map(|listing| Product::get(listing.item)).collect()
    }

    /// Returns the contents of a cart.
    #[export(tag = cart, read_only, cross_shard)]
    pub fn holds(cart: String) -> Vec<Hold> {
        Listing::scan(CATALOG).filter_map(|listing| Hold::get(listing.item, &cart)).collect()
    }

    fn product(item: &str) -> Result<Product, String> {
        Product::get(item).ok_or(format!("{item} is not in the catalog"))
    }

    /// Deletes a hold and its timer. The caller counts its units as free or sold.
    fn end_hold(hold: &Hold) -> Result<Product, String> {
        hold.remove();
        timer::cancel(timer_name(hold));
        let product = product(&hold.item)?;
        Ok(Product { held: product.held - hold.units, ..product })
    }

    fn timer_name(hold: &Hold) -> String {
        format!("{{{}}}/hold/{}", hold.item, hold.cart)
    }
}
