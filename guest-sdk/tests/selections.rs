//! Selections in the Rust SDK: merged ranges, offsets, groups, deletes and partial updates.
//!
//! The tests of the TypeScript and Python SDKs have the same rows.

use aspen_guest::table::{Constraint, Group, TableErrorKind};
use aspen_guest::testing::Harness;
use aspen_guest::{Column, Date, Decimal, Table, any_of};

use self::Priority::{High, Low, Normal};

#[derive(Debug, PartialEq, Table)]
#[table(tag = team, key = id)]
#[index(latest = desc(due), table_wide)]
#[index(by_label = (labels, desc(due)), table_wide)]
#[index(by_owner = (owner, due), global)]
#[index(by_priority = (priority, hours))]
#[unique(by_ticket = ticket_code)]
#[count(total, table_wide)]
#[count(per_label = labels, table_wide)]
#[count(per_owner = owner)]
#[count(per_kind = (digest, cost), global)]
#[sum(spent = priority, of = cost, table_wide)]
#[sum(effort = due, of = hours, table_wide)]
struct Task {
    team: String,
    id: u32,
    owner: Option<String>,
    priority: Priority,
    labels: Vec<String>,
    due: Date,
    #[column(precision = 8, scale = 2)]
    cost: Decimal,
    hours: u32,
    digest: Vec<u8>,
    ticket_code: Option<String>,
    desk: Desk,
}

#[derive(Debug, PartialEq, Column)]
enum Priority {
    Low,
    Normal,
    High,
}

#[derive(Debug, PartialEq, Column)]
struct Desk {
    wing: String,
    floor: u8,
}

fn day(day: u32) -> Date {
    Date::from_ymd_opt(2030, 1, day).unwrap()
}

fn cents(cents: i64) -> Decimal {
    Decimal::new(cents, 2)
}

/// Returns a harness with six tasks, in which calls may use any tag.
fn tasks() -> Harness {
    let rows = [
        ("a", Some("ann"), High, "bug ui", 5, 150),
        ("b", Some("bob"), Low, "bug", 3, 200),
        ("a", None, Normal, "", 6, 150),
        ("c", Some("ann"), Low, "ui ui doc", 1, 25),
        ("b", Some("ann"), Normal, "doc bug", 4, 200),
        ("a", Some("bob"), High, "ui", 2, 25),
    ];
    let mut harness = Harness::new().cross_shard();
    for (id, (team, owner, priority, labels, due, cost)) in (1u32..).zip(rows) {
        let task = Task {
            team: team.into(),
            id,
            owner: owner.map(String::from),
            priority,
            labels: labels.split_whitespace().map(String::from).collect(),
            due: day(due),
            cost: cents(cost),
            hours: id,
            digest: vec![(id % 2) as u8, b'|'],
            ticket_code: Some(format!("T{id}")),
            desk: Desk { wing: "east".into(), floor: 1 },
        };
        harness.call(|| task.insert()).unwrap();
    }
    harness
}

fn ids(tasks: impl IntoIterator<Item = Task>) -> Vec<u32> {
    tasks.into_iter().map(|task| task.id).collect()
}

fn counts<K, S>(groups: Vec<Group<K, S>>) -> Vec<(K, u64)> {
    groups.into_iter().map(|group| (group.key, group.count)).collect()
}

#[test]
fn table_wide_index_orders_all_tags() {
    tasks().run(|| {
        assert_eq!(ids(Task::latest()), [3, 1, 5, 2, 6, 4]);
        assert_eq!(ids(Task::latest().range(day(2)..day(5)).rev()), [6, 2, 5]);
        assert_eq!(Task::total().count(), 6);
        assert_eq!(Task::effort().range(day(4)..).count(), 3);
        assert_eq!(Task::effort().range(day(4)..).sum(), 9);
    });
}

#[test]
fn global_index_without_a_value_omits_empty_options() {
    tasks().run(|| {
        assert_eq!(ids(Task::by_owner_all()), [4, 5, 1, 6, 2]);
        assert_eq!(ids(Task::by_owner_all().range(String::from("b")..)), [6, 2]);
    });
}

#[test]
fn enums_sort_as_declared() {
    tasks().run(|| {
        assert_eq!(ids(Task::by_priority("a")), [3, 1, 6]);
        assert_eq!(ids(Task::by_priority("b").range(Normal..)), [5]);
        assert_eq!(Task::spent().range(Normal..).sum(), cents(525));
    });
}

#[test]
fn several_values_are_merged_by_the_following_fields() {
    tasks().run(|| {
        assert_eq!(ids(Task::scan(any_of(["b", "a", "b", "z"]))), [1, 2, 3, 5, 6]);
        assert_eq!(ids(Task::by_priority(any_of(["a", "b"]))), [2, 3, 5, 1, 6]);
        assert_eq!(ids(Task::by_priority("a").any_of([High, Normal])), [1, 3, 6]);
        let both = Task::by_priority(any_of(["a", "b"])).any_of([High, Low]);
        assert_eq!(ids(both.range(2..)), [2, 6]);

        let owned = || Task::by_owner(any_of(["bob", "ann"]));
        assert_eq!(ids(owned().limit(3)), [4, 6, 2]);
        assert_eq!(ids(owned().rev().skip(1).limit(3)), [5, 2, 6]);
        assert_eq!(Task::per_owner(any_of(["a", "c"])).count(), 4);
    });
}

#[test]
fn empty_list_of_values_selects_nothing() {
    tasks().run(|| {
        let none = || Task::by_owner(any_of(Vec::<String>::new()));
        assert_eq!(none().page(2), (vec![], None));
        assert_eq!((none().count(), none().exists(), none().delete()), (0, false, 0));
    });
}

#[test]
fn cursor_resumes_a_merged_selection_in_a_later_call() {
    let mut harness = tasks();
    let mut page = |cursor| {
        let (rows, next) =
            harness.run(|| Task::by_owner(any_of(["ann", "bob"])).rev().after(cursor).page(3));
        (ids(rows), next)
    };
    let (first, cursor) = page(None);
    assert_eq!((first, page(cursor)), (vec![1, 5, 2], (vec![6, 4], None)));
}

#[test]
fn page_of_no_rows_has_a_cursor_if_rows_follow() {
    tasks().run(|| {
        let all = ids(Task::latest());
        for skipped in 0..all.len() {
            let (rows, cursor) = Task::latest().skip(skipped).page(0);
            assert!(rows.is_empty() && cursor.is_some());
            assert_eq!(Task::latest().after(cursor.clone()).page(0).1, cursor);
            assert_eq!(ids(Task::latest().after(cursor)), all[skipped..]);
        }
        assert_eq!(Task::latest().skip(all.len()).page(0).1, None);
        assert_eq!(Task::latest().limit(0).page(0).1, None);
    });
}

#[test]
fn index_on_a_list_selects_each_row_once() {
    tasks().run(|| {
        assert_eq!(ids(Task::by_label().eq("ui")), [1, 6, 4]);
        assert_eq!(ids(Task::by_label().any_of(["bug", "ui"])), [1, 5, 2, 6, 4]);
        assert_eq!(Task::by_label().any_of(["bug", "ui"]).count(), 5);
        assert_eq!(Task::per_label().eq("ui").count(), 3);
    });
}

#[test]
#[should_panic = "select a value for it"]
fn index_on_a_list_needs_an_element() {
    tasks().run(|| Task::by_label().count());
}

#[test]
fn skip_and_limit_apply_to_every_way_of_reading() {
    tasks().run(|| {
        let middle = || Task::latest().limit(3).skip(2);
        assert_eq!(ids(middle()), [5, 2, 6]);
        assert_eq!(ids(middle().rev()), [2, 5, 1]);
        assert_eq!(ids(middle().first()), [5]);
        assert_eq!((middle().count(), middle().skip(2).count()), (3, 2));
        assert_eq!([5, 6].map(|rows| Task::latest().skip(rows).exists()), [true, false]);

        let (rows, cursor) = middle().page(2);
        assert_eq!(ids(rows), [5, 2]);
        assert_eq!(ids(Task::latest().skip(1).after(cursor)), [4]);
        let (rows, cursor) = middle().page(3);
        assert_eq!((ids(rows), cursor), (vec![5, 2, 6], None));

        let none = || Task::latest().limit(0);
        assert_eq!((none().first(), none().next(), none().exists()), (None, None, false));
    });
}

#[test]
fn count_of_a_started_iterator_has_the_remaining_rows() {
    tasks().run(|| {
        let mut rows = Task::latest().skip(1).limit(4);
        assert_eq!(ids(rows.next()), [1]);
        assert_eq!(rows.count(), 3);
    });
}

#[test]
fn loop_that_writes_skips_once_and_keeps_its_limit() {
    tasks().run(|| {
        let mut seen = vec![];
        for task in Task::latest().skip(1).limit(3) {
            seen.push(task.id);
            Task::patch(&task.team, task.id, |fields| [fields.due.set(day(1))]).unwrap();
            Task::scan("b").eq(5).delete();
        }
        assert_eq!(seen, [1, 2, 6]);
    });
}

#[test]
fn groups_have_typed_keys_and_sums() {
    tasks().run(|| {
        let label = |label: &str, count: u64| ((label.to_string(),), count);
        let labels = [label("bug", 3), label("doc", 2), label("ui", 3)];
        assert_eq!(counts(Task::per_label().groups()), labels);

        let owner = |owner: Option<&str>| (("a".to_string(), owner.map(String::from)), 1u64);
        let owners = [None, Some("ann"), Some("bob")].map(owner);
        assert_eq!(counts(Task::per_owner("a").groups()), owners);

        let kind = |byte: u8, cost, count: u64| ((vec![byte, b'|'], cents(cost)), count);
        let kinds = [kind(0, 25, 2), kind(0, 200, 1), kind(1, 150, 2), kind(1, 200, 1)];
        assert_eq!(counts(Task::per_kind_all().groups()), kinds);

        let spent = |priority, sum| Group { key: (priority,), count: 2, sum: cents(sum) };
        assert_eq!(Task::spent().sums(), [spent(Low, 225), spent(Normal, 350), spent(High, 175)]);
        assert_eq!(counts(Task::spent().groups()), [((Low,), 2), ((Normal,), 2), ((High,), 2)]);
        let last = Group { key: (day(6),), count: 1, sum: 3i128 };
        assert_eq!(Task::effort().range(day(6)..).sums(), [last]);
        assert_eq!(counts(Task::total().groups()), [([0u8; 0], 6)]);
    });
}

#[test]
fn delete_removes_the_selected_rows_from_all_indexes() {
    tasks().run(|| {
        assert_eq!(Task::by_label().any_of(["bug", "doc"]).skip(1).limit(2).delete(), 2);
        assert_eq!(ids(Task::latest()), [3, 1, 6, 4]);
        assert_eq!(Task::scan("a").delete(), 3);
        assert_eq!(ids(Task::by_owner_all()), [4]);
        assert_eq!((Task::total().count(), Task::per_label().groups().len()), (1, 2));
    });
}

#[test]
fn patch_changes_only_its_fields() {
    tasks().run(|| {
        let before = Task::get("a", 1).unwrap();
        let desk = || Desk { wing: "west".into(), floor: 2 };
        let labels = || vec!["doc".to_string()];
        Task::patch("a", 1, |fields| {
            [fields.owner.set(None), fields.desk.set(desk()), fields.labels.set(labels())]
        })
        .unwrap();
        let after = Task { owner: None, desk: desk(), labels: labels(), ..before };
        assert_eq!(Task::get("a", 1), Some(after));
        assert_eq!(ids(Task::by_owner("ann")), [4, 5]);
        assert_eq!(ids(Task::by_label().eq("doc")), [1, 5, 4]);
    });
}

#[test]
fn patch_refuses_a_missing_row_and_another_key() {
    tasks().run(|| {
        let missing = Task::patch("a", 2, |fields| [fields.hours.set(0)]);
        assert_eq!(missing.unwrap_err().kind(), TableErrorKind::NotFound);
        let moved = Task::patch("a", 1, |fields| [fields.id.set(9)]).unwrap_err();
        assert_eq!((moved.kind(), moved.constraint()), (TableErrorKind::Invalid, None));
    });
}

#[test]
fn duplicate_names_its_constraint() {
    tasks().run(|| {
        let error = Task::get("a", 1).unwrap().insert().unwrap_err();
        let key = Constraint { index: None, fields: vec!["team".into(), "id".into()] };
        assert_eq!(error.constraint(), Some(&key));

        let patched = Task::patch("a", 1, |fields| [fields.ticket_code.set(Some("T3".into()))]);
        let fields = vec!["ticket_code".into()];
        let ticket = Constraint { index: Some("by_ticket".into()), fields };
        assert_eq!(patched.unwrap_err().constraint(), Some(&ticket));
    });
}
