//! Measures backing up 1 GB under write load and restoring it, compared with `cp` on the same
//! volume of data.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use aspen_client::{Client, TransactionBuilder};
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::dev::{Servers, aspen};
use crate::failure::Failure;
use crate::load;

/// Number of keys, each holding 1,000 bytes.
const KEYS: u64 = 1_000_000;

/// Number of keys in each write request. All keys in a request have the same tag.
const BATCH: u64 = 500;

/// Number of client writes kept in flight during a measurement.
const IN_FLIGHT: usize = 64;

/// Number of runs with a backup in progress. Each is preceded and followed by a run without one.
const ROUNDS: usize = 11;

/// Duration of the write load before and after a full backup.
const AROUND: Duration = Duration::from_secs(40);

/// Duration of the continuous backup.
const FOLLOWED: Duration = Duration::from_secs(15);

/// Runs the backup benchmarks on three nodes with eight shards.
pub fn measure(time: Duration) -> Result<(), Failure> {
    println!(
        "\nbackup of {KEYS} keys with 1,000-byte values (50% random data): {}",
        load::THREE_NODES
    );
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(&directory.path().join("cluster"), 3, 8)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    runtime.block_on(fill(&client))?;
    let rate = |time| {
        Ok::<_, Failure>(runtime.block_on(load::run(&client, load::put, IN_FLIGHT, time))?.rate)
    };
    let (saved, connect) = (directory.path().join("saved"), cluster.directory().to_path_buf());
    println!("backup, quiet cluster     {}", speed(run(&connect, &["backup".as_ref(), &saved])?));
    println!(
        "backup check              {}",
        speed(run(&connect, &["backup".as_ref(), "check".as_ref(), &saved])?)
    );
    alternate(directory.path(), &connect, &|| rate(time))?;
    whole(&directory.path().join("whole"), &connect, &rate)?;
    follow(&directory.path().join("followed"), &connect, &rate)?;
    runtime.block_on(client.close());
    cluster.stop()?;

    let data = directory.path().join("restored");
    println!(
        "restore                   {}",
        speed(run(
            &connect,
            &["backup".as_ref(), "restore".as_ref(), &saved, "--data".as_ref(), &data]
        )?)
    );
    let plain = directory.path().join("plain");
    std::fs::write(&plain, vec![7; (KEYS * 1_000) as usize])?;
    let begun = Instant::now();
    let copied = Command::new("sh")
        .arg("-c")
        .arg("cp \"$0\" \"$0.copy\" && sync \"$0.copy\"")
        .arg(&plain)
        .status()?;
    if copied.success() {
        println!("cp of the same size       {}", speed(begun.elapsed()))
    } else {
        return Err("cp failed".into());
    }
    etcd(directory.path())
}

/// Reports a backup's impact on other clients. Each run covers the start of a backup, when the
/// backup is least throttled.
fn alternate(
    directory: &Path,
    connect: &Path,
    rate: &impl Fn() -> Result<f64, Failure>,
) -> Result<(), Failure> {
    let (mut before, mut ratios) = (rate()?, vec![]);
    for turn in 0..ROUNDS {
        let mut backup = Command::new(aspen()?);
        let mut backup = backup
            .arg("--connect")
            .arg(connect)
            .arg("backup")
            .arg(directory.join(turn.to_string()))
            .spawn()?;
        let beside = rate();
        if backup.try_wait()?.is_some() {
            return Err("the backup finished before the measurement did".into());
        }
        backup.kill()?;
        backup.wait()?;
        let after = rate()?;
        ratios.push(2.0 * beside? / (before + after));
        before = after;
    }
    ratios.sort_by(f64::total_cmp);
    println!(
        "put throughput during a backup relative to baseline, {IN_FLIGHT} in flight: {ratios:.2?}"
    );
    Ok(())
}

/// Reports the impact on other clients over the entire duration of a backup, including the effect
/// of its long-lived read views.
fn whole(
    directory: &Path,
    connect: &Path,
    rate: &impl Fn(Duration) -> Result<f64, Failure>,
) -> Result<(), Failure> {
    let before = rate(AROUND)?;
    let mut backup = Command::new(aspen()?);
    backup.arg("--connect").arg(connect).arg("backup").arg(directory).stdout(Stdio::null());
    let (begun, mut backup, mut rates) = (Instant::now(), Servers(vec![backup.spawn()?]), vec![]);
    let ended = loop {
        rates.push(rate(AROUND / 10)?);
        if let Some(ended) = backup.0[0].try_wait()? {
            break ended;
        }
    };
    if !ended.success() {
        return Err("the backup failed".into());
    }
    let (took, after) = (speed(begun.elapsed()), rate(AROUND)?);
    let during = rates.iter().sum::<f64>() / rates.len() as f64;
    println!(
        "backup, busy cluster      {took}; puts {:.2}x baseline ({before:.0}, {during:.0}, \
         {after:.0}/s)",
        2.0 * during / (before + after)
    );
    Ok(())
}

/// Runs a continuous backup under write load and reports its lag.
fn follow(
    directory: &Path,
    connect: &Path,
    rate: &impl Fn(Duration) -> Result<f64, Failure>,
) -> Result<(), Failure> {
    let before = rate(FOLLOWED)?;
    let mut follow = Command::new(aspen()?);
    follow.arg("--connect").arg(connect).args(["backup", "follow", "--json"]).arg(directory);
    let mut process = follow.stdout(Stdio::piped()).spawn()?;
    let lines = BufReader::new(process.stdout.take().ok_or("stdout is piped")?).lines();
    let (sender, behind) = channel();
    let reader = std::thread::spawn(move || {
        for line in lines.map_while(Result::ok) {
            let Ok(line) = serde_json::from_str::<serde_json::Value>(&line) else { break };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let until = line["until"].as_u64().map(Duration::from_millis);
            let _ = sender.send(until.map(|until| now.saturating_sub(until).as_secs_f64()));
        }
    });
    // Wait for the initial full backup.
    while behind.recv()?.is_some() {}
    let busy = rate(FOLLOWED)?;
    process.kill()?;
    process.wait()?;
    reader.join().map_err(|_| "the reader panicked")?;
    let quiet = (before + rate(FOLLOWED)?) / 2.0;
    // The lag keeps growing until the next recovery point is saved.
    let most = behind.iter().flatten().fold(0.0, f64::max) + 5.0;
    println!(
        "backup follow             max lag {most:.1} s; client throughput down {:.0}%",
        100.0 * (1.0 - busy / quiet)
    );
    Ok(())
}

/// Measures a snapshot of 100,000 keys of the same size on a single etcd node, if etcd is
/// installed.
fn etcd(directory: &Path) -> Result<(), Failure> {
    let address = "http://127.0.0.1:42379";
    let mut etcd = Command::new("etcd");
    etcd.arg("--data-dir")
        .arg(directory.join("etcd"))
        .args(["--quota-backend-bytes", "8589934592"]);
    etcd.args(["--listen-client-urls", address, "--advertise-client-urls", address]);
    etcd.args(["--listen-peer-urls", "http://127.0.0.1:42380"]);
    let Ok(mut etcd) = etcd.stdout(Stdio::null()).stderr(Stdio::null()).spawn() else {
        println!("etcd snapshot             NOT RUN: etcd is not installed");
        return Ok(());
    };
    std::thread::sleep(Duration::from_secs(3));
    let control = |args: &[&str]| -> Result<Duration, Failure> {
        let begun = Instant::now();
        let mut control = Command::new("etcdctl");
        control.env("ETCDCTL_API", "3").args(["--endpoints", address]).args(args);
        if control.output()?.status.success() {
            Ok(begun.elapsed())
        } else {
            Err(format!("etcdctl {args:?} failed").into())
        }
    };
    // Ignore the result. This command is run only to load the keys, and it fails afterward if etcd
    // used more memory than expected.
    let _ = control(&["check", "datascale", "--load", "m"]);
    let saved = directory.join("etcd.snapshot");
    let measured = control(&["snapshot", "save", &saved.to_string_lossy()])
        .and_then(|took| Ok((took, std::fs::metadata(saved)?.len())));
    etcd.kill()?;
    etcd.wait()?;
    let (took, bytes) = measured?;
    let (seconds, megabytes) = (took.as_secs_f64(), bytes as f64 / 1e6);
    println!("etcd snapshot save        {seconds:>6.1} s  {:>5.0} MB/s", megabytes / seconds);
    Ok(())
}

/// Runs `aspen` to completion.
fn run(connect: &Path, args: &[&Path]) -> Result<Duration, Failure> {
    let begun = Instant::now();
    let ended = Command::new(aspen()?).arg("--connect").arg(connect).args(args).output()?;
    if ended.status.success() {
        Ok(begun.elapsed())
    } else {
        Err(String::from_utf8_lossy(&ended.stderr).into_owned().into())
    }
}

fn speed(took: Duration) -> String {
    let seconds = took.as_secs_f64();
    format!("{seconds:>6.1} s  {:>5.0} MB/s", (KEYS * 1_000) as f64 / 1e6 / seconds)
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
        let (client, some) = (client.clone(), some.build()?);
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
