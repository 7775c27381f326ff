#!/bin/sh
# redb 5.0.1: a read-only open reports a recoverable database as corrupt.
#
# Observed with Rust 1.95.0: a power failure tears a commit, and a second one interrupts the repair.
# At one point during the repair, the file is marked as clean but its header still holds the torn
# commit. A read-only open with the integrity check then fails with "Committed trees are corrupted",
# although a writable open of the same file recovers all committed data.
# Expected: `RepairAborted`, as at the other points of the repair.
# Workaround: try a writable open before treating the file as corrupt.
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "interrupted-repair"
version = "0.1.0"
edition = "2024"

[dependencies]
redb = "=5.0.1"
END
cat > src/main.rs <<'END'
use std::sync::{Arc, Mutex};

use redb::*;

const TABLE: TableDefinition<u64, u64> = TableDefinition::new("table");

/// A file in memory, and a copy of it as of each sync.
#[derive(Debug)]
struct Disk(Mutex<Vec<u8>>, Arc<Mutex<Vec<Vec<u8>>>>);

fn disk(image: &[u8]) -> Disk {
    Disk(Mutex::new(image.to_vec()), Arc::default())
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().len() as u64)
    }
    fn read(&self, at: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(out.copy_from_slice(&self.0.lock().unwrap()[at as usize..][..out.len()]))
    }
    fn write(&self, at: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.lock().unwrap()[at as usize..][..data.len()].copy_from_slice(data))
    }
    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.0.lock().unwrap().resize(length as usize, 0))
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.1.lock().unwrap().push(self.0.lock().unwrap().clone()))
    }
}

fn main() -> Result<(), Error> {
    let (mut builder, file) = (Database::builder(), disk(&[]));
    builder.set_check_integrity_on_open(true);
    let synced = file.1.clone();
    let database = builder.create_with_backend(file)?;
    let commit = |value: u64| -> Result<Vec<u8>, Error> {
        let write = database.begin_write()?;
        write.open_table(TABLE)?.insert(0, value)?;
        write.commit()?;
        Ok(synced.lock().unwrap().pop().unwrap())
    };
    // Only the first sector of the second commit reaches the disk.
    let mut torn = commit(1)?;
    torn[..512].copy_from_slice(&commit(2)?[..512]);

    let file = disk(&torn);
    let synced = file.1.clone();
    let _repaired = builder.create_with_backend(file)?;
    for image in synced.lock().unwrap().iter() {
        let read_only = builder.open_read_only_with_backend(disk(image)).err();
        let writable = builder.create_with_backend(disk(image))?;
        let value = writable.begin_read()?.open_table(TABLE)?.get(0)?.unwrap().value();
        println!("writable: {value}; read-only: {read_only:?}");
    }
    Ok(())
}
END
cargo run --quiet > seen
cat seen
cat > described <<'END'
writable: 1; read-only: Some(RepairAborted)
writable: 1; read-only: Some(Storage(Corrupted("Committed trees are corrupted")))
writable: 1; read-only: Some(RepairAborted)
END
uniq seen | diff described -
