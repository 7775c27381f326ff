//! Compares the table with SQLite on real clusters.
//!
//! Functions and the client read every index, beside a writer, an index build and a migration. A
//! query that overlaps a write must see the rows from before or from after it.

use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use aspen_client::{Client, Invocation, Subscription};
use aspen_node::Timing;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::guest::Operation;
use aspen_tables::schema::{MIGRATION_EXPORT, Previous, Schema};
use aspen_tables::select::Selection;
use aspen_tables::value::Value;
use aspen_tests::cluster::Cluster;
use aspen_tests::history::Choices;
use aspen_tests::tables::{ITEM, args, output, scan};
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use tokio::time::timeout;

use crate::table_model::remote::Remote;
use crate::table_model::selections::reads_of;
use crate::table_model::values::{Rows, declaration, sql_output};
use crate::table_model::world::World;

/// The indexes that the table starts with, and those that it has after the build.
const FIRST_INDEXES: &str = "acefjlnoqrsu";
const LATER_INDEXES: &str = "acefhjlmnopqrsuv";

/// The number of writes that fill the table to about half.
const INITIAL_WRITES: usize = 40;

/// All rows in the order of the table-wide index `l`.
const BY_DAY: &str = "SELECT * FROM t ORDER BY day DESC NULLS FIRST, name, tag, id";

/// The wait for a live query, far longer than even a slow machine needs.
const PATIENCE: Duration = Duration::from_secs(60);

/// A live query and its equivalent in SQL.
struct LiveQuery {
    subscription: Subscription,
    operation: Operation,
    sql: String,
    delivered: Option<Rows>,
    deliveries: usize,
}

#[tokio::test(flavor = "multi_thread")]
async fn selections_match_sqlite_on_one_shard() {
    compare(Cluster::start(1).await, 1, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn selections_match_sqlite_on_three_shards() {
    compare(Cluster::with_shards(1, 3, Timing::default()).await, 2, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn selections_match_sqlite_on_forty_shards() {
    compare(Cluster::with_shards(1, 40, Timing::default()).await, 3, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn selections_match_sqlite_on_shards_of_other_nodes() {
    compare(one_shard_per_node().await, 4, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fuel_does_not_depend_on_the_number_of_shards() {
    let mut histories = vec![];
    for shards in [1, 3, 40] {
        let cluster = Cluster::with_shards(1, shards, Timing::default()).await;
        let client = cluster.client().await;
        let fuel = block_in_place(|| {
            let mut world = start(&client, 5);
            remote(&mut world).has_writer = false;
            fill(&mut world);
            use_every_index(&mut world, |world, write| write(world));
            std::mem::take(&mut remote(&mut world).fuel)
        });
        histories.push((shards, fuel));
        cluster.stop().await;
    }

    let (_, expected) = &histories[0];
    for (shards, history) in &histories[1..] {
        assert_eq!(history.len(), expected.len(), "{shards} shards");
        for (found, expected) in history.iter().zip(expected) {
            assert_eq!(found, expected, "{shards} shards");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn live_selections_follow_writes_on_local_shards() {
    follow_writes(Cluster::with_shards(1, 3, Timing::default()).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn live_selections_follow_writes_on_shards_of_other_nodes() {
    follow_writes(one_shard_per_node().await).await;
}

async fn one_shard_per_node() -> Cluster {
    let cluster = Cluster::with_replicas(3, 3, 1, Timing::default()).await;
    let client = cluster.client().await;
    client.admin().wait_for_placement(|status| status.placement.is_settled()).await.unwrap();
    cluster
}

/// Uses every index `rounds` times, both before and after the schema changes.
async fn compare(cluster: Cluster, seed: u64, rounds: usize) {
    let client = cluster.client().await;
    block_in_place(|| {
        let mut world = start(&client, seed);
        let mut reader = Remote::new(&client, seed);
        fill(&mut world);
        for _ in 0..rounds {
            use_every_index(&mut world, |world, write| race(world, &mut reader, write));
        }

        let built = declaration(usize::MAX, LATER_INDEXES);
        let previous = Previous { fields: built.fields.clone(), export: MIGRATION_EXPORT.into() };
        let migrated = Schema { version: 2, previous: Some(previous), ..built.clone() };
        for schema in [built, migrated] {
            deploy(&mut world, &mut reader, &client, schema);
        }
        for _ in 0..rounds {
            use_every_index(&mut world, |world, write| race(world, &mut reader, write));
        }
    });
    assert_eq!(client.tables().check(ITEM, false).await.unwrap().problems, []);
    cluster.stop().await;
}

/// Creates an empty table and its model.
fn start(client: &Client, seed: u64) -> World {
    let schema = declaration(usize::MAX, FIRST_INDEXES);
    let remote = Remote::new(client, seed + 100);
    remote.upload(&schema);
    let mut world = World::new(schema);
    world.choices = Choices::new(seed);
    world.remote = Some(remote);
    world
}

fn remote(world: &mut World) -> &mut Remote {
    world.remote.as_mut().unwrap()
}

fn fill(world: &mut World) {
    for _ in 0..INITIAL_WRITES {
        world.write();
    }
}

/// Reads the primary key and each index in every way, and has `run` make writes in between.
fn use_every_index(world: &mut World, mut run: impl FnMut(&mut World, fn(&mut World))) {
    let schema = world.declaration();
    let writes: [fn(&mut World); 4] =
        [World::write, World::patch, World::write, World::delete_many];
    let indexes = schema.indexes.iter().map(Some).chain([None]);
    for (index, write) in indexes.zip(writes.into_iter().cycle()) {
        for operation in reads_of(index) {
            world.run_selection(&schema, index, operation);
        }
        run(world, write);
    }
    world.get();
}

/// Keeps reading and writing during a schema change that preserves all values.
fn deploy(world: &mut World, reader: &mut Remote, client: &Client, schema: Schema) {
    let is_migration = schema.previous.is_some();
    remote(world).is_migrating = is_migration;
    let uploader = Remote::new(client, 0);
    thread::scope(|scope| {
        let upload = scope.spawn(|| uploader.upload(&schema));
        while !upload.is_finished() {
            world.select();
            world.select();
            race(world, reader, World::change_rows);
        }
    });
    remote(world).is_migrating = false;
    world.table = Descriptor::new(&schema, 1).into();
    world.declarations = vec![schema];
}

/// Makes one write while `reader` keeps scanning the whole table.
fn race(world: &mut World, reader: &mut Remote, write: fn(&mut World)) {
    let before = world.query(BY_DAY, &[]);
    let seen = thread::scope(|scope| {
        // Unlike a flag, a channel also stops the reader if the write panics.
        let (running, stopped) = mpsc::channel::<()>();
        let scans = scope.spawn(move || {
            let mut seen = vec![];
            loop {
                let is_last = stopped.try_recv() == Err(TryRecvError::Disconnected);
                seen.push(reader.query(Operation::Scan, scan("l", vec![])));
                if is_last {
                    return seen;
                }
            }
        });
        write(world);
        drop(running);
        scans.join().unwrap()
    });

    let after = world.query(BY_DAY, &[]);
    assert_eq!(seen.last(), Some(&after), "a query misses an acknowledged write");
    for rows in seen.iter().skip_while(|rows| **rows == before) {
        assert_eq!(*rows, after, "a query sees a part of a write, or goes back in time");
    }
}

async fn follow_writes(cluster: Cluster) {
    let client = cluster.client().await;
    block_in_place(|| {
        let mut world = start(&client, 6);
        // The writer would trigger evaluations, and so hide a dependency that is missing.
        remote(&mut world).has_writer = false;
        let mut queries = live_queries(&client);
        for step in 0..2 * INITIAL_WRITES {
            if step < INITIAL_WRITES {
                world.write();
            } else {
                world.change_rows();
            }
            for query in &mut queries {
                query.wait_for(world.query(&query.sql, &[]));
            }
        }
        for query in queries {
            assert!(query.deliveries > 1, "no write has changed {}", query.sql);
        }
    });
    cluster.stop().await;
}

fn live_queries(client: &Client) -> [LiveQuery; 4] {
    use Value::{List, Null};
    let a_or_z = Selection::any_of(["a", "z"].map(Value::from));
    let mut newest = scan("l", vec![]);
    newest[5] = Value::Integer(3);
    let labeled = "SELECT * FROM t WHERE (tag, id) IN \
        (SELECT tag, id FROM elements WHERE label IN ('a', 'z')) ORDER BY price, tag, id";
    let tags = List(vec![a_or_z.clone()]);
    let tagged = vec![Null, tags, Null, Null, false.into(), Null, Null, Null];
    let all = vec!["u".into(), List(vec![]), Null, Null];
    [
        (Operation::Scan, newest, format!("{BY_DAY} LIMIT 3")),
        (Operation::Scan, scan("o", vec![a_or_z]), labeled.into()),
        (Operation::Count, tagged, "SELECT count(*) FROM t WHERE tag IN ('a', 'z')".into()),
        (Operation::Total, all, "SELECT count(*), 0 FROM t".into()),
    ]
    .map(|(operation, input, sql)| LiveQuery::new(client, operation, input, sql))
}

impl LiveQuery {
    fn new(client: &Client, operation: Operation, input: Vec<Value>, sql: String) -> Self {
        let mut invocation = Invocation::new(ITEM, "execute", args(operation, input));
        invocation.key = Some(b"route".to_vec());
        invocation.cross_shard = true;
        let subscription = invocation.subscribe(client);
        Self { subscription, operation, sql, delivered: None, deliveries: 0 }
    }

    /// Receives results until the latest one is as expected.
    fn wait_for(&mut self, expected: Rows) {
        let expected = Some(expected);
        while self.delivered != expected {
            let next = timeout(PATIENCE, self.subscription.recv());
            let Ok(reply) = Handle::current().block_on(next) else {
                panic!("{} stays at {:?} instead of {expected:?}", self.sql, self.delivered)
            };
            self.delivered = Some(sql_output(self.operation, output(reply.unwrap().value)));
            self.deliveries += 1;
        }
    }
}
