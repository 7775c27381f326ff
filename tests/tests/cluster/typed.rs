//! Typed clients on a real cluster: round trips for every type, and every kind of failure.

use std::convert::Infallible;
use std::fmt::Debug;

use aspen_client::tables::Allow;
use aspen_client::typed::{Call, Changes, Component, FromPayload, Table, TypedCallError};
use aspen_client::{
    Client, Error, ErrorKind, Expectation, GuestFault, Key, Read, ReadAt, Refusal, Timestamp,
    WatchFrom,
};
use aspen_node::Timing;
use aspen_protocol::ErrorReply;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;
use aspen_tests::typed::bank::{Bank, Receipt};
use aspen_tests::typed::echo::*;
use aspen_tests::typed::table_fixture;
use aspen_tests::typed::tables::{
    ClassAt, ClassRow_, ClassTable, MovingRow, MovingTable, SamplePayment, SamplePlace,
    SampleRights, SampleRow, SampleStatus, SampleTable,
};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn cluster_typed_client_calls_the_bank() {
    let cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("bank", component("bank")).await.unwrap();
    let bank = Bank::new(client.clone());
    bank.check().await.unwrap();
    for name in ["{t}ada", "{t}ben"] {
        bank.open(name, 100).key("{t}").await.unwrap();
    }

    let transfer = || bank.transfer("{t}ada", "{t}ben", 30).key("{t}");
    let tried = transfer().dry_run().await.unwrap();
    let want = Receipt { from_balance: 70, to_balance: 130 };
    assert_eq!((tried.effects.reads.len(), &tried.reply.as_ref().unwrap().value), (2, &want));
    let reply = transfer().reply().await.unwrap();
    assert_eq!(reply, tried.reply.unwrap(), "it did what it would have done");
    assert_eq!((reply.value, reply.writes), (want, 2));
    let across = transfer().cross_shard().await.unwrap();
    assert_eq!(across.value, Receipt { from_balance: 40, to_balance: 160 });
    let balance = bank.balance("{t}ada").key("{t}").query(ReadAt::Latest).await.unwrap();
    assert_eq!((balance.value, balance.writes), (40, 0));
    bank.touch().key("{t}").await.unwrap();

    // Make a call conditional on the account's version: first the current one, then a stale one.
    let account = Key::try_from("account/{t}ada").unwrap();
    let version = client.get(account.as_bytes()).await.unwrap().unwrap().version;
    let unchanged = || {
        let expected = Expectation::Version(version);
        vec![Read::Key { key: account.clone(), expected }]
    };
    let small = || bank.transfer("{t}ada", "{t}ben", 1).key("{t}");
    let reply = small().call_if(unchanged()).await.unwrap();
    assert_eq!((reply.value.from_balance, reply.writes), (39, 2));
    let conflict = small().call_if(unchanged()).await.unwrap_err();
    let conflicts = Error::from(conflict).conflicts().to_vec();
    let found: Vec<_> = conflicts.iter().map(|it| (&it.key, it.actual.version.get())).collect();
    assert_eq!(found, [(&account, version.get() + 1)]);
    assert_eq!(bank.transfer("{t}ben", "{t}ada", 1).key("{t}").await.unwrap().to_balance, 40);
    let nameless = Bank::named(client.clone(), "no name").touch().key("{t}");
    let nameless = nameless.call_if(unchanged()).await.unwrap_err();
    assert_eq!(nameless.kind(), ErrorKind::InvalidArgument);

    // Check an error returned by the function, and then errors returned by the system.
    let lean = bank.transfer("{t}ada", "{t}ben", 41).key("{t}").await.unwrap_err();
    assert_eq!(lean.to_string(), r#"the function returned an error: "account {t}ada has only 40""#);
    let TypedCallError::Returned { error, .. } = lean else { panic!("{lean}") };
    assert_eq!(error, "account {t}ada has only 40");
    let trial = bank.transfer("{t}ada", "{t}eve", 1).key("{t}").dry_run().await.unwrap();
    let Err(TypedCallError::Returned { error, .. }) = trial.reply else { panic!() };
    assert_eq!(error, "no account {t}eve");
    let writes = transfer().query(ReadAt::Latest).await.unwrap_err();
    let refused = Error::from(writes).reply().unwrap().clone();
    assert!(matches!(refused, ErrorReply::QueryWrites { .. }), "{refused}");
    let long = bank.balance("a").key("k".repeat(2000)).await.unwrap_err();
    assert_eq!(long.kind(), ErrorKind::InvalidArgument);
    let nobody = Bank::named(client.clone(), "nobody").balance("a").key("a").await.unwrap_err();
    assert_eq!(Error::from(nobody).refusal(), Some(&Refusal::ComponentUnknown));
    client.close().await;
    cluster.stop().await;
}

/// Returns the error kind and message.
async fn change<T, E>(call: Call<T, E>) -> (ErrorKind, String)
where
    T: FromPayload + Debug + 'static,
    E: FromPayload + Debug + 'static,
{
    let error = call.await.unwrap_err();
    let message = error.to_string();
    assert!(message.contains("does not match the generated client"), "{message}");
    (error.kind(), message)
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_typed_call_reports_a_changed_signature() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    let client = store.client();
    let bank = Bank::new(client.clone());
    let functions = client.functions().allowing(Allow { signatures: true, ..Allow::default() });
    functions.upload("bank", component("echo")).await.unwrap();
    let (gone, message) = change(bank.touch().key("k")).await;
    assert_eq!(gone, ErrorKind::FailedPrecondition);
    assert_eq!(
        message,
        "bank.touch does not match the generated client: function does not exist; regenerate the \
         client with `aspen function client-gen`"
    );
    let missing = bank.check().await.unwrap_err().to_string();
    assert_eq!(missing.matches(": func(").count(), 4);
    assert!(missing.contains("and touch: func();"), "{missing}");

    // Call the same functions with the outdated signatures that an older client might use.
    functions.upload("bank", component("bank")).await.unwrap();
    let old = Component::new(client.clone(), "bank");
    let mut open = old.call::<(), String>("open");
    open.arg("ada");
    assert!(change(open.key("ada")).await.1.contains("argument types differ"));
    let mut open = old.call::<u64, String>("open");
    open.arg("ada");
    open.arg(100u64);
    let (result, message) = change(open.key("ada")).await;
    assert_eq!(result, ErrorKind::OutcomeUnknown, "{message}");
    assert!(message.contains("unexpected result type: expected a value, found none"));
    let balance = bank.balance("ada").key("ada");
    assert_eq!(balance.await.unwrap(), 100, "it was applied");
    let mut balance = old.call::<u64, u32>("balance");
    balance.arg("eve");
    let (error, message) = change(balance.key("eve")).await;
    assert_eq!(error, ErrorKind::FailedPrecondition);
    assert!(message.contains("unexpected error type"), "{message}");
    let mut balance = old.call::<u64, Infallible>("balance");
    balance.arg("eve");
    let (_, message) = change(balance.key("eve")).await;
    assert!(message.contains("expected no error, found string"), "{message}");
    let mut balance = old.call::<u32, String>("balance");
    balance.arg("ada");
    let query = balance.key("ada").query(ReadAt::Latest).await.unwrap_err();
    assert_eq!(query.kind(), ErrorKind::FailedPrecondition, "a query applies nothing");
}

fn others(text: &str) -> Others {
    let (single, double) = (-0.5, 1e300);
    Others { truth: true, letter: 'ß', text: text.into(), single, double, bytes: vec![0, 255] }
}

const KEY: &str = "k";

#[tokio::test(flavor = "multi_thread")]
async fn cluster_typed_values_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    let client = store.client();
    client.functions().upload("echo", component("echo")).await.unwrap();
    let echo = Echo::new(client);
    echo.check().await.unwrap();

    for (a, c, e, g) in [(0, 0, 0, 0), (i8::MIN, i16::MIN, i32::MIN, i64::MIN)] {
        let (b, d, f, h) = (u8::MAX, u16::MAX, u32::MAX, u64::MAX);
        let numbers = Numbers { a, b, c, d, e, f, g, h };
        assert_eq!(echo.numbers(numbers.clone()).key(KEY).await.unwrap(), numbers);
    }
    assert_eq!(echo.others(others("æ")).key(KEY).await.unwrap(), others("æ"));
    let colors = echo.colors(Color::Green, vec![Color::Blue]).key(KEY).await.unwrap();
    assert_eq!(colors, [Color::Blue, Color::Green]);
    for rights in [Rights::default(), Rights { read: true, grant_all: true, write: false }] {
        assert_eq!(echo.rights(rights).key(KEY).await.unwrap(), rights);
    }
    let points = vec![Point { x: 1.0, y: -0.0 }, Point { x: f64::INFINITY, y: 0.1 }];
    assert_eq!(echo.points(points.clone()).key(KEY).await.unwrap(), points);
    for figure in [
        Figure::Dot(points[0].clone()),
        Figure::Polygon(points.clone()),
        Figure::Painted((Color::Red, points)),
        Figure::Nothing,
    ] {
        assert_eq!(echo.figure(figure.clone()).key(KEY).await.unwrap(), figure);
    }
    for (case, async_) in [(Choice::Some(Color::Red), Some(Color::Red)), (Choice::None, None)] {
        let words = Keywords { type_: "t".into(), self_: true, async_ };
        let back = echo.keywords(words.clone(), case.clone()).key(KEY).await.unwrap();
        assert_eq!(back, (words, case));
    }
    for deep in [None, Some(None), Some(Some(vec![None, Some("x".into())]))] {
        assert_eq!(echo.nested(deep.clone()).key(KEY).await.unwrap(), deep);
    }
    let two = (-1, ("two".to_string(), true));
    assert_eq!(echo.tuples((1,), two.clone()).key(KEY).await.unwrap(), ((1,), two));
    let items = vec![Ok(1), Err(Ok(())), Err(Err(()))];
    for (bare, ok) in [(Ok(()), Ok(7)), (Err("no".to_string()), Err(()))] {
        let back = echo.results(items.clone(), bare.clone(), ok).key(KEY).await.unwrap();
        assert_eq!(back, (items.clone(), bare, ok));
    }
    let back = echo.optional(Some("t"), Some(b"b"), vec!["c".into()]).key(KEY).await.unwrap();
    assert_eq!(back, (Some("t".into()), Some(b"b".to_vec()), vec!["c".into()]));
    let back = echo.optional(None, None, vec![]).key(KEY).await.unwrap();
    assert_eq!(back, (None, None, vec![]));
    assert_eq!(echo.raw(&[0, 1, 255]).key(KEY).await.unwrap(), [0, 1, 255]);
    errors_come_back(&echo).await;
}

async fn errors_come_back(echo: &Echo) {
    assert_eq!(echo.check_(7, None).key(KEY).await.unwrap(), 7);
    for problem in [Problem::Refused, Problem::TooMuch(9), Problem::Because(others("so"))] {
        let failed = echo.check_(7, Some(problem.clone())).key(KEY).await.unwrap_err();
        let TypedCallError::Returned { error, .. } = failed else { panic!("{failed}") };
        assert_eq!(error, problem);
    }
    echo.bare(true).key(KEY).await.unwrap();
    let bare = echo.bare(false).key(KEY).await.unwrap_err();
    assert!(matches!(bare, TypedCallError::Returned { error: (), .. }), "{bare}");
    let fault = echo.panic().key(KEY).await.unwrap_err();
    assert_eq!(Error::from(fault.clone()).fault(), Some(&GuestFault::Unreachable));
    let text = fault.to_string();
    assert!(text.starts_with("the function failed: panicked at "), "{text}");
    assert!(text.contains("lib.rs:") && text.ends_with(": as asked"), "{text}");
    let queried = echo.panic().key(KEY).query(ReadAt::Latest).await.unwrap_err();
    assert_eq!(queried.to_string(), text);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_typed_client_reads_and_watches_tables() {
    let cluster = Cluster::with_shards(1, 3, Timing::default()).await;
    let client = cluster.client().await;
    let time = table_fixture::load(&client).await;
    check_values(&client).await;
    check_selections(&client, time).await;
    check_watches(&client, time).await;
    check_versions(&client, time).await;
    cluster.stop().await;
}

async fn check_values(client: &Client) {
    let (table, id) = (SampleTable::new(client.clone()), (1 << 53) + 1);
    let want = SampleRow {
        group: "g".into(),
        id,
        delta: i64::MIN,
        small: u32::MAX,
        ratio: -0.0,
        flag: true,
        note: Some("é}\0".into()),
        blob: vec![0, 255],
        status: SampleStatus::Waiting,
        labels: vec![],
        scores: [("a".into(), -1), ("b".into(), 1)].into(),
        pair: (255, "x".into()),
        place: SamplePlace { x: 0, y: 2.0 },
        payment: SamplePayment::Card(id),
        price: "9999999999999999.99".parse().unwrap(),
        rate: "7.9228162514264337593543950335".parse().unwrap(),
        paid_at: "9999-12-31T23:59:59.999999Z".parse().unwrap(),
        token: "0190b5a0-7d7d-7000-8000-0000000000ff".parse().unwrap(),
        rights: SampleRights { grant_all: true, read: true },
    };
    assert_eq!(table.get("g", id, ReadAt::Latest).await.unwrap().unwrap(), want);
    assert_eq!(table.get("g", 1, ReadAt::Latest).await.unwrap(), None);
    assert_eq!(table.by_note().eq("é}\0").first().await.unwrap().unwrap(), want);
    let small = table.by_ratio().eq("g").eq(SampleStatus::Waiting).range(-0.5..0.5);
    assert_eq!(tokio::spawn(small.all()).await.unwrap().unwrap(), [want]);
    assert_eq!(table.scan().first().await.unwrap().unwrap().payment, SamplePayment::Cash);
    let total = table.deltas().eq("g").eq(true).total().await.unwrap();
    assert_eq!((total.count, total.sum), (2, -1 << 64));
}

async fn check_selections(client: &Client, time: Timestamp) {
    let ids = |rows: Result<Vec<ClassRow_>, Error>| {
        Vec::from_iter(rows.unwrap().iter().map(|it| it.from))
    };
    let (table, before) = (ClassTable::new(client.clone()), ReadAt::Time(time));
    let second = || table.get_().eq(-1).eq(ClassAt::X2nd);
    assert_eq!(ids(second().all().await), Vec::from_iter(1..300));
    assert_eq!(ids(second().rev().limit(200).all().await), Vec::from_iter((100..300).rev()));
    assert_eq!(ids(second().rev().limit(1).at(before).all().await), [300]);
    assert_eq!(ids(table.scan().eq(-1).range(3..=4).all().await), [3, 4]);
    assert_eq!(ids(table.scan().any_of([7, -1]).any_of([9, 3]).all().await), [3, 9]);
    assert_eq!(ids(second().skip(200).limit(2).all().await), [201, 202]);
    assert_eq!(second().count().await.unwrap(), 299);
    assert!(!second().skip(299).exists().await.unwrap());
    assert_eq!(table.aspen().groups().await.unwrap().len(), 3);
    assert_eq!(table.get(-1, 300, before).await.unwrap().unwrap().unregistered, 9);
    assert_eq!(table.aspen().at(before).total().await.unwrap().count, 301);
    assert_eq!(ids(second().at(ReadAt::Snapshot).all().await), Vec::from_iter(1..300));
}

async fn check_watches(client: &Client, time: Timestamp) {
    let table = ClassTable::new(client.clone());
    let mut watch = table.watch().eq(-1).start(WatchFrom::Time(time)).await.unwrap();
    let update = watch.recv().await.unwrap();
    assert_eq!(update.before.unwrap().unit_price_, None);
    assert_eq!(update.after.unwrap().unit_price_.unwrap().proto, [Some(7), None]);
    let token = || WatchFrom::Token(watch.token());
    let later_rows = table.watch().eq(-1).range(1..).start(WatchFrom::Time(time)).await;
    for watch in [table.watch().start(token()).await, later_rows] {
        let delete = watch.unwrap().recv().await.unwrap();
        assert_eq!((delete.before.unwrap().from, delete.after), (300, None));
    }
    let other_tag = table.watch().eq(1).start(token()).await.unwrap_err();
    let other_table = MovingTable::new(client.clone()).watch().start(token()).await.unwrap_err();
    assert_eq!([other_tag.kind(), other_table.kind()], [ErrorKind::InvalidArgument; 2]);
}

async fn check_versions(client: &Client, time: Timestamp) {
    let check = |error: Error, text: &str| {
        assert_eq!(error.kind(), ErrorKind::FailedPrecondition);
        assert!(error.to_string().contains(text), "{error}");
    };
    let new = MovingTable::new(client.clone());
    let at = ReadAt::Time(time);
    check(new.get(2, at).await.unwrap_err(), "found version 1");
    check(new.scan().at(at).all().await.unwrap_err(), "found version 1");
    check(new.prices().at(at).total().await.unwrap_err(), "found version 1");

    let declare = |ty| {
        let fields = json!([{"name": "id", "type": "u8"}, {"name": "price", "type": ty}]);
        let schema = json!({"name": "moving", "version": 1, "key": ["id"], "fields": fields});
        Table::new(client.clone(), &schema.to_string())
    };
    let retyped = declare("u8").get::<MovingRow>(vec![2.into()], at).await;
    check(retyped.unwrap_err(), "has no field `price: u8`");

    // An old client's watch stops at the migrated row, and a new client resumes from there.
    let old = declare("u32").select::<Changes<MovingRow>, ()>(None);
    let mut old = old.start(WatchFrom::Time(time)).await.unwrap();
    for _ in 0..2 {
        check(old.recv().await.unwrap_err(), "found version 2; regenerate");
    }
    let mut watch = new.watch().start(WatchFrom::Token(old.token())).await.unwrap();
    let change = watch.recv().await.unwrap();
    assert_eq!((change.before, change.after), (None, Some(MovingRow { id: 2, price: 500 })));
}
