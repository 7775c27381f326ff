//! Migrates a million rows with a unique and a global index under load, while the deploying client
//! and the node that runs the job are killed. Reports the longest call in each stage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use aspen_client::tables::{FieldValue, ImportMode, Job, JobPhase, Query};
use aspen_client::{Client, ErrorKind, ReadAt, Val};
use aspen_testbed::Process;
use futures::future::try_join_all;

use crate::scenarios::results::report;
use crate::site::Site;
use crate::workload::Failure;

const ROWS: u32 = 1_000_000;
const ROWS_PER_TAG: u32 = 250;
const IMPORT_ROWS: u32 = 10_000;
const WRITERS: u32 = 16;

/// The number of `upsert` in `aspen:function/tables`.
const UPSERT: u32 = 3;

/// How long the load runs before the migration, and how long the killed node stays down.
const INTERVAL: Duration = Duration::from_secs(10);

/// One writer's calls, each with its start and duration, and the last row that it wrote per id.
type History = (Vec<(Instant, Duration)>, BTreeMap<u32, Vec<FieldValue>>);

pub fn measure() -> Result<(), Failure> {
    println!("{ROWS} rows on 3 nodes and 8 shards, with {WRITERS} clients writing");
    let mut site = Site::start(3, 8)?;
    site.runtime.block_on(load(&site.client))?;
    let is_done = Arc::new(AtomicBool::new(false));
    let writers = (0..WRITERS).map(|number| write(site.client.clone(), number, is_done.clone()));
    let writers = site.runtime.spawn(try_join_all(writers));
    let stages = migrate(&mut site)?;
    is_done.store(true, Relaxed);
    let histories = site.runtime.block_on(writers)??;
    for ((name, from), (_, to)) in stages.iter().zip(&stages[1..]) {
        let calls = histories.iter().flat_map(|(calls, _)| calls);
        let calls = calls.filter(|(start, took)| start < to && *start + *took > *from);
        let seconds = (*to - *from).as_secs_f64();
        let longest = calls.clone().map(|(_, took)| *took).max().unwrap_or_default();
        report(name, seconds, "s");
        report(name, calls.count() as f64 / seconds, "calls per second");
        report(&format!("{name}, longest call"), longest.as_secs_f64(), "s");
    }
    site.runtime.block_on(verify(&site.client, histories))
}

/// Runs the migration, and returns the start of each stage.
fn migrate(site: &mut Site) -> Result<Vec<(&'static str, Instant)>, Failure> {
    let mut stages = vec![];
    let mut begin = |name| {
        println!("{name}");
        stages.push((name, Instant::now()));
    };
    begin("before the migration");
    std::thread::sleep(INTERVAL);
    let file = site.cluster.path("item.wasm");
    std::fs::write(&file, component(2)?)?;
    begin("copying");
    let client =
        Process::spawn(site.cluster.command(&["upload", "--name", "item"]).arg(file), None)?;
    wait(site, |job| job.rows > u64::from(ROWS / 4))?;
    drop(client);
    let leader = site.cluster.leader()?;
    begin("copying, with the client and a leader killed");
    site.cluster.kill(&[leader])?;
    std::thread::sleep(INTERVAL);
    site.cluster.restart(leader)?;
    begin("copying, with the node restarted");
    wait(site, |job| job.phase > JobPhase::Copying)?;
    begin("switching");
    wait(site, |job| job.phase > JobPhase::Switching)?;
    // The paused calls are repeated within this time.
    std::thread::sleep(Duration::from_millis(500));
    begin("cleaning");
    wait(site, |job| !job.is_running())?;
    begin("checking");
    Ok(stages)
}

fn wait(site: &Site, is_reached: fn(&Job) -> bool) -> Result<(), Failure> {
    loop {
        // The first job created the table.
        match site.runtime.block_on(site.client.tables().jobs())?.get(1) {
            Some(Job { failure: Some(failure), .. }) => return Err(format!("{failure:?}").into()),
            Some(job) if is_reached(job) => return Ok(()),
            _ => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

/// Returns a component that forwards operations to the table. Version 2 narrows the price.
fn component(version: u32) -> Result<Vec<u8>, Failure> {
    let fields = |price| {
        let types = ["string", "u32", "u32", "string", price];
        let field = |(name, ty)| format!(r#"{{"name":"{name}","type":"{ty}"}}"#);
        Vec::from_iter(FIELDS.iter().zip(types).map(field)).join(",")
    };
    let mut rest = format!(r#""fields":[{}]"#, fields("u64"));
    if version > 1 {
        let previous = format!(r#""previous":{{"export":"aspen-migrate",{rest}}}"#);
        rest = format!(r#""fields":[{}],{previous}"#, fields("u32"));
    }
    let schema = format!(
        r#"{{"name":"item","version":{version},"key":["flight","id"],{rest},"indexes":[
            {{"name":"by_seat","kind":"unique","fields":["seat"]}},
            {{"name":"by_passenger","kind":"index","fields":["passenger"],"global":true}}]}}"#
    );
    let start = format!(r#"(component (@custom "aspen:tables" {:?})"#, schema.replace('\n', ""));
    let text = include_str!("../../../host/functions/tests/guest/tables.wat");
    Ok(wat::parse_str(text.replacen("(component", &start, 1))?)
}

const FIELDS: [&str; 5] = ["flight", "id", "seat", "passenger", "price"];

fn flight(id: u32) -> String {
    format!("f{}", id / ROWS_PER_TAG)
}

/// Returns a row. Every tenth price also changes the global index.
fn row(id: u32, seat: u32, price: u32) -> Vec<FieldValue> {
    let passenger = format!("p{}", id + u32::from(price % 10 == 1));
    vec![flight(id).into(), id.into(), seat.into(), passenger.into(), price.into()]
}

async fn load(client: &Client) -> Result<(), Failure> {
    client.functions().upload("item", component(1)?).await?;
    let named = |id| FIELDS.map(String::from).into_iter().zip(row(id, id, 0)).collect();
    for first in (0..ROWS).step_by(IMPORT_ROWS as usize) {
        let rows = (first..first + IMPORT_ROWS).map(named).collect();
        client.tables().import("item", rows, ImportMode::Insert).await?;
    }
    Ok(())
}

/// Updates one hot row and scattered others, and now and then tries to take a neighbor's seat.
async fn write(client: Client, number: u32, is_done: Arc<AtomicBool>) -> Result<History, String> {
    let mut history = History::default();
    for round in (0u32..).take_while(|_| !is_done.load(Relaxed)) {
        let slot = if round % 4 == 0 { 0 } else { round.wrapping_mul(7919) % (ROWS / WRITERS) };
        let id = slot * WRITERS + number;
        let is_taken = round % 16 == 7;
        let row = row(id, id ^ u32::from(is_taken), round);
        let args = [Val::U32(UPSERT), Val::Bytes(FieldValue::List(row.clone()).encode().into())];
        let start = Instant::now();
        match client.call("item", "execute", flight(id), &args).await {
            Ok(_) if is_taken => return Err(format!("row {id} took a sold seat")),
            Ok(_) => drop(history.1.insert(id, row)),
            Err(error) if is_taken && error.kind() == ErrorKind::FunctionError => {}
            Err(error) => return Err(format!("row {id}: {error}")),
        }
        history.0.push((start, start.elapsed()));
    }
    Ok(history)
}

/// Fails unless the indexes match the rows, and every acknowledged write has survived.
async fn verify(client: &Client, histories: Vec<History>) -> Result<(), Failure> {
    let checked = client.tables().check("item", false).await?;
    if checked.rows != u64::from(ROWS) || !checked.problems.is_empty() {
        return Err(format!("{} rows: {:?}", checked.rows, checked.problems.first()).into());
    }
    let mut written: BTreeMap<_, _> = histories.into_iter().flat_map(|(_, rows)| rows).collect();
    let (mut query, mut at) = (Query::rows([]), ReadAt::Latest);
    while let Some(rows) = client.tables().next_rows("item", &mut query, &mut at).await? {
        for found in rows {
            let values = FIELDS.map(|name| found.fields.get(name).cloned().unwrap_or_default());
            let id = values[1].to_string().parse()?;
            if found.version != 2 || written.remove(&id).unwrap_or_else(|| row(id, id, 0)) != values
            {
                return Err(format!("wrong row: {found:?}").into());
            }
        }
    }
    Ok(())
}
