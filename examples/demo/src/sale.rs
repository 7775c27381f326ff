//! A limited edition that more customers want than there are units, and a live query on its stock.

use std::sync::atomic::{AtomicU32, Ordering};

use aspen_client::{Client, ErrorKind, Val};

use crate::failure::Failure;

const ITEM: &str = "box set";

/// One in this many customers orders a unit.
const CUSTOMERS_PER_ORDER: usize = 8;

/// The units on sale, and the responses to the orders so far.
pub struct Sale {
    units: u32,
    sold: AtomicU32,
    refused: AtomicU32,
}

impl Sale {
    /// Stocks enough units for nine in ten orders.
    pub async fn open(client: &Client, customers: usize) -> Result<Sale, Failure> {
        let units = u32::try_from(customers / CUSTOMERS_PER_ORDER * 9 / 10)?;
        client.invoke("stock", "add", &[ITEM.into(), units.into()]).await?;
        println!("stock     {units} units of a made-up {ITEM}, in one row");
        Ok(Sale { units, sold: 0.into(), refused: 0.into() })
    }

    /// Orders a unit if the customer at this position wants one.
    pub async fn offer(&self, client: &Client, customer: usize) -> Result<(), Failure> {
        if !customer.is_multiple_of(CUSTOMERS_PER_ORDER) {
            return Ok(());
        }
        let counter = match client.invoke("stock", "sell", &[ITEM.into(), Val::U32(1)]).await {
            Ok(_) => &self.sold,
            Err(error) if error.kind() == ErrorKind::FunctionError => &self.refused,
            Err(error) => return Err(error.into()),
        };
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Follows the stock until it is sold out. Returns the number of updates.
    pub async fn follow(&self, client: &Client) -> Result<u32, Failure> {
        let mut levels = client.subscribe("stock", "left", &[ITEM.into()]);
        let mut last = self.units;
        let mut updates = 0;
        while last > 0 {
            last = match levels.recv().await.map(|reply| reply.value) {
                Ok(Some(Val::U32(left))) if left <= last => left,
                Err(error) if error.kind() == ErrorKind::Unavailable => continue,
                other => return Err(format!("the stock was {last}, and then {other:?}").into()),
            };
            updates += 1;
        }
        Ok(updates)
    }

    /// Fails unless exactly the units on sale were sold.
    pub fn check(&self) -> Result<(), Failure> {
        let [sold, refused] = [&self.sold, &self.refused].map(|it| it.load(Ordering::Relaxed));
        let summary = format!("sold {sold} of {} units, and refused {refused} orders", self.units);
        if sold != self.units {
            return Err(summary.into());
        }
        println!("stock     {summary}");
        Ok(())
    }
}
