//! Messages that explain why a valid function type is unsupported and suggest a type to use
//! instead.
//!
//! Shared by the upload check and by all code that reads the same types from WIT.

/// The reason why a function's type is not supported.
pub type UnsupportedReason = &'static str;

/// The maximum number of type elements per function, far more than real functions need. A small
/// type definition can double in size at each nesting level.
pub const TYPE_PARTS_MAX: usize = 1000;

/// The maximum total length of the names in a function's types. Each use of a type copies its
/// names, so a small component could otherwise have a huge description.
pub const TYPE_NAMES_BYTES_MAX: usize = 64 << 10;

pub const ASYNCHRONOUS: UnsupportedReason =
    "it is asynchronous, which is not supported: remove `async`";
pub const RESOURCE: UnsupportedReason =
    "it uses a resource, which is not supported: use a record instead";
pub const FUTURE: UnsupportedReason =
    "it uses a future or a stream, which is not supported: use a list instead";
pub const MAP: UnsupportedReason =
    "it uses a map, which is not supported: use list<tuple<K, V>> instead";
pub const FIXED_LIST: UnsupportedReason =
    "it uses a fixed-length list, which is not supported: use a tuple or list<T> instead";
pub const ERROR_CONTEXT: UnsupportedReason =
    "it uses the error-context type, which is not supported: use a string instead";
pub const PARTS: UnsupportedReason =
    "its types have more than 1000 elements: use fewer fields, or pass bytes";
pub const NAMES: UnsupportedReason =
    "the names in its types exceed 64 KiB: use shorter names or fewer cases";
pub const EQUAL_CASES: UnsupportedReason =
    "two cases of a type have the same name once `utf8-x` is decoded: remove or rename one";
pub const DEPTH: UnsupportedReason = "its types are nested too deeply";
pub const OTHER: UnsupportedReason = "it uses an unsupported type";
