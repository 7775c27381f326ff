//! The reads of a cross-shard function, and which of them are validated at commit.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

use aspen_core::cross_shard::{Need, ReadAhead};
use aspen_core::ids::{ComponentHash, LeaseId, Revision, ShardId, Version};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Expectation, Read};
use aspen_core::view::{Components, HostError, Record, View};
use aspen_core::view::{Item, Page};
use bytes::Bytes;

const HOME: ShardId = ShardId::new(0);

fn key(text: &str) -> Key {
    Key::try_from(text).unwrap()
}

fn record(revision: u64) -> Record {
    Record {
        value: Value::try_from("v").unwrap(),
        version: Version::new(1),
        create_revision: Revision::new(revision),
        mod_revision: Revision::new(revision),
        lease: LeaseId::NONE,
    }
}

fn page(revision: u64, keys: &[&str], more: bool) -> Page {
    let items = keys.iter().map(|text| Item { key: key(text), record: record(1) }).collect();
    Page { revision: Revision::new(revision), items, more }
}

fn scan(known: &ReadAhead, range: &KeyRange, reverse: bool, most: usize) -> Option<Vec<String>> {
    let mut found = vec![];
    let scanned = known.scan(range, reverse, &mut |key, _| {
        found.push(String::from_utf8_lossy(key).into_owned());
        found.len() < most
    });
    scanned.ok().map(|()| found)
}

/// Returns the ranges that must be unchanged at commit, with their shards and revisions.
fn ranges(known: &ReadAhead) -> Vec<(String, u16, u64)> {
    let range = |read| {
        let Read::Range { range, unchanged_since, shard } = read else { panic!("no key was read") };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace('\0', "+");
        let end = range.end.as_ref().map_or(String::new(), |end| text(end));
        let shard = shard.expect("it says which").get();
        (format!("{}..{end}", text(&range.start)), shard, unchanged_since.get())
    };
    known.reads().into_iter().map(range).collect()
}

fn nothing() -> ReadAhead {
    ReadAhead::new(ComponentHash::new([1; 32]), Bytes::from_static(b"code"))
}

#[test]
fn read_ahead_requests_missing_keys_and_records_its_reads() {
    let mut known = nothing();
    assert!(known.get(&key("a")).is_err());
    assert_eq!(known.need(), Some(Need::Keys(vec![key("a")])));
    assert_eq!(known.need(), None);
    known.knows_key(key("a"), Some(record(7))).unwrap();
    known.knows_key(key("b"), None).unwrap();
    assert_eq!(known.get(&key("a")).unwrap(), Some(record(7)));
    assert_eq!(known.get(&key("b")).unwrap(), None);
    let expected = [
        Read::key(key("a"), Expectation::ModRevision(Revision::new(7))),
        Read::key(key("b"), Expectation::Absent),
    ];
    assert_eq!(known.reads(), expected);
    let hash = ComponentHash::new([1; 32]);
    assert_eq!(known.component(&hash).unwrap().as_deref(), Some(&b"code"[..]));
    assert_eq!(known.component(&ComponentHash::new([2; 32])).unwrap(), None);
}

#[test]
fn read_ahead_reads_a_range_page_by_page_in_both_directions() {
    for reverse in [false, true] {
        let mut known = nothing();
        let range = KeyRange::from("a".."f");
        let mut reported: Vec<&str> = vec!["a", "b", "c", "d"];
        if reverse {
            reported.reverse();
        }
        assert_eq!(scan(&known, &range, reverse, 9), None);
        let Some(Need::Page { rest, .. }) = known.need() else { panic!() };
        assert_eq!(rest, range);
        known.knows_pages(&rest, reverse, vec![(HOME, page(5, &reported[..2], true))]).unwrap();
        assert_eq!(scan(&known, &range, reverse, 2).unwrap(), reported[..2], "it wanted no more");
        assert_eq!(known.need(), None);
        assert_eq!(scan(&known, &range, reverse, 9), None);
        let Some(Need::Page { rest, .. }) = known.need() else { panic!() };
        known.knows_pages(&rest, reverse, vec![(HOME, page(6, &reported[2..], false))]).unwrap();
        assert_eq!(scan(&known, &range, reverse, 9).unwrap(), reported);
        assert_eq!(known.need(), None);
        let ranges: Vec<(String, u64)> =
            ranges(&known).into_iter().map(|(range, _, since)| (range, since)).collect();
        let want = if reverse {
            [("c..f".to_string(), 5), ("a..c".to_string(), 6)]
        } else {
            [("a..b+".to_string(), 5), ("b+..f".to_string(), 6)]
        };
        assert_eq!(ranges, want);
    }
}

/// A function that takes the head of a queue does not depend on the later items.
#[test]
fn read_ahead_records_a_range_up_to_the_last_returned_key() {
    for (reverse, wanted, want) in [
        (false, 1, "a..b+"),
        (false, 2, "a..c+"),
        (false, 9, "a..f"),
        (true, 1, "d..f"),
        (true, 2, "c..f"),
    ] {
        let mut known = nothing();
        let range = KeyRange::from("a".."f");
        let reported = if reverse { ["d", "c", "b"] } else { ["b", "c", "d"] };
        assert_eq!(scan(&known, &range, reverse, wanted), None);
        let Some(Need::Page { rest, .. }) = known.need() else { panic!() };
        known.knows_pages(&rest, reverse, vec![(HOME, page(5, &reported, false))]).unwrap();
        // A shorter scan of the same range does not shrink the read set.
        for most in [wanted, 1] {
            assert_eq!(scan(&known, &range, reverse, most).unwrap(), reported[..most.min(3)]);
        }
        assert_eq!(ranges(&known), [(want.to_string(), 0, 5)], "{wanted} {reverse}");
    }
}

/// Two shards with interleaved keys. The merged range is complete only up to the end of the partial
/// page that ends first.
#[test]
fn read_ahead_merges_ranges_up_to_each_shards_progress() {
    let other = ShardId::new(4);
    for reverse in [false, true] {
        let mut known = nothing();
        let range = KeyRange::from("a".."z");
        let turned = |keys: &[&'static str]| -> Vec<&str> {
            let mut keys = keys.to_vec();
            if reverse {
                keys.reverse();
            }
            keys
        };
        let (all, first, second) = if reverse {
            (vec!["f", "e", "d", "c", "b", "a"], ["d", "f"], ["a", "c", "e"])
        } else {
            (vec!["a", "b", "c", "d", "e", "f"], ["a", "c"], ["b", "d", "f"])
        };
        assert_eq!(scan(&known, &range, reverse, 9), None);
        let Some(Need::Page { rest, .. }) = known.need() else { panic!() };
        let pages =
            vec![(HOME, page(5, &turned(&first), true)), (other, page(7, &turned(&second), false))];
        known.knows_pages(&rest, reverse, pages).unwrap();
        assert_eq!(
            scan(&known, &range, reverse, 3).unwrap(),
            all[..3],
            "as far as the first is known"
        );
        assert_eq!(scan(&known, &range, reverse, 4), None);
        let Some(Need::Page { rest, .. }) = known.need() else { panic!() };
        let (last, again): (_, &[&str]) =
            if reverse { ("b", &["a", "c"]) } else { ("e", &["d", "f"]) };
        let pages = vec![(HOME, page(8, &[last], false)), (other, page(7, &turned(again), false))];
        known.knows_pages(&rest, reverse, pages).unwrap();
        assert_eq!(scan(&known, &range, reverse, 9).unwrap(), all);
        let (one, two) = if reverse { ("d..z", "a..d") } else { ("a..c+", "c+..z") };
        let want = [(one, 0, 5), (one, 4, 7), (two, 0, 8), (two, 4, 7)];
        assert_eq!(
            ranges(&known),
            want.map(|(range, shard, since)| (range.to_string(), shard, since))
        );
    }
}

#[test]
fn scanned_key_is_not_fetched_again() {
    for (reverse, keys) in [(false, ["a", "b", "c"]), (true, ["c", "b", "a"])] {
        let (mut known, range) = (nothing(), KeyRange::from("a".."z"));
        known.knows_pages(&range, reverse, vec![(HOME, page(5, &keys, false))]).unwrap();
        assert_eq!(scan(&known, &range, reverse, 2).unwrap(), keys[..2]);
        assert!(keys[..2].iter().all(|name| known.get(&key(name)).unwrap().is_some()));
        // The scan stopped before this key, so its range read does not cover the key.
        assert!(known.get(&key(keys[2])).is_err());
    }
}

#[test]
fn prefetch_asks_for_all_missing_keys_in_one_step() {
    let mut known = nothing();
    known.knows_key(key("b"), None).unwrap();
    assert!(known.prefetch(&["c", "b", "a", "c"].map(key)).is_err());
    assert_eq!(known.need(), Some(Need::Keys(vec![key("a"), key("c")])));
    known.prefetch(&[key("b")]).unwrap();
    assert_eq!(known.need(), None);
}

#[test]
fn read_ahead_is_bounded() {
    let mut known = nothing();
    let mut refused = None;
    for n in 0..2_000 {
        refused = known.knows_key(key(&format!("k{n}")), None).err();
        if refused.is_some() {
            break;
        }
    }
    assert_eq!(refused, Some(Refusal::TooManyReadsAndWrites { reads: 1025, writes: 0 }));
}

/// Runs a function until it lacks nothing. Keys that start with `+` exist. Returns the number of
/// runs and of reads.
fn drive(function: impl Fn(&ReadAhead) -> Result<(), HostError>) -> (usize, usize) {
    let (mut known, mut runs) = (nothing(), 0);
    loop {
        runs += 1;
        let result = function(&known);
        let Some(Need::Keys(keys)) = known.need() else {
            return result.map(|()| (runs, known.reads().len())).unwrap();
        };
        let fetched = keys.into_iter().try_for_each(|key| {
            let record = key.as_bytes().starts_with(b"+").then(|| record(1));
            known.knows_key(key, record)
        });
        assert!(fetched.is_ok() || known.abandon_speculation(), "{fetched:?}");
    }
}

#[test]
fn independent_reads_need_a_logarithmic_number_of_runs() {
    for prefix in ["+", "-"] {
        let get = |view: &ReadAhead, n| view.get(&key(&format!("{prefix}{n}"))).map(drop);
        assert_eq!(drive(|view| (0..1024).try_for_each(|n| get(view, n))), (13, 1024));
    }
}

#[test]
fn wrong_guesses_are_not_validated_and_do_not_count_toward_limits() {
    for count in [8, 100] {
        let function = |view: &ReadAhead| {
            for n in 0..count {
                if view.get(&key(&format!("+{n}")))?.is_none() {
                    (0..).try_for_each(|m| view.get(&key(&format!("-{n}/{m}"))).map(drop))?;
                }
            }
            Ok(())
        };
        assert_eq!(drive(function).1, count);
    }
}
