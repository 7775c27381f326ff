//! Measures backing up 1 GB, with and without a write load, and restoring it.

use std::time::{Duration, Instant};

use aspen_client::{Client, TransactionBuilder};
use aspen_testbed::{Process, wait_for};
use tokio_real as tokio;

use crate::scenarios::results::report;
use crate::site::Site;
use crate::workload::{Failure, Operation, Options};

/// Number of keys, each holding 1,000 bytes.
const KEYS: u64 = 1_000_000;

/// Number of keys in each write request. All keys in a request have the same tag.
const BATCH: u64 = 500;

/// Number of client writes kept in flight during a measurement.
const IN_FLIGHT: usize = 64;

/// Runs the backup benchmarks on three nodes with eight shards.
pub fn measure(options: Options) -> Result<(), Failure> {
    println!("backup of {KEYS} keys with 1,000-byte values (50% random data)");
    let site = Site::start(3, 8)?;
    site.runtime.block_on(fill(&site.client))?;
    let [quiet, busy, continuous, restored] = ["quiet", "busy", "continuous", "restored"]
        .map(|name| site.cluster.path(name).display().to_string());
    for (name, arguments) in [
        ("backup, quiet cluster", &["backup", &quiet][..]),
        ("check", &["backup", "check", &quiet]),
        ("restore", &["backup", "restore", &quiet, "--data", &restored]),
    ] {
        let started = Instant::now();
        site.cluster.run(arguments)?;
        report_speed(name, started);
    }

    let options = Options { in_flight: IN_FLIGHT, warm_up: Duration::ZERO, ..options };
    let rate = || site.run(site.client.clone(), Operation::Put, options).map(|load| load.rate());
    let before = rate()?;
    let started = Instant::now();
    let mut backup = Process::spawn(&mut site.cluster.command(&["backup", &busy]), None)?;
    let mut rates = vec![];
    loop {
        rates.push(rate()?);
        match backup.status()? {
            Some(status) if status.success() => break,
            Some(_) => return Err(backup.log().into()),
            None => {}
        }
    }
    report_speed("backup, busy cluster", started);
    let baseline = (before + rate()?) / 2.0;
    let during = rates.iter().sum::<f64>() / rates.len() as f64;
    report("puts during a backup", during / baseline, "of the baseline");

    let mut follow = site.cluster.command(&["backup", "follow", "--json", &continuous]);
    let mut follow = Process::spawn(&mut follow, None)?;
    // Each other line reports the time until which changes are saved.
    wait_for("the first full backup", || {
        follow.check_running()?;
        Ok(follow.output().lines().any(|line| !line.contains("\"until\"")))
    })?;
    report("puts during a continuous backup", rate()? / baseline, "of the baseline");
    Ok(())
}

fn report_speed(name: &str, started: Instant) {
    report(name, KEYS as f64 / 1e3 / started.elapsed().as_secs_f64(), "MB/s");
}

async fn fill(client: &Client) -> Result<(), Failure> {
    let mut writes = tokio::task::JoinSet::new();
    let mut random = 1u64;
    for batch in 0..KEYS / BATCH {
        let mut some = TransactionBuilder::new();
        for number in 0..BATCH {
            let mut value = vec![b'v'; 1_000];
            for part in value[..500].chunks_mut(8) {
                // Marsaglia, "Xorshift RNGs", 2003.
                random ^= random << 13;
                random ^= random >> 7;
                random ^= random << 17;
                part.copy_from_slice(&random.to_le_bytes()[..part.len()]);
            }
            some = some.write(format!("{{{}}}/{batch:06}/{number:03}", batch % 64), value);
        }
        let client = client.clone();
        let some = some.build()?;
        writes.spawn(async move { client.commit(some).await.map(drop) });
        while writes.len() > 16 {
            writes.join_next().await.ok_or("a write is in progress")???;
        }
    }
    while let Some(written) = writes.join_next().await {
        written??;
    }
    Ok(())
}
