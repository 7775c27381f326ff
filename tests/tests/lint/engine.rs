//! Checks that the JavaScript engine in the TypeScript SDK was built from its current sources.

use std::fs;
use std::path::Path;

use aspen_core::ids::ComponentHash;

#[test]
fn javascript_engine_is_current() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guest-sdk/typescript/engine");
    let record = fs::read_to_string(directory.join("built-from.txt")).unwrap();
    let mut files = vec![];
    for (hash, file) in record.lines().filter_map(|line| line.split_once("  ")) {
        // A component's hash is its SHA-256.
        let found = ComponentHash::of(&fs::read(directory.join(file)).unwrap());
        assert_eq!(found.to_string(), hash, "{file} has changed: run `make engine`");
        files.push(file);
    }

    let sources = fs::read_dir(directory.join("src")).unwrap().count();
    assert_eq!(files.iter().filter(|file| file.starts_with("src/")).count(), sources);
}
