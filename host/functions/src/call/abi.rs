//! The parts of the canonical ABI that lowering and lifting share.
//!
//! wasmtime's dynamic values allocate for every field and byte, which was two thirds of the cost of
//! a large result. `lower.rs` and `lift.rs` therefore implement its conversion traits, and take the
//! layout of each type from its tables. Those interfaces are hidden from its documentation, and are
//! a reason for pinning its version. Source: the component model's `CanonicalABI.md`.

pub(super) use wasmtime::component::__internal::wasmtime_environ::component::{
    CanonicalAbiInfo, ComponentTypes, InterfaceType, StringEncoding, TypeRecord, VariantInfo,
};

use aspen_core::function::Type;

/// The most parameters that are passed outside of memory.
pub(super) const FLAT_PARAMS_MAX: usize = 16;

/// Set in the length of a `latin1+utf16` string that is UTF-16.
pub(super) const UTF16_TAG: u32 = 1 << 31;

const NAN_32: u32 = 0x7fc0_0000;
const NAN_64: u64 = 0x7ff8_0000_0000_0000;

/// Returns the type of `aspen:function/types` that a record carries (`Type::carrier`), if any.
pub(super) fn carried_type(record: &TypeRecord) -> Option<Type> {
    let [field] = &*record.fields else { return None };
    match (&*field.name, field.ty) {
        ("decimal-text", InterfaceType::String) => Some(Type::Decimal),
        ("date-text", InterfaceType::String) => Some(Type::Date),
        ("unix-micros", InterfaceType::S64) => Some(Type::Timestamp),
        ("uuid-text", InterfaceType::String) => Some(Type::Uuid),
        _ => None,
    }
}

/// Returns the layout of a type that has cases.
pub(super) fn cases_of(types: &ComponentTypes, ty: InterfaceType) -> Option<&VariantInfo> {
    match ty {
        InterfaceType::Variant(index) => Some(&types[index].info),
        InterfaceType::Enum(index) => Some(&types[index].info),
        InterfaceType::Option(index) => Some(&types[index].info),
        InterfaceType::Result(index) => Some(&types[index].info),
        _ => None,
    }
}

pub(super) fn canonical_nan_32(bits: u32) -> u32 {
    if f32::from_bits(bits).is_nan() { NAN_32 } else { bits }
}

pub(super) fn canonical_nan_64(bits: u64) -> u64 {
    if f64::from_bits(bits).is_nan() { NAN_64 } else { bits }
}
