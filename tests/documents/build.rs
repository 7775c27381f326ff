//! Converts the Rust blocks in `docs/guides` to modules, which `tests/rust_blocks.rs` runs.
//!
//! A block that defines `main` or `example` is included verbatim, and that function is called.
//! Any other block becomes the body of an async function with a connected `client`.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

const SIGNATURE: &str =
    "pub async fn run(client: aspen_client::Client) -> Result<(), Box<dyn std::error::Error>>";

fn main() -> io::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let guides = root.join("docs/guides");
    println!("cargo::rerun-if-changed={}", guides.display());
    let mut pages = fs::read_dir(guides)?.collect::<io::Result<Vec<_>>>()?;
    pages.sort_by_key(fs::DirEntry::file_name);
    let (mut modules, mut calls) = (String::new(), String::new());
    for page in pages.iter().filter(|page| page.path().extension() == Some("md".as_ref())) {
        let text = fs::read_to_string(page.path())?;
        let page = page.file_name().to_string_lossy().replace(['-', '.'], "_");
        let blocks = text.split("\n```rust\n").skip(1).filter_map(|rest| rest.split_once("\n```"));
        for (number, (block, _)) in (1..).zip(blocks) {
            let name = format!("{page}_{number}");
            fs::write(out.join(format!("{name}.rs")), module(block))?;
            modules += &format!("#[path = \"{}/{name}.rs\"]\npub mod {name};\n", out.display());
            calls += &format!(
                "Box::pin({name}::run(client.clone())).await\
                 .map_err(|error| format!(\"{name}: {{error}}\"))?;\n"
            );
        }
    }
    // The typed client that a page declares as `mod bank`.
    let bank = root.join("tests/src/typed/bank.rs");
    println!("cargo::rerun-if-changed={}", bank.display());
    fs::copy(bank, out.join("bank.rs"))?;
    fs::write(out.join("pages.rs"), format!("{modules}{SIGNATURE} {{\n{calls}Ok(())\n}}\n"))
}

/// Wraps a block in a module with a `run` function.
fn module(block: &str) -> String {
    if block.contains("fn main()") {
        let thread = "tokio::task::spawn_blocking(|| main().map_err(|error| error.to_string()))";
        format!("{block}\n{SIGNATURE} {{ Ok({thread}.await??) }}\n")
    } else if block.contains("async fn example(client: Client)") {
        format!("{block}\n{SIGNATURE} {{ example(client).await }}\n")
    } else {
        format!("{SIGNATURE} {{\n{block}\nOk(())\n}}\n")
    }
}
