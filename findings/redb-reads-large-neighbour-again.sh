#!/bin/sh
# redb 4.6.0: once its cache is full, each search for a missing key reads the large value beside that key again.
#
# Seen with Rust 1.95.0: a table has 32 values of nearly 1 MiB, and the cache has 8 MiB. 100 searches for one key behind the
# last read 1 MiB of the file while the cache has room. After one pass over the table the same searches read 100 MiB,
# although nothing else is read between them. Expected: the page that was used last stays in a cache of eight times its size.
# Remedy: do not search a table of large values for keys that are known to be missing.
#
# Installs redb in a temporary folder and counts the bytes that it reads. Exits with 0 if the output is still as described
# here, else with 1 and the difference. Needs cargo.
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
