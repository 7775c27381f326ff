//! Tables in the Rust SDK: the derived schema, the vectors that all SDKs share, and selections.

use std::collections::BTreeMap;

use aspen_guest::table::{Bytes, TableErrorKind};
use aspen_guest::testing::Harness;
use aspen_guest::{Column, Date, Decimal, Table, Timestamp, Uuid, store};
use aspen_tables::schema::Schema;
use serde_json::{Value as Json, json};

#[derive(Debug, Table)]
#[table(tag = group, key = id)]
#[index(by_ratio = (status, desc(ratio)))]
#[unique(by_note = note, global)]
#[sum(deltas = flag, of = delta)]
#[index(by_price = (price, paid_at, token))]
#[sum(prices, of = price)]
struct Sample {
    group: String,
    id: u64,
    delta: i64,
    #[column(default = 7)]
    small: u32,
    ratio: f64,
    flag: bool,
    note: Option<String>,
    blob: Bytes,
    status: Status,
    labels: Vec<String>,
    scores: BTreeMap<String, i32>,
    pair: (u8, String),
    place: Place,
    payment: Payment,
    #[column(precision = 18, scale = 2)]
    price: Decimal,
    rate: Decimal,
    paid_at: Timestamp,
    token: Uuid,
    rights: Rights,
}

aspen_guest::bitflags! {
    #[derive(Debug)]
    pub struct Rights: u8 {
        /// As `wit-bindgen` generates it.
        const READ = 1 << 0;
        const GRANT_ALL = 1 << 1;
    }
}

#[derive(Debug, Column)]
enum Status {
    Held,
    Waiting,
}

#[derive(Debug, Column)]
struct Place {
    y: f32,
    x: i16,
}

#[derive(Debug, Column)]
enum Payment {
    Cash,
    Card(u64),
}

fn vectors() -> Json {
    serde_json::from_str(include_str!("../table-vectors.json")).unwrap()
}

fn samples() -> [Sample; 3] {
    let first = || Sample {
        group: "g".into(),
        id: 1_800_000_000_000,
        delta: i64::MIN,
        small: 0,
        ratio: 2.0,
        flag: true,
        note: None,
        blob: Bytes(vec![]),
        status: Status::Held,
        labels: vec![String::new()],
        scores: BTreeMap::new(),
        pair: (0, String::new()),
        place: Place { y: 0.5, x: -1 },
        payment: Payment::Cash,
        price: Decimal::new(-1, 2),
        rate: Decimal::new(150, 2),
        paid_at: "0001-01-01T00:00:00Z".parse().unwrap(),
        token: Uuid::nil(),
        rights: Rights::empty(),
    };
    let second = Sample {
        id: (1 << 53) + 1,
        small: u32::MAX,
        ratio: -0.0,
        note: Some("é}\0".into()),
        blob: Bytes(vec![0, 0xff]),
        status: Status::Waiting,
        labels: vec![],
        scores: [("b".into(), 1), ("a".into(), -1)].into(),
        pair: (255, "x".into()),
        place: Place { y: 2.0, x: 0 },
        payment: Payment::Card((1 << 53) + 1),
        price: "9999999999999999.99".parse().unwrap(),
        rate: "7.9228162514264337593543950335".parse().unwrap(),
        paid_at: "9999-12-31T23:59:59.999999Z".parse().unwrap(),
        token: "0190b5a0-7d7d-7000-8000-0000000000ff".parse().unwrap(),
        rights: Rights::all(),
        ..first()
    };
    let third = Sample {
        id: u64::MAX,
        delta: 1,
        small: 7,
        ratio: f64::NAN,
        flag: false,
        note: Some(String::new()),
        blob: Bytes(vec![0x7d]),
        status: Status::Waiting,
        labels: vec!["a".into(), "b".into()],
        pair: (1, "y".into()),
        place: Place { y: -1.0, x: 1 },
        price: Decimal::new(0, 2),
        rate: Decimal::new(-3, 0),
        paid_at: Timestamp::from_timestamp_micros(-1).unwrap(),
        token: Uuid::max(),
        rights: Rights::READ,
        ..first()
    };
    [first(), second, third]
}

#[test]
fn derived_schema_matches_the_vector() {
    let derived = Schema::parse(&Sample::SCHEMA.to_array::<{ Sample::SCHEMA.size() }>()).unwrap();
    assert_eq!(derived, Schema::parse(vectors()["schema"].to_string().as_bytes()).unwrap());
}

#[test]
fn rows_are_stored_as_in_the_vector_and_read_back() {
    let mut shard = Harness::new();
    shard.call(|| samples().iter().try_for_each(Table::insert)).unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let stored = shard.scan("").into_iter();
    let stored: Json =
        stored.map(|it| json!({ "key": hex(&it.key), "value": hex(&it.record.value) })).collect();
    assert!(stored == vectors()["stored"], "stored: {stored}");
    shard.run(|| {
        assert_eq!(format!("{:?}", Vec::from_iter(Sample::scan("g"))), format!("{:?}", samples()));
        assert_eq!(Sample::deltas("g").eq(true).sum(), 2 * i128::from(i64::MIN));
        let id =
            |ratio: f64| Sample::by_ratio("g").eq(Status::Waiting).eq(ratio).first().unwrap().id;
        assert_eq!([id(0.0), id(-f64::NAN)], [(1 << 53) + 1, u64::MAX]);
        assert_eq!(Sample::by_note("").first().unwrap().id, u64::MAX);
    });
}

#[test]
fn decimals_sort_by_value_and_sum_exactly() {
    Harness::new().run(|| {
        samples().iter().try_for_each(Table::insert).unwrap();
        let low = Sample::by_price("g").range(..Decimal::ONE).map(|it| it.price.to_string());
        assert_eq!(Vec::from_iter(low), ["-0.01", "0.00"]);
        let fine = Decimal::new(5, 3);
        let count = |range| Sample::by_price("g").range(range).count();
        let ranges = [-fine..fine, fine..Decimal::MAX, Decimal::MIN..-fine, fine..fine];
        assert_eq!(ranges.map(count), [1, 1, 1, 0]);
        assert_eq!(Sample::by_price("g").eq(fine).count(), 0);
        let since = |time| Sample::by_price("g").eq(Decimal::ZERO).range(time..Timestamp::MAX_UTC);
        let times = [-1_001, -1_000, -999].map(Timestamp::from_timestamp_nanos);
        assert_eq!(times.map(|time| since(time).count()), [1, 1, 0]);
        assert_eq!(Sample::prices("g").sum().to_string(), "9999999999999999.98");
    });
}

#[derive(Debug, Column)]
enum Priority {
    Low,
    Normal,
    High,
}

#[derive(Debug, Table)]
#[table(tag = account, key = amount)]
#[index(by_due = desc(due))]
#[index(by_priority = priority)]
#[sum(owed, of = amount)]
struct Debt {
    account: u8,
    #[column(precision = 28, scale = 2)]
    amount: Decimal,
    due: Date,
    priority: Priority,
}

const AMOUNTS: [&str; 3] =
    ["-12345678901234567890123456.78", "0.01", "99999999999999999999999999.99"];

fn insert_debts() {
    let dates = ["9999-12-31", "0001-01-01", "2028-02-29"];
    let priorities = [Priority::High, Priority::Low, Priority::Normal];
    for ((amount, due), priority) in AMOUNTS.into_iter().zip(dates).zip(priorities) {
        let amount = amount.parse().unwrap();
        Debt { account: 1, amount, due: due.parse().unwrap(), priority }.insert().unwrap();
    }
}

#[test]
fn decimal_of_28_digits_is_a_key_a_bound_and_a_summand() {
    Harness::new().run(|| {
        insert_debts();
        let [low, _, high] = AMOUNTS.map(|text| text.parse::<Decimal>().unwrap());
        assert_eq!(Debt::get(1, high).unwrap().amount, high);
        let below = Debt::scan(1).range(low..high).map(|debt| debt.amount.to_string());
        assert_eq!(Vec::from_iter(below), AMOUNTS[..2]);
        assert_eq!(Debt::owed(1).sum().to_string(), "87654321098765432109876543.22");
    });
}

#[test]
fn dates_sort_by_day_and_enums_as_declared() {
    Harness::new().run(|| {
        insert_debts();
        let dates = Debt::by_due(1).map(|debt| debt.due.to_string());
        assert_eq!(Vec::from_iter(dates), ["9999-12-31", "2028-02-29", "0001-01-01"]);
        let urgent = Debt::by_priority(1).range(Priority::Normal..).map(|debt| debt.priority);
        assert_eq!(format!("{:?}", Vec::from_iter(urgent)), "[Normal, High]");

        let debt = Debt { due: Date::MAX, ..Debt::scan(1).first().unwrap() };
        assert_eq!(debt.upsert().unwrap_err().kind(), TableErrorKind::Invalid);
    });
}

#[test]
fn excess_precision_is_rejected() {
    let check = |change: fn(&mut Sample), expected: &str| {
        let [mut row, ..] = samples();
        change(&mut row);
        let error = Harness::new().call(|| row.insert()).unwrap_err();
        assert_eq!(error.kind(), TableErrorKind::Invalid);
        assert!(error.to_string().contains(expected), "{error}");
    };
    check(|it| it.price = Decimal::new(1_005, 3), "price: 1.005 has more than 2 decimal places");
    check(|it| it.price = Decimal::from(10_u64.pow(16)), "too large for decimal(18, 2)");
    check(|it| it.paid_at = Timestamp::from_timestamp_nanos(1), "whole microseconds");
    check(|it| it.paid_at = Timestamp::MAX_UTC, "paid_at: expected a timestamp");
}

#[derive(Debug, PartialEq, Table)]
#[table(tag = list, key = id)]
#[unique(by_rank = rank)]
struct Entry {
    list: u8,
    id: u64,
    rank: u64,
}

fn entries(count: u64) -> Harness {
    let mut shard = Harness::new();
    shard.call(|| (1..=count).try_for_each(|id| Entry { list: 0, id, rank: id }.insert())).unwrap();
    shard
}

#[test]
fn get_many_and_projections_keep_the_requested_order() {
    entries(3).run(|| {
        Entry { list: 0, id: 3, rank: 30 }.update().unwrap();
        let keys = [(0, 3), (0, 9), (0, 1), (0, 3)];
        let ranks = Entry::get_many(keys).into_iter().map(|row| Some(row?.rank));
        assert_eq!(Vec::from_iter(ranks), [Some(30), None, Some(1), Some(30)]);
        assert_eq!(Entry::get_fields(keys, |it| it.rank), [Some(30), None, Some(1), Some(30)]);
        let pairs = Entry::by_rank(0).rev().fields(|it| (it.rank, it.id));
        assert_eq!(Vec::from_iter(pairs), [(30, 3), (2, 2), (1, 1)]);
        let many = Entry::get_many((0..3_000).rev().map(|id| (0, id)));
        assert_eq!((many.len(), many.iter().position(Option::is_some)), (3_000, Some(2_996)));
    });
}

#[test]
fn cursor_resumes_in_a_later_call() {
    let mut shard = entries(6);
    let mut page = |cursor| {
        let (rows, next) = shard.run(|| Entry::by_rank(0).range(2..6).rev().after(cursor).page(2));
        (Vec::from_iter(rows.iter().map(|row| row.id)), next)
    };
    let (first, cursor) = page(None);
    assert_eq!((first, page(cursor)), (vec![5, 4], (vec![3, 2], None)));
}

#[test]
fn iterator_sees_writes_ahead_of_it() {
    entries(5).run(|| {
        let mut rows = Entry::scan(0).map(|row| row.rank);
        assert_eq!(rows.nth(1), Some(2));
        assert!(Entry::delete(0, 3));
        Entry { list: 0, id: 4, rank: 40 }.update().unwrap();
        assert_eq!(Vec::from_iter(rows), [40, 5]);
    });
}

#[test]
fn iterator_visits_each_row_once_although_the_loop_moves_and_adds_rows() {
    entries(3).run(|| {
        for row in Entry::by_rank(0).range(..100) {
            Entry { rank: row.rank + 10, ..row }.update().unwrap();
        }
        for row in Entry::scan(0) {
            Entry { id: row.id + 3, rank: row.rank + 10, ..row }.insert().unwrap();
        }
        assert_eq!(Vec::from_iter(Entry::scan(0).map(|row| row.rank)), [11, 12, 13, 21, 22, 23]);
    });
}

#[test]
fn rejected_write_changes_nothing_even_if_the_call_commits() {
    let mut shard = entries(2);
    let before = shard.scan("");
    let entry = |id, rank| Entry { list: 0, id, rank };
    let results = shard.run(|| [entry(1, 9).insert(), entry(1, 2).upsert(), entry(3, 3).update()]);
    let kinds = [TableErrorKind::Duplicate, TableErrorKind::Duplicate, TableErrorKind::NotFound];
    assert_eq!((results.map(|it| it.unwrap_err().kind()), shard.scan("")), (kinds, before));
}

#[test]
fn sequence_starts_after_existing_rows_and_never_repeats() {
    entries(2).run(|| {
        assert_eq!(Entry::next_id(0), Ok(3));
        Entry::delete(0, 2);
        assert_eq!(Entry::next_id(0), Ok(4));
    });
}

#[test]
fn table_whose_key_is_one_integer_has_no_sequence() {
    #[derive(Table)]
    #[table(tag = id)]
    struct Member {
        id: i64,
    }

    Harness::new().run(|| {
        Member { id: 1 }.insert().unwrap();
        let error = Member::next_id(0).unwrap_err();
        assert_eq!(error.kind(), TableErrorKind::Invalid);
        assert!(error.to_string().contains("the whole primary key of member"), "{error}");
    });
}

#[test]
#[should_panic = "use the table API"]
fn raw_write_to_a_table_is_refused() {
    Harness::new().run(|| store::put("@table/entry/row/{0}", ""));
}

#[test]
fn records_of_hand_written_wit_are_stored_as_exact_types() {
    #[derive(Column)]
    struct Amount {
        decimal_text: String,
    }
    #[derive(Column)]
    struct Time {
        unix_micros: i64,
    }
    #[derive(Column)]
    struct Id {
        uuid_text: String,
    }
    #[derive(Table)]
    #[table(tag = id, key = due)]
    struct Bill {
        id: Id,
        due: Time,
        #[column(scale = 2)]
        amount: Amount,
    }

    let id = || Id { uuid_text: "F".repeat(32) };
    let bill = |text: &str| Bill {
        id: id(),
        due: Time { unix_micros: -1 },
        amount: Amount { decimal_text: text.into() },
    };
    Harness::new().run(|| {
        assert!(bill("1.005").insert().is_err());
        bill("1.5").insert().unwrap();
        let found = Bill::get(id(), Time { unix_micros: -1 }).unwrap();
        assert_eq!(found.id.uuid_text, Uuid::max().to_string());
        assert_eq!((&*found.amount.decimal_text, found.due.unix_micros), ("1.50", -1));
    });
}

#[test]
fn column_has_a_default_and_a_former_name() {
    #[derive(Table)]
    #[table(tag = id)]
    struct User {
        id: u8,
        #[column(default = [Rights::GRANT_ALL], renamed_from = "roles")]
        rights: Rights,
    }

    let schema = Schema::parse(&User::SCHEMA.to_array::<{ User::SCHEMA.size() }>()).unwrap();
    assert_eq!(schema.fields[1].default, Some(json!(["grant-all"])));
    assert_eq!(schema.fields[1].renamed_from, ["roles"]);
}

#[test]
fn bound_in_a_leap_second_is_before_the_next_day() {
    #[derive(Table)]
    #[table(tag = log, key = time)]
    struct Event {
        log: u8,
        time: Timestamp,
    }

    let time = |text: &str| text.parse::<Timestamp>().unwrap();
    Harness::new().run(|| {
        for text in ["2016-12-31T23:59:59.999999Z", "2017-01-01T00:00:00Z"] {
            Event { log: 1, time: time(text) }.insert().unwrap();
        }
        let leap = time("2016-12-31T23:59:60.5Z");
        assert_eq!(Event::scan(1).range(..leap).count(), 1);
        assert_eq!(Event::scan(1).range(leap..).count(), 1);
    });
}

#[test]
fn wide_table_can_be_migrated_again_and_again() {
    let cases = Vec::from_iter((0..1500).map(|at| format!("case-{at}")));
    let fields = json!([{"name": "id", "type": "u8"}, {"name": "kind", "type": {"enum": cases}}]);
    let mut table = None;
    for version in 1..12 {
        let mut schema =
            json!({"name": "wide", "version": version, "key": ["id"], "fields": fields});
        if version > 1 {
            schema["previous"] =
                json!({"fields": [fields[0]], "export": aspen_tables::schema::MIGRATION_EXPORT});
        }
        let schema = Schema::parse(schema.to_string().as_bytes()).unwrap();
        let next = aspen_tables::evolve::plan(table.as_ref(), &schema).unwrap().target.unwrap();
        assert_eq!(next.former.last().map_or(0, |it| it.version), version - 1);
        assert!(next.former.len() <= 1);
        table = Some(next);
    }
}

#[derive(Table)]
#[table(replicated, key = id)]
#[unique(by_name = name, global)]
struct Country {
    id: u32,
    name: String,
}

#[test]
fn replicated_table_is_readable_under_any_tag() {
    let mut harness = Harness::new();
    harness.run(|| {
        for (id, name) in [(1, "Chad"), (2, "Peru")] {
            Country { id, name: name.into() }.insert().unwrap();
        }
        assert!(Country { id: 3, name: "Peru".into() }.insert().is_err());
    });
    harness.run(|| {
        store::put("{order}/1", Country::get(1).unwrap().name);
        assert_eq!(Country::by_name("Peru").first().unwrap().id, 2);
    });
}

#[test]
#[should_panic(expected = "different tag")]
fn reading_a_replicated_table_does_not_make_a_call_cross_shard() {
    Harness::new().run(|| {
        assert!(Country::by_name("Peru").first().is_none());
        store::put("{a}", "");
        store::put("{b}", "");
    });
}

#[test]
fn replicated_table_refuses_an_index_per_row() {
    let schema = json!({
        "name": "t", "version": 1, "key": ["id"], "replicated": true,
        "fields": [{"name": "id", "type": "u8"}, {"name": "code", "type": "u8"}],
        "indexes": [{"name": "by_code", "kind": "unique", "fields": ["code"]}],
    });
    let error = Schema::parse(schema.to_string().as_bytes()).unwrap_err();
    assert!(error.to_string().contains("declare it `global`"), "{error}");
}
