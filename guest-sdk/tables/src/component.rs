//! The schemas in a WebAssembly component: JSON lines in custom sections named [`SECTION`].
//!
//! The sections may belong to the component or to its core modules. Only the section framing is
//! read (WebAssembly Core Specification, 5.5.2), so that clients need no WebAssembly parser. Out of
//! scope: validating the component, which the upload check does.

use crate::error::TableError;
use crate::limits::TABLES_MAX;
use crate::schema::{Schema, check_names};

/// The name of the custom sections.
pub const SECTION: &str = "aspen:tables";

const PREAMBLE_BYTES: usize = 8;
const CUSTOM: u8 = 0;
const CORE_MODULE: u8 = 1;

/// Returns the tables that a component declares, sorted by name.
///
/// # Errors
/// `Invalid` if a schema is invalid, or if two tables have the same name.
pub fn schemas(component: &[u8]) -> Result<Vec<Schema>, TableError> {
    let lines = custom_sections(component, SECTION).flat_map(|it| it.split(|byte| *byte == b'\n'));
    let lines = lines.filter(|line| !line.is_empty()).take(TABLES_MAX + 1);
    let mut schemas = lines.map(Schema::parse).collect::<Result<Vec<_>, _>>()?;
    check_names("tables", schemas.iter().map(|schema| &schema.name), TABLES_MAX)?;
    schemas.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(schemas)
}

/// Appends a section with schemas, one per line, to a component.
pub fn append_schemas(component: &mut Vec<u8>, lines: &str) {
    append_section(component, SECTION, lines);
}

/// Returns the contents of the custom sections with this name, including those of core modules.
pub fn custom_sections<'a>(component: &'a [u8], name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let modules = sections(component, CORE_MODULE).chain([component]);
    let custom = modules.flat_map(|module| sections(module, CUSTOM));
    custom.filter_map(move |mut it| (vector(&mut it)? == name.as_bytes()).then_some(it))
}

/// Appends a custom section to a component. The name must be shorter than 128 bytes.
pub fn append_section(component: &mut Vec<u8>, name: &str, lines: &str) {
    let mut size = 1 + name.len() + lines.len();
    component.push(CUSTOM);
    while size >= 0x80 {
        component.push(size as u8 | 0x80);
        size >>= 7;
    }
    component.extend([size as u8, name.len() as u8]);
    component.extend(name.bytes().chain(lines.bytes()));
}

/// Returns the contents of the sections with this id, up to the first malformed section.
fn sections(binary: &[u8], wanted: u8) -> impl Iterator<Item = &[u8]> {
    let mut rest = binary.get(PREAMBLE_BYTES..).unwrap_or_default();
    let all = std::iter::from_fn(move || Some((*rest.split_off_first()?, vector(&mut rest)?)));
    all.filter(move |(id, _)| *id == wanted).map(|(_, contents)| contents)
}

/// Takes bytes that are preceded by their length in LEB128.
fn vector<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut length = 0;
    for shift in (0..32).step_by(7) {
        let byte = *input.split_off_first()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return input.split_off(..length);
        }
    }
    None
}
