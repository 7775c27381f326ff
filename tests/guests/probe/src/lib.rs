//! Exercises the host imports: the function that tests run on every execution path.
//!
//! Guarantees one case for each import of `aspen:function`. A case returns the same text on every
//! path on which the import works.

use aspen_guest::{Table, context, random, store, timer};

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
            "get" => format!("{:?}", store::get_versioned(key("a")).map(|it| text(&it.value))),
            "get-value" => format!("{:?}", store::get(key("a")).as_deref().map(text)),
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
            "expire" => store::expire(key("absent"), 1).to_string(),
            "set" | "cancel" | "ttl" | "wrong-export" | "wrong-type" => {
                write_timer(&case, &key("t"))
            }
            "execute" => format!("{:?}", through_table(prefix.trim_matches(['{', '}', '/']))),
            "revision" => (context::revision() > last_revision(&key("a"))).to_string(),
            "time-ms" => (context::time_ms() > 1_600_000_000_000).to_string(),
            "seed" => (context::seed() == context::seed()).to_string(),
            "caller" => format!("{:02x?}", context::caller()),
            "principal" => format!("{:?}", context::principal()),
            "roles" => format!("{:?}", context::roles()),
            "evaluation" => format!("{} {}", last_revision(&key("a")), context::seed()),
            "clock" => context::time_ms().to_string(),
            "log" => "logged".to_string(),
            "random" => (draw() != draw()).to_string(),
            _ => format!("no case {case}"),
        };
        // A timer has no caller to return the text to.
        context::log(&seen);
        seen
    }

    fn arm(names: Vec<String>, id: u32, delay_ms: u64, jams: bool) {
        work_sometimes(id);
        let due = context::time_ms() + delay_ms;
        for name in names {
            timer::set(&name, due, timer::call("ring", (&name, id, jams)));
            append(&name, &format!("set {id} {due}"));
        }
    }

    fn disarm(name: String) {
        timer::cancel(&name);
        append(&name, "cancel");
    }

    fn ring(name: String, id: u32, jams: bool) {
        work_sometimes(id);
        append(&name, &format!("ring {id} {}", context::time_ms()));
        assert!(!jams || store::exists(format!("{name}/oil")), "jammed");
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

    fn sizes(prefixes: Vec<String>) -> Vec<u32> {
        prefixes.iter().map(|prefix| store::prefix_iter(prefix).count() as u32).collect()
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

fn write_timer(case: &str, name: &str) -> String {
    match case {
        "set" => timer::repeat(name, 1 << 47, 1000, timer::call("disarm", (name,))),
        "cancel" => timer::cancel(name),
        "ttl" => store::put_with_ttl(name, "", 1),
        "wrong-export" => timer::set(name, 0, timer::call("nothing", ())),
        _ => timer::set(name, 0, timer::call("disarm", (7,))),
    }
    "written".into()
}

fn append(key: &str, line: &str) {
    store::put(key, [&store::get(key).unwrap_or_default(), line.as_bytes(), b"\n"].concat());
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

/// For one ID in 16, uses far more fuel than the scheduler expects.
fn work_sometimes(id: u32) {
    if id % 16 == 15 {
        (0..100_000).for_each(|round| _ = std::hint::black_box(round));
    }
}

aspen_guest::export!(Probe);
