//! Published benchmark results are generated from the raw results in `benches/results`.

use crate::process::documents::root;

#[test]
fn published_results_match_the_raw_results() {
    let mut python = std::process::Command::new("python3");
    let output = python.args(["benches/suite", "check"]).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
