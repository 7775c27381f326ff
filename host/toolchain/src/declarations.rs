//! Copies the routing directives in WIT doc comments to a component, which has no comments.
//!
//! Guarantees that a component whose WIT has no directives is unchanged. Out of scope: validating
//! the directives, which the upload check does.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use aspen_core::function::{ROUTING_SECTION, is_directive};
use aspen_tables::component::{append_section, custom_sections};
use wit_parser::{Resolve, World, WorldItem};

/// The custom section with the WIT that an SDK has derived from the functions.
pub(crate) const WIT_SECTION: &str = "aspen:wit";

/// Returns the WIT that an SDK derived for a component, with its doc comments.
pub fn derived_wit(component: &[u8]) -> Option<&str> {
    str::from_utf8(custom_sections(component, WIT_SECTION).next()?).ok()
}

/// Appends the directives of the component's derived WIT or, if it has none, those of the WIT file
/// or directory at `path`.
///
/// # Errors
/// Returns a message if the WIT is invalid, or if no world in it matches the component.
pub fn declare(component: &mut Vec<u8>, path: &Path) -> Result<(), String> {
    let mut resolve = Resolve::default();
    let package = match derived_wit(component) {
        Some(text) => resolve.push_str("derived.wit", text),
        None if has_directives(path) => resolve.push_path(path).map(|(package, _)| package),
        None => return Ok(()),
    };
    let package = package.map_err(|error| resolve.render_error(&error))?;
    let worlds = resolve.packages[package].worlds.values().map(|id| &resolve.worlds[*id]);
    let mut worlds: Vec<&World> = worlds.collect();
    if worlds.len() > 1 {
        let manifest = aspen_functions::check(component).map_err(|error| error.to_string())?;
        let names = BTreeSet::from_iter(manifest.functions.iter().map(|it| &*it.name));
        worlds.retain(|world| BTreeSet::from_iter(exports(world).map(|(it, _)| it)) == names);
    }
    let [world] = worlds[..] else {
        return Err("exactly one world must export the component's functions".into());
    };
    let lines = exports(world).flat_map(|(name, docs)| {
        let directives = docs.lines().filter(|line| is_directive(line));
        directives.map(move |line| format!("{name} {}\n", line.trim()))
    });
    let lines: String = lines.collect();
    if !lines.is_empty() {
        append_section(component, ROUTING_SECTION, &lines);
    }
    Ok(())
}

/// Returns the name and the doc comment of each exported function.
fn exports(world: &World) -> impl Iterator<Item = (&str, &str)> {
    world.exports.values().filter_map(|item| {
        let WorldItem::Function(function) = item else { return None };
        Some((&*function.name, function.docs.contents.as_deref().unwrap_or_default()))
    })
}

/// Searches without parsing, because a project's own tools may combine several WIT directories.
fn has_directives(path: &Path) -> bool {
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.any(|entry| has_directives(&entry.path()))
        || fs::read_to_string(path).is_ok_and(|text| text.split([' ', '/']).any(is_directive))
}
