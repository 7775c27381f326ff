//! A page of a scan: the stored keys of a range, merged with the call's own writes.
//!
//! Guarantees the same page as a scan after the writes are applied, in either direction. A page
//! ends at its entry limit, or after the entry that takes it past `SCAN_PAGE_BYTES`. Out of scope:
//! fuel costs, which the caller charges per key.

use std::iter::Peekable;

use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::limits::{SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES};
use aspen_core::view::{Record, View};

use super::call_stop::CallStop;
use super::overlay::{Overlay, Write};

/// One page of a scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ScanPage {
    pub items: Vec<(Vec<u8>, Record)>,
    /// True if the page filled up before the range ended.
    pub more: bool,
}

/// Returns a page of `range`. Calls `pay` for every key visited, with the number of bytes that the
/// key adds to the page. If `pay` fails, the scan stops before adding the key.
pub(super) fn scan(
    overlay: &Overlay,
    view: &dyn View,
    range: &KeyRange,
    reverse: bool,
    limit: usize,
    pay: &mut dyn FnMut(usize) -> Result<(), CallStop>,
) -> Result<ScanPage, CallStop> {
    let mut items = vec![];
    let mut add = |key: &[u8], record| items.push((key.to_vec(), record));
    let more = visit(overlay, view, range, reverse, limit, pay, &mut add)?;
    Ok(ScanPage { items, more })
}

/// Like [`scan`], but passes each entry to `add`. Returns true if the range has further keys.
pub(super) fn visit(
    overlay: &Overlay,
    view: &dyn View,
    range: &KeyRange,
    reverse: bool,
    limit: usize,
    pay: &mut dyn FnMut(usize) -> Result<(), CallStop>,
    add: &mut dyn FnMut(&[u8], Record),
) -> Result<bool, CallStop> {
    if range.is_empty() {
        return Ok(false);
    }
    let writes = overlay.writes_in(range, reverse).peekable();
    let remaining = limit.min(SCAN_ENTRIES_MAX);
    let mut merge =
        Merge { overlay, writes, reverse, remaining, more: false, bytes: 0, pay, add, stop: None };
    view.scan(range, reverse, &mut |key, record| merge.visit(key, record))?;
    merge.finish()
}

/// Calls `visit` with the keys of `range` until it returns false. Reads their values only if
/// `reads_values` is true. Calls `pay` for every key, including one that the call has deleted.
pub(super) fn visit_keys(
    overlay: &Overlay,
    view: &dyn View,
    range: &KeyRange,
    reverse: bool,
    reads_values: bool,
    pay: &mut dyn FnMut(usize) -> Result<(), CallStop>,
    visit: &mut dyn FnMut(&[u8]) -> bool,
) -> Result<(), CallStop> {
    if range.is_empty() {
        return Ok(());
    }
    let mut writes = overlay.writes_in(range, reverse).peekable();
    let mut paid = Ok(());
    let mut step = |key: &[u8], exists: bool| {
        paid = pay(key.len());
        paid.is_ok() && (!exists || visit(key))
    };
    let mut continues = true;
    let mut visit_stored = |stored: &[u8]| {
        let is_due = |key: &[u8]| if reverse { key >= stored } else { key <= stored };
        while let Some((key, value)) = writes.next_if(|(key, _)| is_due(key.as_bytes())) {
            continues = step(key.as_bytes(), value.is_some());
            if !continues || key.as_bytes() == stored {
                return continues;
            }
        }
        continues = step(stored, true);
        continues
    };
    if reads_values {
        view.scan(range, reverse, &mut |key, _| visit_stored(key))?;
    } else {
        view.scan_keys(range, reverse, &mut visit_stored)?;
    }
    while continues && let Some((key, value)) = writes.next() {
        continues = step(key.as_bytes(), value.is_some());
    }
    paid
}

/// Merges the stored keys of a range, as the view visits them, with the call's writes.
struct Merge<'a, W: Iterator<Item = Write<'a>>> {
    overlay: &'a Overlay,
    writes: Peekable<W>,
    reverse: bool,
    /// The number of entries that the page can still take.
    remaining: usize,
    more: bool,
    /// Total size of the keys and values in the page.
    bytes: usize,
    pay: &'a mut dyn FnMut(usize) -> Result<(), CallStop>,
    add: &'a mut dyn FnMut(&[u8], Record),
    stop: Option<CallStop>,
}

impl<'a, W: Iterator<Item = Write<'a>>> Merge<'a, W> {
    /// Processes the next stored record. Returns true to continue the scan.
    fn visit(&mut self, key: &[u8], record: Record) -> bool {
        while let Some((created, value)) = self.created_before(key) {
            let record = self.overlay.record(None, value);
            if !self.add(created.as_bytes(), record) {
                return false;
            }
        }
        match self.writes.next_if(|(written, _)| written.as_bytes() == key) {
            None => self.add(key, record),
            Some((_, Some(value))) => self.add(key, self.overlay.record(Some(&record), value)),
            Some((_, None)) => self.paid(0),
        }
    }

    /// Returns the next write whose key precedes the stored `key` and is therefore new.
    fn created_before(&mut self, key: &[u8]) -> Option<(&'a Key, &'a Value)> {
        let reverse = self.reverse;
        let (created, value) = self.writes.next_if(|(written, _)| {
            if reverse { written.as_bytes() > key } else { written.as_bytes() < key }
        })?;
        Some((created, value.as_ref().expect("only stored keys are deleted")))
    }

    /// Adds an entry to the page. Returns true to continue the scan.
    fn add(&mut self, key: &[u8], record: Record) -> bool {
        if self.remaining == 0 || self.bytes > SCAN_PAGE_BYTES {
            self.more = true;
            return false;
        }
        let bytes = key.len() + record.value.as_bytes().len();
        if !self.paid(bytes) {
            return false;
        }
        self.bytes += bytes;
        self.remaining -= 1;
        (self.add)(key, record);
        true
    }

    fn paid(&mut self, bytes: usize) -> bool {
        self.stop = (self.pay)(bytes).err();
        self.stop.is_none()
    }

    /// Adds the writes that follow the last stored key.
    fn finish(mut self) -> Result<bool, CallStop> {
        let is_open = self.stop.is_none() && !self.more;
        while let Some((created, value)) = self.writes.next().filter(|_| is_open) {
            let value = value.as_ref().expect("only stored keys are deleted");
            if !self.add(created.as_bytes(), self.overlay.record(None, value)) {
                break;
            }
        }
        match self.stop {
            Some(stop) => Err(stop),
            None => Ok(self.more),
        }
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::function::GuestFault;
    use aspen_core::ids::{LeaseId, Revision, Version};
    use aspen_core::state::{Model, State};
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    fn key(text: &str) -> Key {
        Key::try_from(text).unwrap()
    }

    fn value(text: &str) -> Value {
        Value::try_from(text).unwrap()
    }

    fn stored(keys: &[&str]) -> Model {
        let mut model = Model::new();
        for name in keys {
            let version = Version::new(3);
            let revision = Revision::new(2);
            let record = Record {
                value: value("old"),
                version,
                create_revision: revision,
                mod_revision: revision,
                lease: LeaseId::NONE,
            };
            model.set(&key(name), record);
        }
        model
    }

    fn keys(page: &ScanPage) -> String {
        let keys = page.items.iter().map(|(key, record)| {
            let key = key.escape_ascii();
            let value = record.value.as_bytes().escape_ascii();
            format!("{key}={value}v{} ", record.version.get())
        });
        keys.collect::<String>() + if page.more { "more" } else { "" }
    }

    #[test]
    fn scan_merges_own_writes_in_both_directions() {
        let model = stored(&["b", "d", "f"]);
        let mut overlay = Overlay::new(Revision::new(9));
        for name in ["a", "c", "d", "g"] {
            overlay.put(key(name), value("new")).unwrap();
        }
        assert!(overlay.delete(&model, key("f")).unwrap());
        assert!(overlay.delete(&model, key("g")).unwrap());
        assert!(!overlay.delete(&model, key("z")).unwrap());
        let page = |start: &'static str, end: &'static str, reverse, limit| {
            let end = (!end.is_empty()).then(|| Bytes::from(end));
            let range = KeyRange { start: Bytes::from(start), end };
            keys(&scan(&overlay, &model, &range, reverse, limit, &mut |_| Ok(())).unwrap())
        };
        assert_eq!(page("", "", false, 9), "a=newv1 b=oldv3 c=newv1 d=newv4 ");
        assert_eq!(page("", "", true, 9), "d=newv4 c=newv1 b=oldv3 a=newv1 ");
        assert_eq!(page("b", "d", false, 9), "b=oldv3 c=newv1 ");
        assert_eq!(page("", "", false, 2), "a=newv1 b=oldv3 more");
        assert_eq!(page("", "", true, 1), "d=newv4 more");
        assert_eq!(page("", "", false, 0), "more");
        assert_eq!(page("d", "b", false, 9), "");
    }

    #[test]
    fn scan_stops_when_fuel_runs_out() {
        let model = stored(&["a", "b", "c"]);
        let mut overlay = Overlay::new(Revision::new(9));
        overlay.delete(&model, key("a")).unwrap();
        let mut left = 2;
        let mut pay = |_| {
            left -= 1;
            if left < 0 { Err(CallStop::from(GuestFault::OutOfFuel)) } else { Ok(()) }
        };
        let found = scan(&overlay, &model, &KeyRange::all(), false, 9, &mut pay);
        assert!(matches!(found, Err(CallStop::Guest(GuestFault::OutOfFuel))));
    }

    proptest! {
        /// A scan over state and writes equals a scan after the writes were applied.
        #[test]
        fn scan_equals_the_state_after_commit(
            stored_keys in prop::collection::btree_set(0u8..20, 0..10),
            writes in prop::collection::vec((0u8..20, any::<bool>()), 0..20),
            (start, end) in (0u8..20, 0u8..20),
            reverse: bool,
            limit in 0usize..8,
        ) {
            let name = |number: u8| Key::new(vec![number]).unwrap();
            let mut model = Model::new();
            let record = stored(&["x"]).get(&key("x")).unwrap().unwrap();
            for number in stored_keys {
                model.set(&name(number), record.clone());
            }
            let mut overlay = Overlay::new(Revision::new(9));
            for (number, is_put) in writes {
                if is_put {
                    overlay.put(name(number), value("new")).unwrap()
                } else {
                    overlay.delete(&model, name(number)).unwrap();
                }
            }
            let range =
                KeyRange { start: Bytes::from(vec![start]), end: Some(Bytes::from(vec![end])) };
            let merged = scan(&overlay, &model, &range, reverse, limit, &mut |_| Ok(())).unwrap();
            let mut after = model.clone();
            for number in 0..20 {
                match overlay.get(&model, &name(number)).unwrap() {
                    Some(record) => after.set(&name(number), record),
                    None if after.get(&name(number)).unwrap().is_some() => {
                        after.remove(&name(number));
                    }
                    None => {}
                }
            }
            let plain = Overlay::new(Revision::new(9));
            let applied = scan(&plain, &after, &range, reverse, limit, &mut |_| Ok(())).unwrap();
            let mut keys = vec![];
            visit_keys(&overlay, &model, &range, reverse, false, &mut |_| Ok(()), &mut |key| {
                keys.push(key.to_vec());
                keys.len() <= limit
            })
            .unwrap();
            prop_assert_eq!(keys.len() > limit, applied.more);
            prop_assert!(keys.iter().take(limit).eq(applied.items.iter().map(|(key, _)| key)));
            prop_assert_eq!(merged, applied);
        }
    }
}
