//! Component aliases on shard 0, their canaries, and calls by alias.
//!
//! In scripts, a component is a string, which is also printed in place of its hash.

use aspen_core::apply::resolve;
use aspen_core::entry::{CatalogChange, Command, Deployment, Outcome, Source};
use aspen_core::function::Call;
use aspen_core::ids::{ComponentHash, ComponentRef, Name, ShardId};
use aspen_core::key::Key;
use aspen_core::state::{Allow, State};
use aspen_core::val::encode_vals;
use aspen_core::view::Components;
use bytes::Bytes;

use crate::script::print::print;
use crate::script::words::{first_word, number};
use crate::script::world::World;

const SHARD: ShardId = ShardId::new(0);

/// The number of keys that `share` samples, each with a distinct tag.
const SHARE_KEYS: u32 = 10_000;

/// `upload NAME TEXT`, `point NAME TEXT`, `remove NAME`, `canary NAME TEXT PERCENT` or
/// `canary NAME off`, `call NAME FUNCTION`.
pub fn change(world: &mut World, word: &str, rest: &str) -> Vec<String> {
    let (name, rest) = first_word(rest);
    let (text, rest) = first_word(rest);
    let change = match word {
        "upload" => {
            world.name(&ComponentHash::of(text.as_bytes()).to_string(), text);
            deploy(name, text, Source::Bytes(Bytes::copy_from_slice(text.as_bytes())), None)
        }
        "point" => deploy(name, text, Source::Stored, None),
        "remove" => return remove(world, name),
        "canary" if text == "off" => {
            CatalogChange::EndCanary { alias: name_of(name), allow: Allow::default() }
        }
        "canary" => {
            deploy(name, text, Source::Stored, Some(number(rest, "canary NAME TEXT PERCENT")))
        }
        _ => return print(&world.run(SHARD, Command::Call(call(name, text)))),
    };
    print(&world.change_catalog(change))
}

fn deploy(name: &str, text: &str, source: Source, canary: Option<u8>) -> CatalogChange {
    CatalogChange::Deploy(Deployment {
        alias: name_of(name),
        component: ComponentHash::of(text.as_bytes()),
        source,
        canary,
        allow: Allow::default(),
        is_dry_run: false,
    })
}

/// Removes an alias, and reports how many components were removed with it.
fn remove(world: &mut World, name: &str) -> Vec<String> {
    let before = world.model(SHARD).header().components;
    let change = CatalogChange::RemoveAlias { alias: name_of(name), allow: Allow::default() };
    let outcome = world.change_catalog(change);
    let mut lines = print(&outcome);
    if let Outcome::CatalogChanged { .. } = outcome {
        let removed = before - world.model(SHARD).header().components;
        lines.push(format!("removed with {removed} components"));
    }
    lines
}

/// Builds a function call with `log` as its key.
pub fn call(component: &str, function: &str) -> Call {
    let text = component.strip_prefix("hash:").map(|text| ComponentHash::of(text.as_bytes()));
    let component = text.map_or_else(|| ComponentRef::Name(name_of(component)), ComponentRef::Hash);
    let args = encode_vals(&[]).expect("no values are within the limit");
    let (key, function) = (key_of("log"), function.to_string());
    Call { key, component, function, args, reads: vec![], scope: Default::default() }
}

/// Lists every alias with its history (current component last) and canary.
pub fn names(world: &World) -> Vec<String> {
    let aliases = world.model(SHARD).aliases().expect("the model never fails");
    let print = |(name, alias): &(Name, std::sync::Arc<aspen_core::view::Alias>)| {
        let history: Vec<String> =
            alias.history.iter().map(|target| target.component.to_string()).collect();
        let canary = alias.canary.as_ref().map(|canary| {
            format!(", canary {} for {} of 100", canary.target.component, canary.percent)
        });
        format!("{name} -> {}{}", history.join(", "), canary.unwrap_or_default())
    };
    let lines: Vec<String> = aliases.iter().map(print).collect();
    if lines.is_empty() { vec!["no names".into()] } else { lines }
}

/// Reports whether each of the given components is stored.
pub fn stored(world: &World, texts: &str) -> Vec<String> {
    let stored = |text: &str| {
        let component = ComponentHash::of(text.as_bytes());
        let is_stored = world.model(SHARD).has_component(&component);
        let is_stored = is_stored.expect("the model never fails");
        format!("{text} is {}", if is_stored { "stored" } else { "gone" })
    };
    texts.split_whitespace().map(stored).collect()
}

/// Lists the component that an alias resolves to for each key.
pub fn means(world: &World, words: &str) -> Vec<String> {
    let (name, keys) = first_word(words);
    let meant = |key: &str| format!("{key}: {}", meaning(world, name, key));
    keys.split_whitespace().map(meant).collect()
}

/// Reports the percentage of tags whose calls are routed to a component, as a whole number.
pub fn share(world: &World, words: &str) -> Vec<String> {
    let (name, text) = first_word(words);
    let component = ComponentHash::of(text.as_bytes()).to_string();
    let goes = |n: &u32| meaning(world, name, &format!("key-{n}")) == component;
    let count = (0..SHARE_KEYS).filter(goes).count();
    vec![format!("{text} gets about {} of 100 keys", (count + 50) / 100)]
}

fn meaning(world: &World, name: &str, key: &str) -> String {
    let component = ComponentRef::Name(name_of(name));
    let found = resolve(world.model(SHARD), &component, &key_of(key));
    let found = found.expect("the model never fails");
    found.map_or("none".into(), |component| component.component.to_string())
}

fn name_of(text: &str) -> Name {
    Name::new(text).unwrap_or_else(|error| panic!("{text:?}: {error}"))
}

pub(super) fn key_of(text: &str) -> Key {
    Key::try_from(text).unwrap_or_else(|error| panic!("{text:?}: {error}"))
}
