//! The limits of tables.

/// Maximum number of tables that a component declares. An upload registers them one at a time.
pub const TABLES_MAX: usize = 64;

/// Maximum number of fields in a table. Fields are looked up by a linear search.
pub const FIELDS_MAX: usize = 64;

/// Maximum number of indexes on a table, including counts and sums. Each adds up to two writes to
/// an update.
pub const INDEXES_MAX: usize = 16;

/// Maximum number of fields in a primary key or an index, which bounds the work per key.
pub const KEY_FIELDS_MAX: usize = 8;

/// Maximum length of the name of a table, field or index. Names are stored in keys.
pub const IDENTIFIER_BYTES_MAX: usize = 48;

/// Maximum nesting depth of a field's type, which bounds recursion.
pub const TYPE_DEPTH_MAX: usize = 16;

/// Maximum size of a field's default, as JSON. Defaults are copied into each row that lacks them.
pub const DEFAULT_BYTES_MAX: usize = 256;

/// Maximum size of a table's schema, as JSON. Each call that uses the table reads it.
pub const SCHEMA_BYTES_MAX: usize = 32 << 10;

/// Maximum length of the key of a row or an index entry: the limit for any key.
pub const ROW_KEY_BYTES_MAX: usize = 1024;

/// Maximum size of a stored row. The old and the new version of a row must each fit in the
/// arguments or result of a migration function.
pub const ROW_BYTES_MAX: usize = 512 << 10;

/// Maximum number of rows that a function reads in one page: the limit for any scan.
pub const PAGE_ROWS_MAX: usize = 1000;

/// The size at which a function's page of rows ends, so that it fits in the function's memory.
pub const PAGE_ROWS_BYTES: usize = 256 << 10;

/// Maximum precision of a decimal field, so that its digits fit in the 96 bits of a `Decimal`.
pub const DECIMAL_DIGITS_MAX: u8 = 28;

/// Maximum number of earlier versions whose fields a descriptor keeps, for watches that lag.
pub const FORMER_VERSIONS_MAX: usize = 8;

/// Maximum number of combinations of values in a selection with `any_of`. Each takes a search.
pub const ANY_OF_VALUES_MAX: usize = 10_000;

/// Maximum number of groups of a count or sum that one operation returns.
pub const GROUPS_MAX: usize = 10_000;

/// Maximum number of entries that a row has in the indexes on its lists. A schema change or a
/// repair replaces all entries of a row in one client transaction.
pub const LIST_ENTRIES_MAX: usize = 200;
