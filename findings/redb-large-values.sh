#!/bin/sh
# redb 4.6.0: a value of exactly a power of two takes twice its size in the file.
#
# Seen with Rust 1.95.0: 32 values of 1 MiB take 64 MiB of pages, 32 values of 1 MiB less 1 KiB take 32 MiB. A large value
# stands alone in a run of pages whose length is a power of two, together with its key and some bytes of redb's own, so
# a value that fills such a run needs the next larger one. Expected: somewhat more than the size of the values, for
# either size. Remedy: cut large values into pieces that leave room for the key.
#
# Installs redb in a temporary folder and fills two databases. Exits with 0 if the output is still as described here,
# else with 1 and the difference. Needs cargo.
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
