//! Labels in compiled code that identify where a guest trapped and at what call depth.
//!
//! The depth counter traps with `unreachable`, just like a panic. To distinguish the two, each
//! function is labeled `SHARE NAME` and its module `NUMBER/SLOTS`. Wasmtime includes these labels
//! in a trap's backtrace. Labels affect neither code nor fuel.

use wasm_encoder::{NameMap, NameSection};

use super::facts::ModuleFacts;

/// Returns the labels for a module that has `slots` stack slots. `number` is the module's index
/// within its component.
pub(super) fn labels(number: usize, slots: u32, facts: &ModuleFacts) -> NameSection {
    let mut functions = NameMap::new();
    for (at, function) in facts.functions.iter().enumerate() {
        let index = (facts.imports + at) as u32;
        let name = facts.names.get(&index).map_or("", String::as_str);
        functions.append(index, &format!("{} {name}", function.share()));
    }
    let mut names = NameSection::new();
    names.module(&format!("{number}/{slots}"));
    names.functions(&functions);
    names
}

/// Returns the stack slot limit of the module that trapped, if that module's frames together exceed
/// the limit. `frames` yields each frame's module label and function label, innermost frame first.
pub(crate) fn slots_exceeded<'a>(
    mut frames: impl Iterator<Item = (Option<&'a str>, Option<&'a str>)>,
) -> Option<u32> {
    let share = |function: Option<&str>| function?.split(' ').next()?.parse::<u32>().ok();
    let (module, function) = frames.next()?;
    let slots = module?.split_once('/')?.1.parse().ok()?;
    let mut needed = share(function)?;
    for (_, function) in frames.filter(|(of, _)| *of == module) {
        needed = needed.saturating_add(share(function)?);
    }
    (needed > slots).then_some(slots)
}

/// Returns the name in the label of a function, without the hash that rustc appends; `None` if the
/// module was stripped.
pub(crate) fn function_name(label: &str) -> Option<&str> {
    let (_, mut name) = label.split_once(' ')?;
    if let Some((plain, hash)) = name.rsplit_once("::h")
        && hash.len() == 16
        && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
    {
        name = plain;
    }
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_slots_are_counted_per_module() {
        let check = |frames: &[(&str, &str)], want: Option<u32>| {
            let frames = frames.iter().map(|(module, share)| (Some(*module), Some(*share)));
            assert_eq!(slots_exceeded(frames), want);
        };
        check(&[("0/20", "8"), ("0/20", "12")], None);
        check(&[("0/20", "9"), ("0/20", "12")], Some(20));
        check(&[("0/20", "9"), ("1/20", "12")], None);
        check(&[("0/20", "run")], None);
        check(&[], None);
    }
}
