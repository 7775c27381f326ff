//! The Rust project template: a crate, with the SDK vendored in `aspen/`.
//!
//! `lock.rs` pins its dependency versions.

use super::lock::lock;
use super::template::Template;

/// Embeds files from this repository. Each file keeps its relative path under `aspen/`.
macro_rules! files {
    ($($path:literal,)*) => {
        &[
            ("guest-sdk/Cargo.toml", SDK_MANIFEST.as_bytes()),
            ("guest-sdk/macros/Cargo.toml", MACROS_MANIFEST.as_bytes()),
            ("guest-sdk/tables/Cargo.toml", TABLES_MANIFEST.as_bytes()),
            $(($path, include_bytes!(concat!("../../../../", $path)))),*
        ]
    };
}

/// The files of the SDK, by their path inside `aspen/`.
const SDK: &[(&str, &[u8])] = files![
    "guest-sdk/wit/aspen.wit",
    "guest-sdk/macros/src/column.rs",
    "guest-sdk/macros/src/component.rs",
    "guest-sdk/macros/src/lib.rs",
    "guest-sdk/macros/src/shape.rs",
    "guest-sdk/macros/src/table.rs",
    "guest-sdk/macros/src/types.rs",
    "guest-sdk/src/alloc.rs",
    "guest-sdk/src/context.rs",
    "guest-sdk/src/imports.rs",
    "guest-sdk/src/keys.rs",
    "guest-sdk/src/lib.rs",
    "guest-sdk/src/panic.rs",
    "guest-sdk/src/prefix.rs",
    "guest-sdk/src/random.rs",
    "guest-sdk/src/range.rs",
    "guest-sdk/src/record.rs",
    "guest-sdk/src/store.rs",
    "guest-sdk/src/table.rs",
    "guest-sdk/src/table/codec.rs",
    "guest-sdk/src/table/column.rs",
    "guest-sdk/src/table/projection.rs",
    "guest-sdk/src/table/row.rs",
    "guest-sdk/src/table/select.rs",
    "guest-sdk/src/testing.rs",
    "guest-sdk/src/testing/engine.rs",
    "guest-sdk/src/testing/faults.rs",
    "guest-sdk/src/testing/faults/client.rs",
    "guest-sdk/src/testing/faults/random.rs",
    "guest-sdk/src/testing/faults/sim.rs",
    "guest-sdk/src/testing/faults/world.rs",
    "guest-sdk/src/testing/harness.rs",
    "guest-sdk/src/testing/host.rs",
    "guest-sdk/src/testing/limits.rs",
    "guest-sdk/src/testing/tables.rs",
    "guest-sdk/src/testing/wire.rs",
    "guest-sdk/src/testing/world.rs",
    "guest-sdk/src/timer.rs",
    "guest-sdk/src/value.rs",
    "guest-sdk/tables/src/cbor.rs",
    "guest-sdk/tables/src/cbor/de.rs",
    "guest-sdk/tables/src/cbor/ser.rs",
    "guest-sdk/tables/src/cbor/token.rs",
    "guest-sdk/tables/src/codec.rs",
    "guest-sdk/tables/src/component.rs",
    "guest-sdk/tables/src/cursor.rs",
    "guest-sdk/tables/src/descriptor.rs",
    "guest-sdk/tables/src/error.rs",
    "guest-sdk/tables/src/evolve.rs",
    "guest-sdk/tables/src/guest.rs",
    "guest-sdk/tables/src/guest/selections.rs",
    "guest-sdk/tables/src/layout.rs",
    "guest-sdk/tables/src/lib.rs",
    "guest-sdk/tables/src/limits.rs",
    "guest-sdk/tables/src/merge.rs",
    "guest-sdk/tables/src/replicated.rs",
    "guest-sdk/tables/src/row.rs",
    "guest-sdk/tables/src/scalar.rs",
    "guest-sdk/tables/src/scans.rs",
    "guest-sdk/tables/src/schema.rs",
    "guest-sdk/tables/src/select.rs",
    "guest-sdk/tables/src/shadow.rs",
    "guest-sdk/tables/src/store.rs",
    "guest-sdk/tables/src/tuple.rs",
    "guest-sdk/tables/src/types.rs",
    "guest-sdk/tables/src/value.rs",
    "guest-sdk/tables/src/write.rs",
];

const SDK_MANIFEST: &str = r#"[package]
name = "aspen-guest"
version = "0.1.0"
edition = "2024"
license = "MIT OR Apache-2.0"
publish = false

[dependencies]
aspen-guest-macros = { path = "macros" }
aspen-tables = { path = "tables" }
wit-bindgen = "0.64"
serde = { version = "1", features = ["derive"] }
serde_json = { version = "1", features = ["float_roundtrip"] }
"#;

const MACROS_MANIFEST: &str = r#"[package]
name = "aspen-guest-macros"
version = "0.1.0"
edition = "2024"
license = "MIT OR Apache-2.0"
publish = false

[lib]
proc-macro = true

[dependencies]
heck = "0.5"
proc-macro2 = "1"
quote = "1"
syn = { version = "2", features = ["full"] }
"#;

const TABLES_MANIFEST: &str = r#"[package]
name = "aspen-tables"
version = "0.1.0"
edition = "2024"
license = "MIT OR Apache-2.0"
publish = false

[dependencies]
rust_decimal = { version = "1", default-features = false, features = ["serde", "std"] }
chrono = { version = "0.4", default-features = false, features = ["serde", "std"] }
uuid = { version = "1", default-features = false, features = ["serde", "std"] }
serde = { version = "1", features = ["derive"] }
serde_json = { version = "1", features = ["float_roundtrip"] }
"#;

const MANIFEST: &str = r#"[package]
name = "NAME"
version = "0.1.0"
edition = "2024"
publish = false

[lib]
crate-type = ["cdylib", "rlib"]

[dependencies]
aspen-guest = { path = "aspen/guest-sdk" }
serde = { version = "1", features = ["derive"] }

[workspace]
exclude = ["aspen"]
"#;

const CODE: &str = r#"//! Named counters. Run the tests with `aspen test`.

#[aspen_guest::component]
pub mod functions {
    use aspen_guest::store;

    /// Adds `amount` to the named counter and returns the new value.
    #[export(tag = name)]
    pub fn add(name: String, amount: u64) -> Result<u64, String> {
        let sum = store::get_u64(&name).unwrap_or(0).checked_add(amount).ok_or("overflow")?;
        store::put_u64(&name, sum);
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use aspen_guest::testing::Harness;

    use super::functions::*;

    #[test]
    fn counter_increments() {
        let mut shard = Harness::new();
        assert_eq!(shard.invoke(add, ("hits".into(), 2)), Ok(2));
        assert_eq!(shard.invoke(add, ("hits".into(), 3)), Ok(5));
    }

    #[test]
    fn overflow_changes_nothing() {
        let mut shard = Harness::new();
        assert_eq!(shard.invoke(add, ("hits".into(), 2)), Ok(2));
        assert!(shard.invoke(add, ("hits".into(), u64::MAX)).is_err());
        assert_eq!(shard.invoke(add, ("hits".into(), 0)), Ok(2));
    }
}
"#;

/// Returns the files of the crate `name`.
pub(super) fn template(name: &str) -> Template {
    let own = [
        ("Cargo.toml".into(), MANIFEST.into()),
        ("src/lib.rs".into(), CODE.into()),
        (".gitignore".into(), "target\n*.wasm\n".into()),
        ("Cargo.lock".into(), lock(name, SDK_MANIFEST)),
    ];
    let component = format!("{}.wasm", name.replace('-', "_"));
    Template { own: own.into(), sdk_directory: "aspen", sdk: SDK, component }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::SDK;

    #[test]
    fn template_has_every_source_file_of_the_sdk() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let crates = ["guest-sdk", "guest-sdk/macros", "guest-sdk/tables"];
        let mut pending = Vec::from_iter(crates.map(|name| format!("{name}/src")));
        while let Some(path) = pending.pop() {
            if root.join(&path).is_dir() {
                for entry in root.join(&path).read_dir().unwrap() {
                    pending.push(format!("{path}/{}", entry.unwrap().file_name().display()));
                }
            } else {
                assert!(SDK.iter().any(|(listed, _)| *listed == path), "add {path} to `SDK`");
            }
        }
    }
}
