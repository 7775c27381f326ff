//! Inventory with timed reservations, which are confirmed, released or left to expire.
//!
//! Guarantees that `free + reserved + sold` equals the quantity restocked and that nothing is sold
//! twice. Reservations expire by log time, which is identical on every replica. An expired
//! reservation cannot be confirmed, and its units go to the next one. Out of scope: multi-item
//! orders, which need a cross-shard function.

use aspen_guest::{Table, context};

aspen_guest::function!({ world: "inventory", path: "wit" });

const NAME_BYTES_MAX: usize = 64;
/// Maximum reservations released per call: two keys each, far below the 16,384 that a call may
/// write.
const GIVEN_BACK_MAX: usize = 300;

#[derive(Table)]
#[table(tag = item)]
struct Stock {
    item: String,
    /// All units ever restocked.
    units: u64,
}

#[derive(Table)]
#[table(tag = item, key = order)]
#[index(by_expiry = (is_sold, until_ms))]
#[sum(units = is_sold, of = units)]
struct Reservation {
    item: String,
    order: String,
    units: u64,
    until_ms: u64,
    is_sold: bool,
}

struct Inventory;

impl Guest for Inventory {
    fn restock(item: String, units: u64) -> Result<Levels, String> {
        let mut stock = Stock::get(&item).unwrap_or(Stock { item, units: 0 });
        stock.units = stock.units.checked_add(units).ok_or("unit count would overflow")?;
        stock.upsert()?;
        Self::show(stock.item)
    }

    fn reserve(item: String, order: String, units: u64, for_ms: u64) -> Result<u64, String> {
        if !(1..=NAME_BYTES_MAX).contains(&order.len()) {
            return Err(format!("order must be 1 to {NAME_BYTES_MAX} bytes"));
        }
        Self::give_back(item.clone())?;
        if let Some(before) = Reservation::get(&item, &order) {
            let is_retry = !before.is_sold && before.units == units;
            return is_retry.then_some(before.until_ms).ok_or(format!("order {order} exists"));
        }
        let free = levels(&item, 0).free;
        if units == 0 || units > free {
            return Err(format!("{units} requested, {free} available"));
        }
        let until_ms = context::time_ms().saturating_add(for_ms);
        Reservation { item, order, units, until_ms, is_sold: false }.insert()?;
        Ok(until_ms)
    }

    fn confirm(item: String, order: String) -> Result<Levels, String> {
        match Reservation::get(&item, &order).ok_or(format!("nothing is reserved for {order}"))? {
            Reservation { is_sold: true, .. } => {}
            Reservation { until_ms, .. } if until_ms <= context::time_ms() => {
                return Err(format!("the reservation for {order} has expired"));
            }
            reserved => Reservation { is_sold: true, ..reserved }.update()?,
        }
        Self::show(item)
    }

    fn release(item: String, order: String) -> Result<bool, String> {
        match Reservation::get(item, &order) {
            Some(Reservation { is_sold: true, .. }) => Err(format!("order {order} is sold")),
            found => Ok(found.is_some_and(|reservation| reservation.remove())),
        }
    }

    fn show(item: String) -> Result<Levels, String> {
        Ok(levels(&item, expired(&item).iter().map(|reservation| reservation.units).sum()))
    }

    fn give_back(item: String) -> Result<u32, String> {
        Ok(expired(&item).iter().map(|reservation| u32::from(reservation.remove())).sum())
    }
}

aspen_guest::export!(Inventory);

/// Returns an item's levels, counting `expired` units as free although they are still reserved.
fn levels(item: &str, expired: u64) -> Levels {
    let units = |is_sold: bool| Reservation::units(item).eq(is_sold).sum() as u64;
    let (reserved, sold) = (units(false) - expired, units(true));
    let free = Stock::get(item).map_or(0, |stock| stock.units) - reserved - sold;
    Levels { free, reserved, sold }
}

fn expired(item: &str) -> Vec<Reservation> {
    let now = context::time_ms();
    Reservation::by_expiry(item).eq(false).range(..=now).take(GIVEN_BACK_MAX).collect()
}

#[cfg(test)]
mod tests;
