//! Writes the Rust blocks of the pages as modules, which `tests/rust_blocks.rs` includes and runs.
//!
//! A block with a `main` or an `example` function becomes a module as it is. The other blocks of a
//! page are the body of one async function: the first block is in scope of all others, each of
//! which has a scope of its own. Functions for the cluster (`aspen_guest`) are left out: they are
//! compared with the output of `aspen new`.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The pages with Rust blocks, by the name of their module.
const PAGES: [(&str, &str); 3] =
    [("readme", "README.md"), ("client", "docs/client.md"), ("functions", "docs/functions.md")];

fn main() -> io::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let mut modules = String::new();
    for (name, page) in PAGES {
        let page = root.join(page);
        println!("cargo::rerun-if-changed={}", page.display());
        fs::write(out.join(format!("{name}.rs")), module(&fs::read_to_string(page)?))?;
        modules += &format!("#[path = \"{}/{name}.rs\"]\npub mod {name};\n", out.display());
    }
    // The typed client that a page declares as `mod bank`.
    let bank = root.join("tests/src/typed/bank.rs");
    println!("cargo::rerun-if-changed={}", bank.display());
    fs::copy(bank, out.join("bank.rs"))?;
    fs::write(out.join("pages.rs"), modules)
}

/// Returns the module of a page, with a function `run`.
fn module(page: &str) -> String {
    let fenced = page.split("\n```rust\n").skip(1).filter_map(|rest| rest.split_once("\n```"));
    let blocks: Vec<&str> = fenced.map(|(block, _)| block).collect();
    let mut whole = String::new();
    let mut body = String::new();
    for block in blocks.iter().filter(|block| !block.contains("aspen_guest::")) {
        if block.contains("fn main()") {
            whole += &format!(
                "{block}\npub fn run() -> Result<(), Box<dyn std::error::Error>> {{ main() }}\n"
            );
        } else if block.contains("async fn example(client: Client)") {
            whole += &format!(
                "{block}\npub async fn run(client: Client) -> Result<(), Box<dyn \
                 std::error::Error>> {{ example(client).await }}\n"
            );
        } else if body.is_empty() {
            body = format!("{block}\n");
        } else {
            body += &format!("{{\n{block}\n}}\n");
        }
    }
    if !body.is_empty() {
        whole += &format!(
            "pub async fn run() -> Result<(), Box<dyn std::error::Error>> {{\n{body}Ok(())\n}}\n"
        );
    }
    whole
}
