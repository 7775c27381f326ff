//! An order book: limit orders, price-time priority, matched in the call that places an order.
//!
//! Guarantees that the book is never crossed (every bid is below every ask) and that the quantities
//! bought and sold are equal. An order matches the best price first, then the oldest order, and
//! trades at the resting order's price. The log determines arrival order identically on every
//! replica. Out of scope: credit checks, other order types and self-trade prevention.

use aspen_guest::Table;

aspen_guest::function!({ world: "order-book", path: "wit" }, derive_serde);

const NAME_BYTES_MAX: usize = 64;
/// Maximum trades per call: two keys each, far below the 16,384 that a call may write.
const TRADES_MAX: usize = 200;
/// Maximum orders shown per side.
const SHOWN_MAX: u32 = 100;

#[derive(Table)]
#[table(tag = market, key = id)]
#[index(by_rank = (side, rank))]
struct Order {
    market: String,
    id: u64,
    trader: String,
    side: Side,
    price: u64,
    rank: u64,
    open: u64,
}

struct OrderBook;

impl Guest for OrderBook {
    fn place(
        market: String,
        trader: String,
        side: Side,
        price: u64,
        quantity: u64,
    ) -> Result<Placed, String> {
        if !(1..=NAME_BYTES_MAX).contains(&trader.len()) {
            return Err(format!("name must be 1 to {NAME_BYTES_MAX} bytes"));
        }
        if quantity == 0 {
            return Err("quantity must be at least 1".into());
        }
        let (id, mut trades, mut left) = (Order::next_id(&market)?, vec![], quantity);
        let other = if side == Side::Buy { Side::Sell } else { Side::Buy };
        let matching = Order::by_rank(&market).eq(other).range(..=rank(other, price));
        for maker in matching.take(TRADES_MAX) {
            let quantity = left.min(maker.open);
            trades.push(Trade { maker: maker.id, price: maker.price, quantity });
            if quantity == maker.open {
                maker.remove();
            } else {
                Order { open: maker.open - quantity, ..maker }.update()?;
            }
            left -= quantity;
            if left == 0 {
                break;
            }
        }
        let (open, refused) = if trades.len() == TRADES_MAX { (0, left) } else { (left, 0) };
        if open > 0 {
            Order { market, id, trader, side, price, rank: rank(side, price), open }.insert()?;
        }
        Ok(Placed { id, trades, resting: open, refused })
    }

    fn cancel(market: String, trader: String, id: u64) -> Result<u64, String> {
        let order = Order::get(market, id).ok_or(format!("order {id} is not in the book"))?;
        if order.trader != trader {
            return Err(format!("order {id} does not belong to {trader}"));
        }
        order.remove();
        Ok(order.open)
    }

    fn show(market: String, limit: u32) -> Result<Book, String> {
        let resting = |Order { id, trader, price, open, .. }| Resting { id, trader, price, open };
        let limit = limit.min(SHOWN_MAX) as usize;
        let best = |side: Side| Order::by_rank(&market).eq(side).take(limit).map(resting).collect();
        Ok(Book { buy: best(Side::Buy), sell: best(Side::Sell) })
    }
}

aspen_guest::export!(OrderBook);

/// Maps the best price on either side to the lowest rank.
fn rank(side: Side, price: u64) -> u64 {
    if side == Side::Buy { u64::MAX - price } else { price }
}

#[cfg(test)]
mod tests;
