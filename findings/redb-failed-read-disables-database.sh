#!/bin/sh
# redb 5.0.1: one failed read makes a database refuse all writes and uncached reads.
#
# Observed with Rust 1.95.0: the storage backend fails one read with EIO, in a read transaction that
# changes nothing, and works afterwards. A later read of the same key and a later write both fail
# with "Previous I/O error occurred", which no longer names the cause. The file is intact.
# Expected: only the transaction that met the error fails, since no write is in doubt.
# Workaround: treat any I/O error as a failure of the whole database, and open it again.
#
# Exits with 0 if the behavior reproduces. Requires cargo.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "failed-read"
version = "0.1.0"
edition = "2024"

[dependencies]
redb = "=5.0.1"
END
cat > src/main.rs <<'END'
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use redb::*;

const TABLE: TableDefinition<u64, u64> = TableDefinition::new("table");

/// A file in memory, whose next read fails once the flag is set.
#[derive(Clone, Debug, Default)]
struct Disk(Arc<Mutex<Vec<u8>>>, Arc<AtomicBool>);

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().len() as u64)
    }
    fn read(&self, at: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if self.1.swap(false, Relaxed) {
            return Err(std::io::Error::from_raw_os_error(5).into());
        }
        Ok(out.copy_from_slice(&self.0.lock().unwrap()[at as usize..][..out.len()]))
    }
    fn write(&self, at: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.lock().unwrap()[at as usize..][..data.len()].copy_from_slice(data))
    }
    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.0.lock().unwrap().resize(length as usize, 0))
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }
}

fn open(disk: &Disk) -> Database {
    Database::builder().set_cache_size(0).create_with_backend(disk.clone()).unwrap()
}

fn read(db: &Database) -> Result<Option<u64>, Error> {
    Ok(db.begin_read()?.open_table(TABLE)?.get(1)?.map(|value| value.value()))
}

fn write(db: &Database) -> Result<(), Error> {
    let transaction = db.begin_write()?;
    transaction.open_table(TABLE)?.insert(1, 7)?;
    Ok(transaction.commit()?)
}

fn main() {
    let disk = Disk::default();
    let db = open(&disk);
    write(&db).unwrap();
    disk.1.store(true, Relaxed);
    println!("failing read: {}", read(&db).unwrap_err());
    let later = (read(&db), write(&db));
    println!("later read and write: {later:?}");
    assert!(matches!(later, (Err(Error::PreviousIo), Err(Error::PreviousIo))));
    drop(db);
    assert_eq!(read(&open(&disk)).unwrap(), Some(7));
}
END
cargo run --quiet
