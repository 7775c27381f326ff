//! Script commands for the change log.
//!
//! ```text
//! changes              prints each retained change set: revision, cause, old and new values
//! retain TIME [BYTES]  sets every shard's retention; without BYTES the size is unlimited
//! ```

use aspen::txn_text::parse_ms;
use aspen_core::change::{Cause, Change, Image};
use aspen_core::entry::CatalogChange;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, Kind, escape};
use aspen_core::state::{Retention, State};

use crate::script::print::print;
use crate::script::words::{first_word, number};
use crate::script::world::World;

pub fn changes(world: &World) -> Vec<String> {
    let mut lines = vec![];
    for shard in world.shards() {
        let model = world.model(shard);
        let log = model.resident().change_log.status();
        if !log.retention.is_on() {
            lines.push(world.on(shard, "keeps no changes"));
            continue;
        }
        if log.horizon > Revision::default() {
            lines.push(world.on(shard, &format!("keeps changes after {}", log.horizon)));
        }
        for set in model.changes(Revision::default()) {
            lines.push(world.on(shard, &format!("{} by {}", set.revision, cause(&set.cause))));
            if set.changes.iter().any(|change| is_of_catalog(&change.key)) {
                lines.push(world.on(shard, "   the catalog"));
                continue;
            }
            let line = |Change { key, before, after, .. }: &Change| {
                let line = format!("   {key}: {} -> {}", image(before), image(after));
                world.on(shard, &line)
            };
            lines.extend(set.changes.iter().map(line));
        }
    }
    if lines.is_empty() { vec!["no changes".into()] } else { lines }
}

pub fn retain(world: &mut World, words: &str) -> Vec<String> {
    let (time, bytes) = first_word(words);
    let ms = parse_ms(time).expect("retain has a time such as 10s");
    let bytes = if bytes.is_empty() { u64::MAX } else { number(bytes, "retain TIME BYTES") };
    print(&world.change_catalog(CatalogChange::SetRetention(Retention { ms, bytes })))
}

fn is_of_catalog(key: &Key) -> bool {
    matches!(key.internal_parts(), Some((Kind::Catalog, _)))
}

fn cause(cause: &Cause) -> String {
    match cause {
        Cause::Transaction { caller } => format!("a transaction from {caller}"),
        Cause::Call { caller, function, .. }
        | Cause::CallWithArguments { caller, function, .. } => {
            format!("a call of {function} by {caller}")
        }
        Cause::Timer { name, function, .. } => {
            format!("timer {name}, which calls {function}")
        }
        Cause::Expiry => "lease expiration".into(),
        Cause::Reshard { .. } => "a reshard".into(),
        Cause::CrossShard { txn, .. } => format!("{txn} across shards"),
    }
}

fn image(image: &Option<Image>) -> String {
    match image {
        None => "absent".into(),
        Some(Image { value: Some(value), .. }) => format!("\"{}\"", escape(value.as_bytes())),
        Some(Image { value: None, .. }) => "the same value".into(),
    }
}
