//! The SDK for writing Aspen functions: export Rust functions with [`component`], or implement a
//! hand-written WIT world with [`function!`].
//!
//! Guarantees that the same source runs as WebAssembly in the state machine and natively in unit
//! tests, where [`testing::Harness`] emulates the shard. In WebAssembly, this crate also installs a
//! small allocator designed for single-call instances.
//!
//! Out of scope: anything that could differ between replicas, such as the system clock, system
//! randomness and files. Use `BTreeMap`, because `HashMap` order changes between builds.
//!
//! ```
//! #[aspen_guest::component]
//! mod counter {
//!     use aspen_guest::store;
//!
//!     #[export(tag = name)]
//!     pub fn add(name: String, amount: u64) -> Result<u64, String> {
//!         let sum = store::get_u64(&name).unwrap_or(0).checked_add(amount).ok_or("overflow")?;
//!         store::put_u64(&name, sum);
//!         Ok(sum)
//!     }
//! }
//! ```
//!
//! Returning `Err` discards the call's writes and passes the error to the caller. A panic also
//! discards them; its message and location are reported to the caller and in `aspen function logs`.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `value`, `record`, `keys`, `prefix`: typed values, records and composite keys
//! - `testing`: an in-memory shard for tests
//! - `imports`: host functions, provided by the node or by `testing`
//! - `range`, `store`, `table`, `timer`, `context`, `random`: the API available to functions
//! - `alloc`, `panic`: the allocator and the panic hook in WebAssembly

mod value;

mod record;

pub mod keys;

mod prefix;

#[cfg(not(target_arch = "wasm32"))]
pub mod testing;

mod imports;

pub mod range;

pub mod store;

pub mod table;

pub mod timer;

pub mod context;

pub mod random;

#[cfg(target_arch = "wasm32")]
mod alloc;

#[cfg(target_arch = "wasm32")]
mod panic;

/// Exports the functions of a module that are marked `#[export]`, and derives their WIT. A crate
/// has one such module, which also defines the structs and enums in the signatures.
///
/// The options of `#[export(...)]` declare how a function is called:
/// - `tag = flight`, `tag = order.customer` or `tag = "settings"`: the string, integer or UUID that
///   selects the shard.
/// - `read_only`: the function never writes, and runs as a query.
/// - `cross_shard`: the function may access any shard.
pub use aspen_guest_macros::component;
#[doc(hidden)]
pub use aspen_guest_macros::flags_column;
#[doc(hidden)]
pub use aspen_tables::scalar;
pub use aspen_tables::scalar::{Date, Decimal, Timestamp, Uuid};
pub use aspen_tables::{chrono, rust_decimal, uuid};
pub use table::{Column, Row, Table, any_of};
#[doc(hidden)]
pub use wit_bindgen;

/// Generates a `Guest` trait from a WIT world, with one function per export.
///
/// Export symbols are prefixed with `cm32p2||`, which the component tools strip. Without the
/// prefix, an export named `fmod`, `round` or `memcpy` would override the library function of that
/// name.
///
/// Takes the options of `wit_bindgen::generate!`; `world` and `path` are usually enough. The world
/// needs only its own exports: the imports of `aspen:function` come with this crate.
///
/// With `derive_serde` after the options, the world's types implement `Serialize`, `Deserialize`,
/// `Column` and `PartialEq`: tests can pass them to `Harness::invoke`, and tables and
/// [`store::put_as`] can store them. The crate must depend on `serde`. `put_as` stores flags as
/// bits, so add new flags at the end.
#[macro_export]
macro_rules! function {
    ({ $($option:ident : $value:expr),* $(,)? }, derive_serde) => {
        $crate::function!({
            $($option: $value,)*
            additional_derives: [
                serde::Serialize, serde::Deserialize, aspen_guest::Column, PartialEq
            ],
            bitflags_path: "aspen_guest",
        });
    };
    ({ $($option:ident : $value:expr),* $(,)? }) => {
        #[allow(missing_docs, reason = "generated from WIT, which has the documentation")]
        #[allow(clippy::too_many_arguments, reason = "records are passed field by field")]
        #[allow(clippy::crate_in_macro_def, reason = "expands in the function's crate")]
        mod world {
            $crate::wit_bindgen::generate!({
                $($option: $value,)*
                runtime_path: "aspen_guest::wit_bindgen::rt",
                export_macro_name: "export_wasm",
                pub_export_macro: true,
                default_bindings_module: "crate::world",
                export_prefix: "cm32p2||",
            });
        }
        pub use world::*;
    };
}

/// Defines a WIT `flags` type with serde support: `wit-bindgen` adds no derives to flags.
#[doc(hidden)]
#[macro_export]
macro_rules! bitflags {
    ($(#[$($attribute:tt)*])* pub struct $name:ident : $bits:ty {
        $($(#[$($docs:tt)*])* const $flag:ident = $bit:expr;)*
    }) => {
        $crate::wit_bindgen::rt::bitflags::bitflags! {
            $(#[$($attribute)*])* pub struct $name: $bits {
                $($(#[$($docs)*])* const $flag = $bit;)*
            }
        }

        $crate::flags_column!(enum $name { $($flag,)* });

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(
                &self,
                to: S,
            ) -> ::core::result::Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&self.bits(), to)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(
                from: D,
            ) -> ::core::result::Result<Self, D::Error> {
                let flags = Self::from_bits(serde::Deserialize::deserialize(from)?);
                flags.ok_or_else(|| serde::de::Error::custom("unknown flag"))
            }
        }
    };
}

/// Exports a type that implements `Guest`. Native builds only check the trait bound, because an
/// export named `open` would override the C library's.
#[macro_export]
macro_rules! export {
    ($function:ident) => {
        #[cfg(target_arch = "wasm32")]
        export_wasm!($function);

        #[cfg(target_arch = "wasm32")]
        $crate::seed_getrandom!();

        #[cfg(not(target_arch = "wasm32"))]
        const _: () = {
            const fn implements<T: Guest>() {}
            implements::<$function>()
        };
    };
}
