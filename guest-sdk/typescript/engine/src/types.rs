//! [`Type`]: a type of `aspen-guest/types.ts`, with its layout in the canonical ABI.
//!
//! The source of the layout is the component model's `CanonicalABI.md`, sections "Alignment",
//! "Element Size" and "Flattening".

use rquickjs::{Exception, Function, Result};

use crate::values::{Array, Key, Object, Value};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Integer(Integer),
    F32,
    F64,
    Char,
    String,
    Bytes,
    Decimal,
    Uuid,
    /// The member is the item.
    List,
    /// The member is a tuple of a key and a value.
    Map,
    Tuple,
    Record,
    /// A table's row, which is stored in the order of its members.
    Row,
    Enum,
    Flags,
    /// A value or `undefined`. The members are `none` and `some`.
    Option,
    /// `{ tag, val }`, which also stands for a result or a nested option.
    Variant,
}

/// An integer is a bigint if it has 8 bytes, and otherwise a number.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Integer {
    pub bytes: usize,
    pub is_signed: bool,
}

pub struct Type {
    pub kind: Kind,
    pub members: Vec<Member>,
    /// The positions of the members, in the order in which a row stores them.
    pub stored_order: Vec<usize>,
    /// The row type of a table's previous version, and the function that migrates such a row.
    pub previous: Option<(Box<Type>, Function<'static>)>,
    pub size: usize,
    pub alignment: usize,
    /// The number of values in the flat form.
    pub flat: usize,
}

/// A field, an item, a case or a flag.
pub struct Member {
    /// The name in JavaScript, as a property key and as a string.
    pub key: Key,
    pub label: Value,
    /// The name in a stored row.
    pub stored: String,
    pub ty: Option<Type>,
    /// The position of the field or the payload, in bytes.
    pub offset: usize,
}

impl Type {
    /// Reads a `Type` of the SDK.
    pub fn parse(description: &Object) -> Result<Type> {
        let name: String = description.get("kind")?;
        let Some(kind) = Kind::named(&name) else {
            return Err(Exception::throw_type(description.ctx(), "unknown kind of type"));
        };
        let mut members = vec![];
        for member in description.get::<_, Array>("members")?.iter::<Object>() {
            members.push(Member::parse(&member?)?);
        }
        let mut stored_order = Vec::from_iter(0..members.len());
        if kind == Kind::Record {
            stored_order.sort_by_key(|position| &members[*position].stored);
        }
        let previous = match description.get::<_, Option<Object>>("previous")? {
            Some(previous) => {
                Some((Box::new(Type::parse(&previous)?), description.get("migrate")?))
            }
            None => None,
        };

        let mut ty = Type { kind, members, stored_order, previous, size: 0, alignment: 1, flat: 1 };
        match kind {
            Kind::Bool => ty.lay_out_scalar(1),
            Kind::Integer(integer) => ty.lay_out_scalar(integer.bytes),
            Kind::F32 | Kind::Char => ty.lay_out_scalar(4),
            Kind::F64 => ty.lay_out_scalar(8),
            Kind::Flags => ty.lay_out_scalar(ty.members.len().div_ceil(8).next_power_of_two()),
            Kind::String | Kind::Bytes | Kind::Decimal | Kind::Uuid | Kind::List | Kind::Map => {
                // An address and a length.
                ty.size = 8;
                ty.alignment = 4;
                ty.flat = 2;
            }
            Kind::Tuple | Kind::Record | Kind::Row => ty.lay_out_fields(),
            Kind::Enum | Kind::Option | Kind::Variant => ty.lay_out_cases(),
        }
        Ok(ty)
    }

    /// Returns the type of a list's items, or of an option's value.
    pub fn inner(&self) -> &Type {
        self.members.last().expect("the type has a member").required()
    }

    /// Returns the size of the number that selects a case.
    pub fn discriminant_bytes(&self) -> usize {
        match self.members.len() {
            ..=0x100 => 1,
            0x101..=0x1_0000 => 2,
            _ => 4,
        }
    }

    fn lay_out_scalar(&mut self, bytes: usize) {
        self.size = bytes;
        self.alignment = bytes;
    }

    fn lay_out_fields(&mut self) {
        self.flat = 0;
        for member in &mut self.members {
            let Type { size, alignment, flat, .. } = *member.required();
            member.offset = self.size.next_multiple_of(alignment);
            self.size = member.offset + size;
            self.alignment = self.alignment.max(alignment);
            self.flat += flat;
        }
        self.size = self.size.next_multiple_of(self.alignment);
    }

    fn lay_out_cases(&mut self) {
        self.lay_out_scalar(self.discriminant_bytes());
        let mut payload_bytes = 0;
        for payload in self.members.iter().filter_map(|member| member.ty.as_ref()) {
            payload_bytes = payload_bytes.max(payload.size);
            self.alignment = self.alignment.max(payload.alignment);
            self.flat = self.flat.max(1 + payload.flat);
        }
        // The discriminant is no larger than the alignment.
        let offset = self.alignment;
        for member in &mut self.members {
            member.offset = offset;
        }
        self.size = (offset + payload_bytes).next_multiple_of(self.alignment);
    }
}

impl Member {
    fn parse(description: &Object) -> Result<Member> {
        let key = Key::from_value(description.ctx().clone(), &description.get("key")?)?;
        let ty = description.get::<_, Option<Object>>("type")?;
        Ok(Member {
            label: key.to_js_string()?.into_value(),
            key,
            stored: description.get("stored")?,
            ty: ty.as_ref().map(Type::parse).transpose()?,
            offset: 0,
        })
    }

    /// Returns the type of a field or an item.
    pub fn required(&self) -> &Type {
        self.ty.as_ref().expect("only a case or a flag has no type")
    }
}

impl Kind {
    fn named(name: &str) -> Option<Kind> {
        Some(match name {
            "bool" => Kind::Bool,
            "u8" | "u16" | "u32" | "u64" | "s8" | "s16" | "s32" | "s64" => {
                let bits: usize = name[1..].parse().ok()?;
                Kind::Integer(Integer { bytes: bits / 8, is_signed: name.starts_with('s') })
            }
            "timestamp" => Kind::Integer(Integer { bytes: 8, is_signed: true }),
            "f32" => Kind::F32,
            "f64" => Kind::F64,
            "char" => Kind::Char,
            "string" | "date" => Kind::String,
            "bytes" => Kind::Bytes,
            "decimal" => Kind::Decimal,
            "uuid" => Kind::Uuid,
            "list" => Kind::List,
            "map" => Kind::Map,
            "tuple" => Kind::Tuple,
            "record" => Kind::Record,
            "row" => Kind::Row,
            "enum" => Kind::Enum,
            "flags" => Kind::Flags,
            "option" => Kind::Option,
            "variant" | "result" | "nested-option" => Kind::Variant,
            _ => return None,
        })
    }
}

impl Integer {
    pub fn contains(self, number: i128) -> bool {
        let unused = 64 - 8 * self.bytes;
        if self.is_signed {
            i64::try_from(number).is_ok_and(|number| number << unused >> unused == number)
        } else {
            u64::try_from(number).is_ok_and(|number| number << unused >> unused == number)
        }
    }
}
