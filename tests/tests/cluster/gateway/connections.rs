//! Pools, limits, and clients that break the protocol.

use aspen_client::{Secret, Ticket};
use aspen_fuzz::mutated;
use aspen_fuzz::share::Share;
use aspen_gateway::limits::{MESSAGE_BYTES_MAX, STATEMENT_BYTES_MAX, TICKETS_MAX};
use aspen_gateway::{Config, Gateway};
use pgwire::messages::extendedquery::{Bind, Close, Describe, Execute, Flush, Parse, Sync};
use pgwire::messages::simplequery::Query;
use pgwire::messages::startup::{GssEncRequest, Password, SslRequest, Startup};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::driver::{Site, bind, execute, messages, parse};

#[tokio::test]
async fn gateway_listens_only_on_this_machine() {
    let error = Gateway::bind(([0, 0, 0, 0], 0).into()).unwrap_err().to_string();
    assert!(error.contains("not a loopback address"), "{error}");

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(".s.PGSQL.5432");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let gateway = Gateway::bind_socket(directory.path(), 5432).await.expect("a stale socket");
    Gateway::bind_socket(directory.path(), 5432).await.expect_err("a socket in use");
    assert!(path.exists());
    drop(gateway);
    assert!(!path.exists());
}

#[tokio::test]
async fn startup_declines_encryption_and_newer_protocols() {
    let site = Site::start().await;
    let mut driver = site.open().await;
    for request in [messages![GssEncRequest::new()], messages![SslRequest::new()]] {
        driver.send(&request).await;
        assert_eq!(driver.socket.read_u8().await.unwrap(), b'N');
    }
    let mut startup = Startup::new();
    startup.protocol_number_minor = 2;
    for (name, value) in [("_pq_.x", "1"), ("options", "-c statement_timeout=5s"), ("user", "ada")]
    {
        startup.parameters.insert(name.into(), value.into());
    }
    let login = messages![startup, Password::new(site.cluster.ticket())];
    assert_eq!(driver.exchange(&login).await, r#"v 30000 ["_pq_.x"]|Z I"#);
    let shown = driver.values("SHOW statement_timeout; SELECT current_user").await;
    assert_eq!(shown, "5000ms|ada");
}

#[tokio::test]
async fn pool_can_ping_and_reset_a_connection() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    for ping in ["", ";", "-- ping"] {
        assert_eq!(driver.query(ping).await, "I|Z I");
    }
    assert_eq!(driver.query("SELECT 1").await, "T ?column?:23|D 1|C SELECT 1|Z I");
    let name = "SHOW application_name";
    driver.query("SET application_name = 'a'").await;
    driver.query("BEGIN; SET application_name = 'b'; ROLLBACK").await;
    driver.query("BEGIN; SET LOCAL application_name = 'c'; COMMIT").await;
    driver.query("SET application_name = 'd'; CALL wire.missing()").await;
    assert_eq!(driver.values(name).await, "a");
    for (query, code) in [
        ("SET client_encoding = 'LATIN1'", "22023"),
        ("SET standard_conforming_strings = off", "22023"),
        ("SET app.tenant = 'a'", "42704"),
    ] {
        assert_eq!(driver.values(query).await, code, "{query}");
    }

    let prepare = messages![parse("s", "CALL wire.add('a', 1)"), Sync::new()];
    assert_eq!(driver.exchange(&prepare).await, "1|Z I");
    assert_eq!(driver.exchange(&prepare).await, "E 42P05|Z I");
    assert_eq!(driver.query("DISCARD ALL").await, "C DISCARD ALL|Z I");
    assert_eq!(driver.values(name).await, "");

    // JDBC repeats a statement after 26000, so that error must precede the call.
    let run = messages![bind("s", &[]), execute(), Sync::new()];
    assert_eq!(driver.exchange(&run).await, "E 26000|Z I");
    assert_eq!(site.total("a").await, 0);
}

#[tokio::test]
async fn concurrent_connections_share_one_client() {
    let mut config = Config::default();
    config.connections_max = 64;
    let site = Site::with(1, config).await;
    let mut drivers = futures::future::join_all((0..64).map(|_| site.connect())).await;
    assert_eq!(site.login(&site.cluster.ticket()).await.err().unwrap(), "F 53300|closed");

    // Each separate client would open its own session in the cluster.
    drivers[0].query("CALL wire.add('a', 1)").await;
    let before = sessions(&site).await;
    assert!(before > 0);
    for driver in &mut drivers {
        driver.send(&messages![Query::new("CALL wire.add('a', 1)".into())]).await;
    }
    for driver in &mut drivers {
        assert!(driver.replies().await.ends_with("C CALL|Z I"));
    }
    assert_eq!(site.total("a").await, 65);
    assert_eq!(sessions(&site).await, before);
}

async fn sessions(site: &Site) -> u64 {
    let holdings = site.client.admin().holdings().await.unwrap();
    holdings.iter().flatten().map(|(_, held)| held.sessions).sum()
}

#[tokio::test]
async fn bad_input_harms_only_its_own_statement_or_connection() {
    let site = Site::start().await;
    let mut driver = site.connect().await;

    // These stall before the login, within a message, and by never reading their replies.
    let _silent = site.open().await;
    let mut partial = site.connect().await;
    partial.send(b"Q\0\0\x10\0CALL").await;
    let mut deaf = site.connect().await;
    deaf.send(&messages![Query::new("CALL wire.lines('a', 10, 50000)".into())].repeat(100)).await;

    let huge = format!("CALL wire.add('{}', 1)", "a".repeat(MESSAGE_BYTES_MAX));
    assert_eq!(driver.query(&huge).await, "E 54000|Z I");
    let oversized = messages![parse("", "CALL wire.add($1, 1)"), bind("", &[&huge]), execute()];
    assert_eq!(
        driver.exchange(&[oversized, messages![Sync::new()]].concat()).await,
        "1|E 54000|Z I"
    );
    let long = format!("CALL wire.total('{}')", "a".repeat(STATEMENT_BYTES_MAX));
    assert_eq!(driver.exchange(&messages![parse("s", &long), Sync::new()]).await, "E 54000|Z I");
    assert_eq!(driver.query("CALL wire.add('a', 1)\0 -- more").await, "E 08P01|Z I");
    let mut invalid = messages![Query::new("CALL wire.add('?', 1)".into())];
    *invalid.iter_mut().find(|byte| **byte == b'?').unwrap() = 0xff;
    assert_eq!(driver.exchange(&invalid).await, "E 22021|Z I");

    for garbage in [&b"?\0\0\0\x04"[..], b"Q\0\0\0\0", b"S\x7f\0\0\0", b"B\0\0\0\x06\0\0"] {
        assert_eq!(site.connect().await.exchange(garbage).await, "F 08P01|closed", "{garbage:?}");
    }
    assert_eq!(site.open().await.exchange(b"GET / HTTP/1.1\r\n\r\n").await, "F 08P01|closed");
    let no_password = messages![Startup::new(), Query::new("CALL wire.add('a', 1)".into())];
    assert_eq!(site.open().await.exchange(&no_password).await, "F 08P01|closed");
    assert_eq!(driver.values("CALL wire.add('a', 1)").await, "1");
}

#[tokio::test]
async fn short_message_cannot_expand_without_bound() {
    let site = Site::start().await;
    let mut driver = site.connect().await;

    // Each of these numerics has 14 bytes, but 800 digits.
    let numeric = [0, 0, 0, 10, 0, 1, 0, 99, 0, 0, 0x01, 0x90, 0, 1];
    let header = [1, 0, 1700, 65_000, 1].map(i32::to_be_bytes).concat();
    let array = [header, numeric.repeat(65_000)].concat();
    assert_eq!(driver.with_parameter("SELECT 1", 1231, 1, &array).await, "E 54000");

    let copies = format!("CALL wire.decimals(ARRAY[$1{}])", ", $1".repeat(20));
    assert_eq!(driver.with_parameter(&copies, 25, 0, &vec![b'1'; 1 << 20]).await, "E 54000");
    let literal = format!("CALL wire.decimals('{{{}1}}')", "1,".repeat(100_000));
    assert_eq!(driver.values(&literal).await, "54000");

    // Only a length of -1 means null, which here would mean no key.
    let call = messages![parse("", "CALL wire.add('a', 1, idempotency_key => $1)")];
    let negative = b"B\0\0\0\x10\0\0\0\0\0\x01\xff\xff\xff\xfe\0\0";
    let all = [&call[..], negative, &messages![execute(), Sync::new()]].concat();
    assert_eq!(driver.exchange(&all).await, "1|E 08P01|Z I");
}

#[tokio::test]
async fn invented_keys_do_not_lock_out_a_valid_ticket() {
    let site = Site::start().await;
    let root: Ticket = site.cluster.ticket().parse().unwrap();
    let mut forgers = vec![];
    for _ in 0..=TICKETS_MAX {
        let ticket = Ticket::new(root.cluster(), root.nodes().to_vec(), Some(Secret::generate()));
        let mut forger = site.open().await;
        forger.send(&messages![Startup::new(), Password::new(ticket.unwrap().to_string())]).await;
        forgers.push(forger);
    }
    assert_eq!(site.connect().await.values("CALL wire.add('a', 1)").await, "1");
    assert_eq!(forgers[0].replies().await, "F 28P01|closed");
}

/// Returns valid conversations that use every message and every kind of parameter.
fn conversations() -> Vec<Vec<u8>> {
    let mut all = vec![];
    let array = [1, 0, 1700, 1, 1, 10].map(i32::to_be_bytes).concat();
    let numeric = [0, 1, 0, 0, 0x40, 0, 0, 2, 0, 5];
    for (oid, format, value) in [
        (1231, 1, [&array[..], &numeric].concat()),
        (0, 0, br#"{1.5,"2e3",NULL}"#.to_vec()),
        (3802, 1, b"\x01[1.5, \"2\", {\"a\": [null]}]".to_vec()),
        (1184, 0, b"2030-01-31 08:00:00.5+05:30".to_vec()),
        (1082, 0, b"2030-01-31 00:00:00 -0800".to_vec()),
        (17, 0, br"a\\\377".to_vec()),
    ] {
        let name = || Some("n".to_string());
        all.push(messages![
            Parse::new(name(), "SELECT * FROM wire.decimals($1)".into(), vec![oid]),
            Describe::new(b'S', name()),
            Bind::new(name(), name(), vec![format], vec![Some(value.into())], vec![1]),
            Execute::new(name(), 1),
            Flush::new(),
            Close::new(b'P', name()),
            Sync::new(),
        ]);
    }
    for query in [
        "BEGIN READ ONLY; SAVEPOINT a; SET statement_timeout = '9s'; ROLLBACK TO a; COMMIT",
        r"CALL wire.decimals(ARRAY[1.5::float8::numeric, E'\x31', $a$2$a$])",
        r#"LISTEN "wire.total('a')"; UNLISTEN *; DISCARD ALL"#,
    ] {
        all.push(messages![Query::new(query.into())]);
    }
    all
}

#[tokio::test]
async fn mutated_messages_never_stop_the_gateway() {
    let site = Site::start().await;
    let login = messages![Startup::new(), Password::new(site.cluster.ticket())];
    let strategy = mutated([conversations(), vec![login.clone()]].concat());
    let mut runner = TestRunner::default();
    for case in 0..Share::of_this_run().cases(36_000) {
        let bytes = strategy.new_tree(&mut runner).unwrap().current();
        let mut driver = site.open().await;
        let prefix = if case % 8 == 0 { &[][..] } else { &login };
        // The gateway may close the connection before it has read everything.
        let _ = driver.socket.write_all(&[prefix, &bytes].concat()).await;
        let _ = driver.socket.shutdown().await;
        let _ = driver.socket.read_to_end(&mut vec![]).await;
        assert!(!site.serving.is_finished(), "{bytes:?}");
    }
    assert_eq!(site.connect().await.values("SELECT 1").await, "1");
}
