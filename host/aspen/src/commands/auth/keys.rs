//! Offline generation of keys and tickets.

use std::path::Path;

use aspen_net::{PeerAddr, Relay, Secret, Ticket};
use aspen_node::{Directory, DirectoryError, secret_file};
use aspen_store::directory_of;

use crate::commands::common::connect::{read_secret, read_ticket};
use crate::failure::Failure;

/// Returns the text of a ticket.
pub fn ticket(
    cluster: u128,
    mut nodes: Vec<PeerAddr>,
    secret: Option<Secret>,
    relay: Option<&Relay>,
) -> Result<String, Failure> {
    nodes.truncate(aspen_net::limits::TICKET_NODES_MAX);
    let ticket = Ticket::new(cluster, nodes, secret);
    ticket.map(|ticket| ticket.with_relay(relay.cloned()).to_string()).map_err(Failure::other)
}

/// Generates a secret key in a new file and returns the public key.
pub fn new_key(file: &Path) -> Result<String, Failure> {
    if file.exists() {
        let message = format!("{} already exists; refusing to overwrite it", file.display());
        return Err(Failure::other(message));
    }
    // If the directory cannot be created, the write below fails.
    let _ = std::fs::create_dir_all(directory_of(file));
    let secret = secret_file(file).map_err(Failure::other)?;
    Ok(secret.public().to_string())
}

/// Adds the secret key from `key_file` to a ticket.
pub fn complete(text: &str, key_file: &Path) -> Result<String, Failure> {
    let secret = read_secret(key_file)?;
    let without = read_ticket(text)?;
    if without.secret().is_some() {
        return Err(Failure::other("the ticket already contains a secret key and is ready to use"));
    }
    ticket(without.cluster(), without.nodes().to_vec(), Some(secret), without.relay())
}

/// Returns an administrator's ticket for a stopped node.
pub fn rescue(data: &Path) -> Result<String, Failure> {
    let directory = Directory::open_existing(data).map_err(|error| match error {
        DirectoryError::InUse { .. } => Failure::other(format!("{error}: stop the node first")),
        error => Failure::other(error),
    })?;
    let mut identity = directory.identity().map_err(Failure::other)?;
    let secret = Secret::generate();
    identity.rescuer = Some(secret.public());
    directory.save(&identity).map_err(Failure::other)?;
    eprintln!("start the node now; this ticket grants administrator access until the next restart");
    ticket(identity.cluster, vec![identity.address], Some(secret), identity.relay.as_ref())
}
