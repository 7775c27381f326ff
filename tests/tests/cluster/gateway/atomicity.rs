//! No sequence of messages misleads a driver about whether a call has committed.

use std::time::Duration;

use aspen_gateway::Config;
use pgwire::messages::extendedquery::{Close, Describe, Execute, Flush, Sync};
use pgwire::messages::simplequery::Query;
use pgwire::messages::terminate::Terminate;
use tokio::time::timeout;

use super::driver::{Site, bind, execute, messages, parse};

/// How long a test checks that there is no reply, or waits between cancel requests.
const MOMENT: Duration = Duration::from_millis(100);

#[tokio::test]
async fn writing_call_is_refused_inside_a_block() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    assert_eq!(driver.query("BEGIN").await, "C BEGIN|Z T");
    assert_eq!(driver.values("CALL wire.total('a')").await, "0");
    assert_eq!(driver.query("SAVEPOINT s").await, "C SAVEPOINT|Z T");
    assert_eq!(driver.query("CALL wire.reset('a')").await, "E 25001|Z E");
    assert!(driver.error(b'H').contains("autocommit"));
    assert_eq!(driver.query("SELECT 1").await, "E 25P02|Z E");
    assert_eq!(driver.query("ROLLBACK TO s").await, "C ROLLBACK|Z T");

    let call = messages![parse("", "CALL wire.add('a', 1)"), bind("", &[]), execute(), Sync::new()];
    assert_eq!(driver.exchange(&call).await, "1|2|E 25001|Z E");
    assert_eq!(driver.query("COMMIT").await, "C ROLLBACK|Z I");
    assert_eq!(driver.values("BEGIN; CALL wire.add('a', 1); COMMIT").await, "25001");
    assert_eq!(driver.query("ROLLBACK").await, "C ROLLBACK|Z I");
    assert_eq!(site.total("a").await, 0);
    assert_eq!(driver.exchange(&call).await, "1|2|D 1|C CALL|Z I");
}

#[tokio::test]
async fn writing_call_is_refused_in_a_batch() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    let prepare = messages![
        parse("add", "CALL wire.add('a', $1)"),
        parse("total", "CALL wire.total('a')"),
        Sync::new()
    ];
    assert_eq!(driver.exchange(&prepare).await, "1|1|Z I");
    let add = &messages![bind("add", &["1"]), execute()][..];
    let total = &messages![bind("total", &[]), execute()][..];
    let sync = &messages![Sync::new()][..];

    // After the error, the rest of the batch must be skipped.
    assert_eq!(driver.exchange(&[&add.repeat(1_000), sync].concat()).await, "2|E 25001|Z I");
    assert_eq!(driver.exchange(&[add, total, sync].concat()).await, "2|E 25001|Z I");
    let after_read = driver.exchange(&[total, add, sync].concat()).await;
    assert_eq!(after_read, "2|D 0|C CALL|2|E 25001|Z I");
    let before_query = [add, &messages![Query::new("SELECT 1".into())], sync].concat();
    assert_eq!(driver.exchange(&before_query).await, "2|E 25001|Z I");
    assert_eq!(driver.values("CALL wire.add('a', 1); CALL wire.add('a', 1)").await, "25001");
    assert_eq!(driver.values("CALL wire.add('a', 1); SELECT 1").await, "25001");

    // This client waits for the result before it decides what else the transaction does.
    driver.send(&[add, &messages![Flush::new()]].concat()).await;
    assert_eq!([driver.reply().await, driver.reply().await], ["2", "E 25001"]);
    assert_eq!(driver.exchange(sync).await, "Z I");

    let mut leaving = site.connect().await;
    let call = messages![parse("", "CALL wire.add('a', 1)"), bind("", &[]), execute()];
    let replies = leaving.exchange(&[call, messages![Terminate::new()]].concat()).await;
    assert_eq!(replies, "1|2|E 25001|closed");
    assert_eq!(site.total("a").await, 0);

    // Reads may be batched, and calls may be pipelined if each has its own Sync.
    let reads = driver.exchange(&[total, total, sync].concat()).await;
    assert_eq!(reads, "2|D 0|C CALL|2|D 0|C CALL|Z I");
    let closing = messages![Close::new(b'P', None), Flush::new()];
    driver.send(&[add, sync, add, &closing, sync].concat()).await;
    assert_eq!(driver.replies().await, "2|D 1|C CALL|Z I");
    assert_eq!(driver.replies().await, "2|D 2|C CALL|3|Z I");
}

#[tokio::test]
async fn portal_runs_its_call_only_once() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    let lines = messages![parse("", "SELECT position FROM wire.lines('a', 3, 0)"), bind("", &[])];
    let two = messages![Execute::new(None, 2)];
    let fetches = [lines, two.repeat(3), messages![Sync::new()]].concat();
    assert_eq!(driver.exchange(&fetches).await, "1|2|D 1|D 2|s|D 3|C SELECT 1|C SELECT 0|Z I");

    let call = messages![parse("", "CALL wire.add('a', 1)"), bind("", &[]), execute(), Sync::new()];
    assert_eq!(driver.exchange(&call).await, "1|2|D 1|C CALL|Z I");
    assert_eq!(driver.exchange(&messages![execute(), Sync::new()]).await, "E 34000|Z I");
    assert_eq!(site.total("a").await, 1);
}

#[tokio::test]
async fn only_call_may_write() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    for query in ["SELECT * FROM wire.add('a', 1)", "SELECT wire.add('a', 1)"] {
        assert_eq!(driver.values(query).await, "42809");
    }
    assert_eq!(driver.values(r#"LISTEN "wire.add('a', 1)""#).await, "42809");
    driver.query("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY").await;
    assert_eq!(driver.values("CALL wire.add('a', 1)").await, "25006");
    assert_eq!(driver.values("CALL wire.total('a')").await, "0");

    // JDBC's `executeUpdate` fails after the commit if a row comes back.
    driver.query("RESET ALL").await;
    let reset = messages![
        parse("", "CALL wire.reset('a')"),
        bind("", &[]),
        Describe::new(b'P', None),
        execute(),
        Sync::new()
    ];
    assert_eq!(driver.exchange(&reset).await, "1|2|n|C CALL|Z I");
}

#[tokio::test]
async fn idempotency_key_applies_a_call_once_and_can_be_required() {
    let mut config = Config::default();
    config.requires_idempotency_keys = true;
    let site = Site::with(32, config).await;
    let mut driver = site.connect().await;
    assert_eq!(driver.values("CALL wire.add('a', 1)").await, "22004");
    assert_eq!(driver.values("CALL wire.add('a', 1, idempotency_key => NULL)").await, "22004");
    assert_eq!(driver.values("CALL wire.add('a', 1, idempotency_key => '')").await, "22023");
    assert_eq!(driver.values("CALL wire.total('a')").await, "0");

    // A key is the same whichever type and connection it is sent with.
    assert_eq!(driver.values("CALL wire.add('a', 1, idempotency_key => '17')").await, "1");
    let repeat = "CALL wire.add(amount => 1, idempotency_key => $1, name => 'a')";
    let repeated = site.connect().await.with_parameter(repeat, 23, 1, &17_i32.to_be_bytes()).await;
    assert_eq!(repeated, "D 1|C CALL");
    let native = site.client.with_idempotency_key("17").unwrap();
    native.invoke("wire", "add", &["a".into(), 1_i64.into()]).await.unwrap();
    assert_eq!(driver.values("CALL wire.add('a', 2, idempotency_key => '17')").await, "23505");
    assert_eq!(site.total("a").await, 1);
}

#[tokio::test]
async fn isolation_level_selects_one_snapshot_or_the_latest_state() {
    let site = Site::with(32, Config::default()).await;
    let mut reader = site.connect().await;
    let mut writer = site.connect().await;
    for (begin, name, second) in
        [("BEGIN", "b", "1"), ("BEGIN ISOLATION LEVEL REPEATABLE READ", "c", "0")]
    {
        reader.query(begin).await;
        assert_eq!(reader.values("SELECT wire.total('a')").await, "0");
        assert_eq!(writer.values(&format!("CALL wire.add('{name}', 1)")).await, "1");
        let total = format!("SELECT wire.total('{name}')");
        assert_eq!(reader.values(&total).await, second, "{begin}");
        assert_eq!(reader.values("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").await, "25001");
        reader.query("ROLLBACK").await;
        assert_eq!(reader.values(&total).await, "1");
    }

    // A batch is a transaction too.
    reader.query("SET default_transaction_isolation = serializable").await;
    let read = messages![parse("", "SELECT wire.total('d')"), bind("", &[]), execute()];
    reader.send(&[read.clone(), messages![Flush::new()]].concat()).await;
    while reader.reply().await != "C SELECT 1" {}
    writer.query("CALL wire.add('d', 1)").await;
    let last = [read, messages![Sync::new()]].concat();
    assert_eq!(reader.exchange(&last).await, "1|2|D 0|C SELECT 1|Z I");
    assert_eq!(reader.exchange(&last).await, "1|2|D 1|C SELECT 1|Z I");
}

#[tokio::test]
async fn cancellation_and_shutdown_never_misreport_a_writing_call() {
    let mut site = Site::start().await;
    let mut writer = site.connect().await;
    let mut reader = site.connect().await;
    assert_eq!(writer.values("CALL wire.add('a', 1)").await, "1");
    let call = messages![parse("add", "CALL wire.add('a', 1)"), bind("add", &[]), execute()];
    assert_eq!(
        writer.exchange(&[call, messages![Sync::new()]].concat()).await,
        "1|2|D 2|C CALL|Z I"
    );

    // While the node is down, every call waits.
    site.cluster.stop_node(0).await;
    writer.send(&messages![Query::new("CALL wire.reset('b')".into())].repeat(2)).await;
    reader.send(&messages![Query::new("SELECT wire.total('a')".into())]).await;
    loop {
        site.cancel(&reader).await;
        if let Ok(reply) = timeout(MOMENT, reader.reply()).await
            && !reply.starts_with('T')
        {
            assert_eq!([reply, reader.reply().await], ["E 57014", "Z I"]);
            break;
        }
    }
    reader.query("SET statement_timeout = '400ms'").await;
    assert_eq!(reader.values("SELECT wire.total('a')").await, "57014");
    assert_eq!(reader.values("CALL wire.reset('c')").await, "08007");

    // By now, the writer's first call has been sent. The second must not start.
    site.cancel(&writer).await;
    site.stop = None;
    assert_eq!(reader.replies().await, "F 57P01|closed");
    assert!(timeout(MOMENT, writer.reply()).await.is_err());
    site.cluster.start_node(0).await;
    assert_eq!(writer.replies().await, "C CALL|Z I");
    assert_eq!(writer.replies().await, "F 57P01|closed");
    site.serving.await.unwrap();
}
