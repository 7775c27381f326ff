//! Typed tables with indexes, which the host maintains.
//!
//! ```
//! use aspen_guest::{Table, testing::Harness};
//!
//! #[derive(Table)]
//! #[table(tag = flight, key = id)]
//! #[unique(by_seat = seat)]
//! #[sum(revenue, of = cents)]
//! struct Booking { flight: String, id: u64, seat: Option<String>, cents: u32 }
//!
//! Harness::new().run(|| {
//!     let booking = |id| Booking { flight: "UA1".into(), id, seat: Some("7A".into()), cents: 90 };
//!     assert!(booking(1).insert().is_ok());
//!     assert!(booking(2).insert().is_err());
//!     assert_eq!(Booking::by_seat("UA1").eq("7A").first().map(|it| it.id), Some(1));
//!     assert_eq!(Booking::revenue("UA1").sum(), 90);
//! });
//! ```
//!
//! A count has no sum:
//!
//! ```compile_fail,E0599
//! #[derive(aspen_guest::Table)]
//! #[table(tag = team, key = id)]
//! #[count(per_hours = hours)]
//! struct Task { team: String, id: u64, hours: u32 }
//!
//! Task::per_hours("a").sum();
//! ```
//!
//! Only a decimal has a scale:
//!
//! ```compile_fail,E0080
//! #[derive(aspen_guest::Table)]
//! #[table(tag = team)]
//! struct Budget { team: String, #[column(scale = 2)] amount: f64 }
//! ```
//!
//! | attribute | meaning |
//! |---|---|
//! | `#[table(tag = a, key = (b, c))]` | the primary key; `key` may be one field, or omitted |
//! | `#[table(replicated, key = (a, b))]` | a copy on every shard, which any call can read |
//! | `#[table(name = "x")]` | the table's name, by default the struct's name in snake case |
//! | `#[table(version = 2, from = Old)]` | a migration through `From<Old>`; `Old` derives `Row` |
//! | `#[index(name = (a, desc(b)))]` | an index; `desc` reverses a number, a time or an enum |
//! | `#[index(name = (list, b))]` | an index with an entry for each element of a `Vec` |
//! | `#[unique(name = a)]` | a unique index |
//! | `#[count(name = a)]`, `#[sum(name = a, of = b)]` | totals per group; `= a` may be omitted |
//! | `#[index(name = a, global)]` | partitions any of these by `a` instead of by the tag |
//! | `#[index(name = a, table_wide)]` | an index, count or sum ordered by `a` across all tags |
//! | `#[column(default = 0)]` | on a field: its value in rows that were written without it |
//! | `#[column(default = [Rights::READ])]` | the same for WIT flags |
//! | `#[column(precision = 12, scale = 2)]` | on a `Decimal`: its digits (at most 28) and places |
//! | `#[column(renamed_from = "old")]` | on a field: its name in earlier releases |
//! | `#[column(sql_type = "time")]` | on a string or a timestamp: the type that SQL queries see |
//! | `#[column(name = "PG-13")]` | on a variant: its name in rows and for clients |
//!
//! The precision of a decimal that has only a scale is 18. If a variant's name is not a WIT name,
//! the test harness also needs it in `#[serde(rename = "...")]`.
//!
//! Besides the methods of [`Table`], the struct gets these functions:
//!
//! | function | result |
//! |---|---|
//! | `get(tag, key...)` | `Option<Self>` |
//! | `get_many(keys)` | `Vec<Option<Self>>` for keys such as `(tag, id)`, in their order |
//! | `get_fields(keys, fields)` | the same with only some fields, as in [`Select::fields`] |
//! | `patch(tag, key..., changes)` | sets some fields: `\|it\| [it.seat.set(None)]` |
//! | `delete(tag, key...)` | true if the row existed |
//! | `next_id(tag)` | `Result<u64, TableError>`: the next number of the tag's sequence |
//! | `scan(tag)` | a [`Select`] in the order of the primary key |
//! | `NAME(tag)` for each index | a [`Select`]; a global index takes its first field instead |
//! | `NAME()` for a table-wide index | a [`Select`] of the whole table |
//! | `NAME_all()` for a global index | the same, without the rows whose first field is `None` |
//!
//! In a selection, [`any_of`] can take the place of the tag or of any other value.

mod codec;
mod column;
mod row;
mod projection;
mod select;

pub use aspen_guest_macros::{Column, Row, Table};
pub use aspen_tables::{Constraint, TableError, TableErrorKind};

pub use self::codec::{Decoder, Encoder};
pub use self::column::{Argument, Bytes, Column, Json, Summand};
pub use self::projection::{Change, Field, Projection, Whole, get_many, patch};
pub use self::row::{Row, Table, delete, get, migrate, next_id};
pub use self::select::{AnyOf, Group, Groups, Select, any_of};
