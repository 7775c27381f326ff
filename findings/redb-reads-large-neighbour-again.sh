#!/bin/sh
# redb 4.6.0: once the cache is full, each lookup of a missing key rereads the adjacent large value.
#
# Observed with Rust 1.95.0, 32 values of nearly 1 MiB and an 8 MiB cache. Looking up a key past the
# end 100 times initially reads 1 MiB. After a full table scan, the same lookups read 100 MiB.
# Expected: the most recently used page remains cached.
# Workaround: avoid looking up keys that are known to be missing.
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "large-neighbour"
version = "0.1.0"
edition = "2024"

[dependencies]
redb = "=4.6.0"
END
cat > src/main.rs <<'END'
use redb::{Database, ReadableDatabase, TableDefinition};

const VALUES: TableDefinition<u64, &[u8]> = TableDefinition::new("values");

/// Returns the bytes that this process has read (proc_pid_io(5)).
fn read_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/io").unwrap();
    text.split_whitespace().nth(1).unwrap().parse().unwrap()
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let database = Database::create("values.redb")?;
    let write = database.begin_write()?;
    for key in 0..32 {
        write.open_table(VALUES)?.insert(key, vec![7u8; (1 << 20) - 1024].as_slice())?;
    }
    write.commit()?;
    drop(database);
    for (cache, first_keys) in [("has room", 0), ("is full", 31)] {
        let database = Database::builder().set_cache_size(8 << 20).open("values.redb")?;
        let table = database.begin_read()?.open_table(VALUES)?;
        for key in 0..first_keys {
            table.get(key)?;
        }
        let before = read_bytes();
        for _ in 0..100 {
            assert!(table.get(99)?.is_none());
        }
        println!("the cache {cache}: 100 searches read {} MiB", (read_bytes() - before) >> 20);
    }
    Ok(())
}
END
# Without its assertions redb reads nothing when it opens a file.
cargo run --quiet --config profile.dev.debug-assertions=false > seen
cat seen
cat > described <<'END'
the cache has room: 100 searches read 1 MiB
the cache is full: 100 searches read 100 MiB
END
diff described seen
