//! Delivers a shop's orders: `outbox-worker SHOP TICKET`, where `TICKET` is the path to a ticket.
//!
//! In this example, delivery means printing a line. A worker killed between printing and committing
//! prints the line again, so it includes the order number. The stored count includes each order
//! exactly once. Only one worker is active at a time.

use std::error::Error;
use std::time::Duration;

use aspen_client::{Client, Consumer, ConsumerOptions, KeyRange, WatchFrom};
use outbox::Keys;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [shop, ticket] = &arguments[..] else {
        return Err("usage: outbox-worker SHOP TICKET".into());
    };
    let keys = Keys::new(shop)?;
    let client = Client::connect(&std::fs::read_to_string(ticket)?).await?;
    let (start, end) = keys.orders().bounds_below();
    let orders = KeyRange { start: start.into(), end: Some(end.into()) };
    // Orders placed before the first worker started are also delivered.
    let takeover = Duration::from_secs(1);
    let options = ConsumerOptions::default().from(WatchFrom::Start).takeover_timeout(takeover);
    let mut consumer = client.consumer(shop, orders, options)?;
    loop {
        if let Err(error) = deliver(&client, &mut consumer, &keys).await {
            eprintln!("outbox-worker: {error}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Delivers the orders of the next change set.
async fn deliver(
    client: &Client,
    consumer: &mut Consumer,
    keys: &Keys,
) -> Result<(), Box<dyn Error>> {
    let set = consumer.recv().await?;
    for order in &set.changes {
        let item = order.after.as_ref().and_then(|after| after.value.as_ref());
        let item =
            item.map_or_else(Default::default, |item| String::from_utf8_lossy(item.as_ref()));
        println!("{} {item}", order.key);
    }
    let seen = client.get(keys.delivered()).await?;
    let before = seen.as_ref().and_then(|seen| seen.value.as_ref().try_into().ok());
    let delivered = before.map_or(0, u64::from_le_bytes) + set.changes.len() as u64;
    let count = client.transaction().expect(keys.delivered(), &seen);
    let count = count.put(keys.delivered(), delivered.to_le_bytes());
    consumer.commit(count).await?;
    Ok(())
}
