//! An outbox: a function takes orders, and a worker outside of the store delivers each of them.
//!
//! Guarantees that an order is delivered if and only if it was accepted, and is counted exactly
//! once no matter how often the worker is killed. The function and the worker
//! (`src/bin/outbox-worker.rs`) use the same keys. Out of scope: failed deliveries, which a worker
//! would retry or move to another key.

use aspen_guest::keys::Key;
use aspen_guest::store;

aspen_guest::function!({ world: "outbox", path: "wit" });

const NAME_BYTES_MAX: usize = 64;

struct Outbox;

impl Guest for Outbox {
    fn order(shop: String, item: String) -> Result<u64, String> {
        let keys = Keys::new(&shop)?;
        let number = store::get_u64(keys.ordered()).unwrap_or(0) + 1;
        store::put_u64(keys.ordered(), number);
        store::put(keys.orders().part(number), item);
        Ok(number)
    }

    fn report(shop: String) -> Result<Report, String> {
        let keys = Keys::new(&shop)?;
        let [ordered, delivered] =
            [keys.ordered(), keys.delivered()].map(|key| store::get_u64(key).unwrap_or(0));
        Ok(Report { ordered, delivered })
    }
}

aspen_guest::export!(Outbox);

/// The keys of one shop, which live on one shard.
pub struct Keys(Key);

impl Keys {
    /// Returns the keys of a shop.
    pub fn new(shop: &str) -> Result<Keys, String> {
        if shop.len() > NAME_BYTES_MAX {
            return Err(format!("name must be at most {NAME_BYTES_MAX} bytes"));
        }
        Key::try_tagged(shop).map(Keys).map_err(|error| error.to_string())
    }

    /// Prefix for orders, keyed by number. The value is the item.
    pub fn orders(&self) -> Key {
        self.0.clone().part("order")
    }

    /// The number of orders, 8 bytes.
    pub fn ordered(&self) -> Key {
        self.0.clone().part("ordered")
    }

    /// The number of deliveries, 8 bytes.
    pub fn delivered(&self) -> Key {
        self.0.clone().part("delivered")
    }
}

#[cfg(test)]
mod tests {
    use aspen_guest::testing::Harness;

    use super::*;

    #[test]
    fn orders_are_numbered_and_queued_for_delivery() {
        let mut shard = Harness::new();
        let mut order = |item: &str| shard.call(|| Outbox::order("s".into(), item.into()));
        assert_eq!((order("tea"), order("milk")), (Ok(1), Ok(2)));
        let report = shard.call(|| Outbox::report("s".into())).unwrap();
        assert_eq!((report.ordered, report.delivered), (2, 0));
        shard.call(|| Outbox::order("x".repeat(65), "tea".into())).unwrap_err();
    }
}
