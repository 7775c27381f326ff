#!/bin/sh
# redb 4.6.0: a value whose size is a power of two uses twice that much disk space.
#
# Observed with Rust 1.95.0: 32 values of 1 MiB use 64 MiB, but 32 values of 1,023 KiB use 32 MiB. A
# large value is stored with its key and a header in an allocation rounded up to a power of two.
# Expected: a small overhead in both cases.
# Workaround: split large values into chunks that leave space for the key.
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "large-values"
version = "0.1.0"
edition = "2024"

[dependencies]
redb = "=4.6.0"
END
cat > src/main.rs <<'END'
use redb::{Database, TableDefinition};

const VALUES: TableDefinition<u64, &[u8]> = TableDefinition::new("values");

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for size in [(1 << 20) - 1024, 1 << 20] {
        let database = Database::create(format!("{size}.redb"))?;
        let write = database.begin_write()?;
        {
            let mut table = write.open_table(VALUES)?;
            for key in 0..32 {
                table.insert(key, vec![7u8; size].as_slice())?;
            }
        }
        write.commit()?;
        let stats = database.begin_write()?.stats()?;
        let pages = stats.allocated_pages() * stats.page_size() as u64;
        println!("32 values of {size} bytes: {} MiB of pages", pages >> 20);
    }
    Ok(())
}
END
cargo run --quiet > seen
cat seen
cat > described <<'END'
32 values of 1047552 bytes: 32 MiB of pages
32 values of 1048576 bytes: 64 MiB of pages
END
diff described seen
