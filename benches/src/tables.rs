//! The cost of tables: an insert with two local indexes, compared with hand-written keys.
//!
//! Each run inserts the same users into a new embedded node, so no network hides the difference.

use std::time::Instant;

use aspen_client::{Client, Val};
use aspen_toolchain::build::build;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::compare::median;
use crate::cpu;
use crate::failure::Failure;
use crate::load::spread;

const USERS: u64 = 100_000;
const DIRECTORIES: u64 = 100;
const CITIES: u64 = 50;
const IN_FLIGHT: usize = 256;
const ROUNDS: usize = 5;

pub fn measure() -> Result<(), Failure> {
    println!("\n{USERS} inserts with two indexes on one embedded node, {IN_FLIGHT} in flight");
    let component = |path: &str| build(path.as_ref(), &Default::default()).map(|it| it.component);
    let (table, manual) = (component("examples/users")?, component("benches/manual-users")?);
    let (runtime, mut rounds) = (tokio::runtime::Runtime::new()?, vec![]);
    for _ in 0..ROUNDS {
        rounds.push([runtime.block_on(run(&table))?, runtime.block_on(run(&manual))?]);
    }
    for (at, what) in ["elapsed", "CPU"].into_iter().enumerate() {
        let [table, manual] =
            [0, 1].map(|kind| median(rounds.iter().map(|it| it[kind][at]).collect()));
        let ratio = table / manual;
        println!(
            "  {what:<8} {table:>6.1} us with a table, {ratio:.2}x the {manual:.1} us by hand"
        );
    }
    Ok(())
}

/// Returns the elapsed time and the CPU time per insert, in microseconds.
async fn run(component: &[u8]) -> Result<[f64; 2], Failure> {
    let directory = tempfile::tempdir_in("target")?;
    let store = aspen_node::open(directory.path()).await?;
    store.client().functions().upload("users", component.to_vec()).await?;
    let seconds = || cpu::stat("/proc/self/stat").map_or(0.0, |(_, seconds)| seconds);
    let (begun, used) = (Instant::now(), seconds());
    let tasks: JoinSet<_> =
        (0..IN_FLIGHT as u64).map(|first| insert(store.client(), first)).collect();
    tasks.join_all().await.into_iter().collect::<Result<(), _>>()?;
    let times = [begun.elapsed().as_secs_f64(), seconds() - used];
    store.close().await;
    Ok(times.map(|time| time * 1e6 / USERS as f64))
}

async fn insert(client: Client, first: u64) -> Result<(), Failure> {
    for n in (first..USERS).step_by(IN_FLIGHT) {
        let directory = format!("directory-{}", spread(n) % DIRECTORIES);
        let user = [
            ("name", format!("User {n}")),
            ("email", format!("{:x}@example.org", spread(n))),
            ("city", format!("City {}", n % CITIES)),
        ];
        let user = Val::Record(user.map(|(name, text)| (name.into(), text.into())).into());
        client.call("users", "add", format!("{{{directory}}}"), &[directory.into(), user]).await?;
    }
    Ok(())
}
