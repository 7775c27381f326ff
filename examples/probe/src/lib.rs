//! Exercises the host imports: the function that tests run on every execution path.
//!
//! Guarantees one case for each import of `aspen:function`. A case returns the same text on every
//! path on which the import works.

use aspen_guest::{Table, context, random, store};

aspen_guest::function!({ world: "probe", path: "wit" });

#[derive(Table)]
#[table(tag = place, key = id)]
#[index(by_text = text)]
struct Note {
    place: String,
    id: u32,
    text: String,
}

struct Probe;

impl Guest for Probe {
    fn run(case: String, prefix: String) -> String {
        let key = |name: &str| format!("{prefix}{name}");
        let keys = |page: store::Page| {
            let names = page.items.iter().map(|item| text(&item.key[prefix.len()..]));
            names.collect::<Vec<_>>().join(" ")
        };
        let seen = match case.as_str() {
            "get" => format!("{:?}", store::get(key("a")).as_deref().map(text)),
            "get-many" => {
                let found = store::get_many(["b", "absent", "a"].map(key)).into_iter();
                let values: Vec<_> = found.map(|found| Some(text(&found?.value))).collect();
                format!("{values:?}")
            }
            "exists" => format!("{:?}", ["a", "absent"].map(|name| store::exists(key(name)))),
            "scan" => keys(store::prefix(&prefix, 10)),
            "put" => {
                store::put(key("new"), "3");
                let seen = store::get(key("new")).as_deref().map(text);
                store::delete(key("new"));
                format!("{seen:?}")
            }
            "delete" => store::delete(key("absent")).to_string(),
            "execute" => format!("{:?}", through_table(prefix.trim_matches(['{', '}', '/']))),
            "revision" => (context::revision() > last_revision(&key("a"))).to_string(),
            "time-ms" => (context::time_ms() > 1_600_000_000_000).to_string(),
            "seed" => (context::seed() == context::seed()).to_string(),
            "caller" => format!("{:02x?}", context::caller()),
            "principal" => format!("{:?}", context::principal()),
            "roles" => format!("{:?}", context::roles()),
            "log" => "logged".to_string(),
            "random" => (draw() != draw()).to_string(),
            _ => format!("no case {case}"),
        };
        // A schedule has no caller to return the text to.
        context::log(&seen);
        seen
    }

    fn count(count: u32, together: bool) -> u32 {
        let keys = (0..count).map(|number| format!("flight/{number}"));
        let found = if together {
            store::get_many(keys).iter().flatten().count()
        } else {
            keys.filter(|key| store::exists(key)).count()
        };
        found as u32
    }

    fn counters(prefix: String, count: u32, scan: bool) -> Vec<u64> {
        if scan {
            // In a cross-shard call, the gets below then use what this scan fetched.
            store::prefix(&prefix, count);
        }
        (0..count).map(|number| store::get_u64(format!("{prefix}{number}")).unwrap_or(0)).collect()
    }

    fn stamp(prefix: String, source: String, id: String) -> Result<u64, String> {
        let number = match source.as_str() {
            "revision" => context::revision(),
            "seed" => context::seed(),
            _ => {
                let (key, now) = (format!("{prefix}/last"), context::time_ms());
                if let Some(last) = store::get_u64(&key).filter(|last| *last > now) {
                    return Err(format!("the time went back from {last} to {now}"));
                }
                store::put_u64(&key, now);
                now
            }
        };
        let key = format!("{prefix}/{source}/{number}");
        let before = store::get(&key).unwrap_or_default();
        // Calls may share a millisecond.
        if !before.is_empty() && source != "time" {
            return Err(format!("{source} {number} was used by {}", text(&before)));
        }
        store::put(&key, [&before[..], id.as_bytes()].concat());
        Ok(number)
    }
}

/// Inserts a row, finds it by its index and deletes it, so that a query has nothing to write.
fn through_table(place: &str) -> Option<u32> {
    Note { place: place.into(), id: 7, text: "a".into() }.insert().ok()?;
    let note = Note::by_text(place).eq("a").first()?;
    note.remove().then_some(note.id)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn last_revision(key: &str) -> u64 {
    store::get_versioned(key).map_or(0, |found| found.mod_revision)
}

fn draw() -> [u8; 16] {
    let mut bytes = [0; 16];
    random::fill(&mut bytes);
    bytes
}

aspen_guest::export!(Probe);
