//! Measures many clients connecting concurrently, with a shared ticket and with one ticket each.

use std::time::{Duration, Instant};

use aspen_client::Client;
use futures::future::join_all;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load;

const CLIENTS: usize = 256;

/// Measures clients with a shared ticket and clients with individual tickets, in alternating runs.
pub fn measure(time: Duration) -> Result<(), Failure> {
    println!("\n{CLIENTS} clients connecting concurrently: {}", load::THREE_NODES);
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    cluster.run(&["auth", "role", "writer", "write:key-*"])?;
    let add =
        |number| cluster.run(&["auth", "add", &format!("client{number}"), "--role", "writer"]);
    let own = (0..CLIENTS).map(add).collect::<Result<Vec<_>, _>>()?;
    let shared = vec![own[0].clone(); CLIENTS];
    for (what, tickets) in [("put, a ticket each", &own), ("put, one ticket", &shared)].repeat(2) {
        let (runtime, tickets) = (load::client_runtime()?, tickets.clone());
        runtime.block_on(runtime.spawn(start_and_put(what, tickets, time)))??;
    }
    cluster.stop()
}

async fn start_and_put(what: &str, tickets: Vec<String>, time: Duration) -> Result<(), Failure> {
    let begun = Instant::now();
    let start = |ticket: String| async move {
        let client = Client::connect(&ticket).await.ok()?;
        client.put("key-first", "").await.is_ok().then_some(client)
    };
    let clients: Vec<Client> =
        join_all(tickets.into_iter().map(start)).await.into_iter().flatten().collect();
    let how = format!("first puts in {:.1?}, {} failed", begun.elapsed(), CLIENTS - clients.len());
    load::print(what, CLIENTS, &how, &load::run_each(clients.clone(), load::put, time).await?);
    join_all(clients.iter().map(Client::close)).await;
    Ok(())
}
