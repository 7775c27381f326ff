//! Which keys a pattern covers, if it is a permission or part of a key scope.
//!
//! A pattern covers the keys that it matches. One that names a table and a tag also covers the keys
//! that Aspen derives from the rows with that tag, whose names change with the schema:
//!
//! ```text
//! @table/memo/{acme}*   covers   @table/memo/row/{acme}...              the rows
//!                                @table/memo/index/by_text/3/{acme}...  their local index entries
//!                                @table/memo/index/newest/3/>...|{acme} their table-wide entries
//!                                @table/memo/sequence/{acme}            their sequence
//!                                @table/memo/new/{acme}...              their shadows
//!                                @table/memo/log/{acme}...              their change markers
//!                                @table/memo/copy/{1000}/row/{acme}...  copies of all of these
//!                                @table/memo/schema/...                 for reading only
//! ```
//!
//! `@table/memo/row/{acme}*` means the same, and `@table/memo/{ac*` covers the tags that start with
//! `ac`. Guarantees that no key of another tag or table is covered. A global or table-wide index
//! orders the rows of all tags, so only a pattern with all rows covers its ranges: `@table/memo/*`
//! or `@table/memo/row/*`. The key layout is that of `aspen_tables::layout`.

use crate::key::{Pattern, TABLE_PREFIX, escape, split_table_key};

/// The parts of a table in which the tag follows the name of the part.
const TAGGED_PARTS: [&[u8]; 4] = [b"row/", b"new/", b"log/", b"sequence/"];

/// The byte that precedes the tag in an entry of a global index.
const GLOBAL_ENTRY: u8 = b'=';

/// The first byte of an entry of a table-wide index, and the byte that precedes its tag.
const TABLE_WIDE_ENTRY: u8 = b'>';
const TAG_SEPARATOR: u8 = b'|';

/// A use of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    Read,
    Write,
}

/// Returns true if a permission on `held` allows `access` to every key of `wanted`.
pub fn covers(held: &Pattern, wanted: &Pattern, access: KeyAccess) -> bool {
    held.includes(wanted) || TableScope::of(held).is_some_and(|scope| scope.covers(wanted, access))
}

/// Returns true if any pattern of `scope` [`covers`] the keys.
pub fn any_covers(scope: &[Pattern], wanted: &Pattern, access: KeyAccess) -> bool {
    scope.iter().any(|held| covers(held, wanted, access))
}

/// Returns true for an entry of a global index.
pub fn is_global_entry(key: &[u8]) -> bool {
    let Some((_, rest)) = split_table_key(key) else { return false };
    from_tag(&rest[1..]).is_some_and(|tag| tag.first() == Some(&GLOBAL_ENTRY))
}

/// Returns true if `key` is an entry of a global index, and `scope` has a tag of the same table.
/// The host maintains such entries when a function writes a row.
pub(crate) fn maintains_global_entry(scope: &[Pattern], key: &[u8]) -> bool {
    let Some((table, _)) = split_table_key(key).filter(|_| is_global_entry(key)) else {
        return false;
    };
    scope.iter().filter_map(TableScope::of).any(|held| held.table == table)
}

/// Returns the tag, with its braces, whose permission would cover `keys` of a table.
fn table_tag(keys: &Pattern) -> Option<&[u8]> {
    let (_, rest) = split_table_key(keys.begin())?;
    let tag = without_order(from_tag(&rest[1..])?)?;
    let end = tag.iter().position(|byte| *byte == b'}')?;
    Some(&tag[..=end])
}

/// Returns the narrowest pattern of a table that covers `keys`, as an operator would type it.
pub fn table_pattern(table: &str, keys: &Pattern) -> String {
    let tag = table_tag(keys).map(escape).unwrap_or_default().replace('*', r"\x2a");
    format!("{TABLE_PREFIX}{table}/{tag}*")
}

/// Returns true if `keys` belong to a table's schema, which a permission on any tag covers.
pub fn is_table_schema(keys: &Pattern) -> bool {
    split_table_key(keys.begin()).is_some_and(|(_, rest)| rest.starts_with(b"/schema/"))
}

/// Describes which part of `table` these keys are, for an error.
pub fn describe_table_keys(table: &str, keys: &Pattern) -> String {
    if let Some(tag) = table_tag(keys) {
        return format!("the rows of table {table} with the tag {}", escape(tag));
    }
    if is_table_schema(keys) {
        return format!("the schema of table {table}");
    }
    let rest = split_table_key(keys.begin()).map_or(&[][..], |(_, rest)| &rest[1..]);
    let rest = rest.strip_prefix(b"copy/").and_then(after_slash).unwrap_or(rest);
    let index = rest.strip_prefix(b"index/");
    match index.and_then(|index| index.get(..index.iter().position(|byte| *byte == b'/')?)) {
        Some(name) => format!("index {} of table {table} across tags", escape(name)),
        None => format!("table {table} across tags"),
    }
}

/// A pattern that names a table and some of its tags.
struct TableScope<'a> {
    /// `@table/NAME`.
    table: &'a [u8],
    tags: Tags<'a>,
}

enum Tags<'a> {
    /// `row/*`
    All,
    /// One tag, with its braces. It may be a string or an integer.
    One(&'a [u8]),
    /// The tags whose keys start with these bytes.
    Prefix(&'a [u8]),
}

impl<'a> TableScope<'a> {
    fn of(held: &'a Pattern) -> Option<Self> {
        let (table, rest) = split_table_key(held.begin()).filter(|_| held.is_prefix())?;
        let written = match rest.strip_prefix(b"/row/") {
            Some([]) => return Some(TableScope { table, tags: Tags::All }),
            Some(written) => written,
            None if rest.starts_with(b"/{") => &rest[1..],
            None => return None,
        };

        let tag = without_order(written)?;
        let tags = match tag.iter().position(|byte| *byte == b'}') {
            None => Tags::Prefix(written),
            Some(end) if end + 1 == tag.len() => Tags::One(tag),
            // The pattern has only some rows of a tag, and an index does not keep them together.
            Some(_) => return None,
        };
        Some(TableScope { table, tags })
    }

    fn covers(&self, wanted: &Pattern, access: KeyAccess) -> bool {
        let Some((table, rest)) = split_table_key(wanted.begin()) else { return false };
        let rest = &rest[1..];
        if table != self.table {
            return false;
        }
        // The descriptor governs the rows of all tags.
        if rest.starts_with(b"schema") || b"schema".starts_with(rest) {
            return access == KeyAccess::Read && rest.starts_with(b"schema");
        }
        match (&self.tags, from_tag(rest)) {
            (Tags::All, _) => true,
            (_, None) => false,
            (Tags::One(tag), Some(key)) => {
                without_order(key).is_some_and(|key| key.starts_with(tag))
            }
            (Tags::Prefix(start), Some(key)) => key.starts_with(start),
        }
    }
}

/// Skips what precedes the tag in `rest`, which is the part of a key after `@table/NAME/`.
fn from_tag(rest: &[u8]) -> Option<&[u8]> {
    // This is a pattern that names a table and a tag, and not a key.
    if rest.starts_with(b"{") {
        return Some(rest);
    }
    let rest = match rest.strip_prefix(b"copy/") {
        Some(copy) => after_slash(copy)?,
        None => rest,
    };
    match rest.strip_prefix(b"index/") {
        Some(index) => {
            // The name and the number of the index come first. A brace in them would be the tag.
            let mut tag = after_slash(after_slash(index)?)?;
            if tag.first() == Some(&TABLE_WIDE_ENTRY) {
                tag = &tag[tag.iter().position(|byte| *byte == TAG_SEPARATOR)? + 1..];
            }
            let skipped = &index[..index.len() - tag.len()];
            (!skipped.contains(&b'{')).then_some(tag)
        }
        None => TAGGED_PARTS.iter().find_map(|part| rest.strip_prefix(*part)),
    }
}

fn after_slash(bytes: &[u8]) -> Option<&[u8]> {
    let slash = bytes.iter().position(|byte| *byte == b'/')?;
    Some(&bytes[slash + 1..])
}

/// Skips the letter and digits that make an integer tag sort numerically. Returns `None` unless a
/// tag follows.
fn without_order(bytes: &[u8]) -> Option<&[u8]> {
    let start = bytes.iter().position(|byte| !byte.is_ascii_alphanumeric())?;
    Some(&bytes[start..]).filter(|tag| tag[0] == b'{')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(held: &str, wanted: &str, access: KeyAccess) -> bool {
        let held = format!("@table/memo/{held}").parse().unwrap();
        covers(&held, &format!("@table/{wanted}").parse().unwrap(), access)
    }

    #[test]
    fn suggested_pattern_is_valid_and_covers_the_keys() {
        for key in [r"row/{a\x2a}1", r"row/{\xff}1", "schema/{0}", "index/newest/2/*"] {
            let keys: Pattern = format!("@table/memo/{key}").parse().unwrap();
            let suggested = table_pattern("memo", &keys).parse().unwrap();
            assert!(covers(&suggested, &keys, KeyAccess::Read), "{key}");
            assert_eq!(is_table_schema(&keys), key.starts_with("schema/"));
        }
    }

    #[test]
    fn tag_covers_its_derived_keys_and_no_others() {
        let own = [
            "memo/row/{acme}1",
            "memo/row/{acme}*",
            "memo/new/{acme}1",
            "memo/log/{acme}1",
            "memo/sequence/{acme}",
            "memo/index/by_text/1f/{acme}*",
            "memo/copy/{1000}/index/by_text/2/{acme}x",
            "memo/index/newest/2/>x/y|{acme}",
        ];
        let foreign = [
            "memo/*",
            "memo/s*",
            "memo/row/*",
            "memo/row/{zeta}{acme}",
            "memo/row/{zeta}/{acme}",
            "memo/index/by_text/*",
            "memo/index/by_text/1/*",
            "memo/index/by_text/1/={acme}",
            "memo/index/newest/2/>*",
            "memo/index/newest/2/>x|*",
            "memo/index/newest/2/>x|{zeta}|{acme}",
            "memo/index/newest/2/>{zeta}|{acme}",
            "memo/index/by_text/1/{zeta}/1/{acme}",
            "memo/index/{zeta}/1/{acme}",
            "memo/copy/{1000}/*",
            "memo2/row/{acme}1",
        ];
        for held in ["{acme}*", "row/{acme}*", "{ac*"] {
            for access in [KeyAccess::Read, KeyAccess::Write] {
                own.iter().for_each(|key| assert!(allows(held, key, access), "{held} {key}"));
                foreign.iter().for_each(|key| assert!(!allows(held, key, access), "{held} {key}"));
            }
            assert!(allows(held, "memo/schema/{3}", KeyAccess::Read));
            assert!(!allows(held, "memo/schema/{3}", KeyAccess::Write));
        }
        assert!(!allows("{acme}*", "memo/row/{acme2}1", KeyAccess::Read));
        assert!(!allows("row/{acme}1*", "memo/index/by_text/1/{acme}1", KeyAccess::Read));
        assert!(!allows("row/*", "memo/*", KeyAccess::Write));
    }

    #[test]
    fn integer_tag_is_named_by_its_digits() {
        assert!(allows("{12}*", "memo/row/b{12}1", KeyAccess::Read));
        assert!(allows("{-3}*", "memo/index/by_text/1/Z6{-3}*", KeyAccess::Read));
        assert!(!allows("{1*", "memo/row/b{12}1", KeyAccess::Read));
    }
}
