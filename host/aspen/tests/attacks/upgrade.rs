//! From an earlier build of the program to this one, node by node, and back, while clients work.
//!
//! The earlier build takes minutes to compile, so `make test-upgrade` alone runs this. `make test` holds the same promise
//! by other means: folders of all earlier forms, the order of all messages, and simulated nodes of two versions.

use std::path::Path;
use std::time::Duration;

use aspen_tests::load::{Load, must_be_good};
use tokio_real as tokio;

use crate::nodes::{ASPEN, Nodes, own_address};

/// Counts that clients get acknowledged between two steps.
const ACKNOWLEDGED: usize = 100;
const CLIENTS: u64 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_of_an_earlier_build_is_upgraded_under_load() {
    let Some(earlier) = std::env::var_os("ASPEN_EARLIER") else {
        return println!("no earlier build: `make test-upgrade`");
    };
    let (earlier, new) = (Path::new(&earlier), Path::new(ASPEN));
    let mut nodes = Nodes::start_of(earlier, own_address(), |_| ()).await;
    let load = Load::start(nodes.ticket(), CLIENTS, Duration::from_millis(10)).await;
    load.acknowledged(ACKNOWLEDGED).await;
    // The first node to change goes back once, as an operator does who met a surprise.
    let steps = [(2, new), (2, earlier), (2, new), (1, new), (0, new)];
    for (step, (node, program)) in (1..).zip(steps) {
        nodes.exchange(node, program);
        load.acknowledged(ACKNOWLEDGED).await;
        // Programs of both builds talk to nodes of both.
        for program in [earlier, new] {
            let put = nodes.command(program, &["put", "from", "both"]);
            assert!(put.status.success(), "{put:?}");
        }
        // What a node of the earlier build would not keep to does not begin before all nodes are new.
        for newer in [
            &["access", "role", "release", "sign:shop"][..],
            &["quota", "q/*", "--keys", "9"],
            &["access", "budget", "q/*", "9"],
            &["cluster", "upgrade"],
        ] {
            let done = nodes.command(new, newer);
            // While all nodes are of the earlier build, `cluster upgrade` finds nothing to begin.
            let is_done = step == steps.len() || (program == earlier && newer[0] == "cluster");
            assert_eq!(done.status.success(), is_done, "step {step}: {done:?}");
        }
    }
    // With packs.
    load.acknowledged(5 * ACKNOWLEDGED).await;
    let history = load.finish().await;
    nodes.must_be_equal().await;
    let report = must_be_good(env!("CARGO_TARGET_TMPDIR"), "upgraded", &history);
    assert!(report.committed > steps.len() * ACKNOWLEDGED, "{report}");
}
