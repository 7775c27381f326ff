//! Finds the function at a byte offset in a component, for error messages.
//!
//! Compilers store function names in the `name` section (WebAssembly specification, appendix
//! "Custom Sections"). A stripped component has none, so the error reports only the offset.

use wasmparser::{KnownCustom, Name, Parser, Payload, TypeRef};

/// The maximum length of a name quoted in an error, since the uploader controls it.
const NAME_CHARS_MAX: usize = 200;

/// Returns the name of the core function containing `offset`. Rust names include the crate.
pub(super) fn function_at(component: &[u8], offset: usize) -> Option<String> {
    let (mut functions, mut found) = (0, None);
    for payload in Parser::new(0).parse_all(component) {
        match payload.ok()? {
            Payload::End(_) if found.is_some() => break,
            Payload::ModuleSection { .. } => functions = 0,
            Payload::ImportSection(imports) => {
                let imports = imports.into_imports().map_while(Result::ok);
                functions += imports.filter(|import| matches!(import.ty, TypeRef::Func(_))).count();
            }
            Payload::CodeSectionEntry(body) => {
                found = found.or(body.range().contains(&offset).then_some(functions));
                functions += 1;
            }
            Payload::CustomSection(section) if found.is_some() => {
                let KnownCustom::Name(parts) = section.as_known() else { continue };
                for part in parts {
                    let Name::Function(names) = part.ok()? else { continue };
                    let mut names = names.into_iter().map_while(Result::ok);
                    let naming = names.find(|naming| Some(naming.index as usize) == found)?;
                    return Some(naming.name.chars().take(NAME_CHARS_MAX).collect());
                }
            }
            _ => {}
        }
    }
    None
}
