//! Derives the structure of a type, and sample values, from its `Deserialize` implementation.
//!
//! The tracer is a deserializer that invents its input. Each enum, option and collection is a
//! choice. A run follows a plan of choices and then takes the first alternative of each; a choice
//! seen for the first time queues a plan for each of its other alternatives.
//!
//! Guarantees that every reachable variant and field is in the schema and in a sample. Out of
//! scope: self-describing formats, and enums whose first variant is recursive. `serde-reflection`
//! does not fit, because it identifies types by their bare names, which collide here (`Vote`,
//! `Entry`, `Result`).

use std::any::type_name;
use std::collections::{BTreeMap, VecDeque};

use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Visitor};

/// For each struct or enum, what is at each path inside it: a primitive, a container, or `@TYPE`.
/// The type named [`ROOT`] refers to the traced type.
pub type Schema = BTreeMap<String, BTreeMap<String, String>>;

pub const ROOT: &str = "root";

type Names = &'static [&'static str];

/// Returns the schema of `T`, and samples labeled with the choice that each one covers.
pub fn trace<T: DeserializeOwned>() -> (Schema, Vec<(String, T)>) {
    let mut tracer = Tracer { owner: ROOT, path: "self".into(), ..Tracer::default() };
    let (mut samples, mut next) = (vec![], Some((ROOT.to_string(), vec![])));
    while let Some((label, plan)) = next {
        (tracer.plan, tracer.chosen) = (plan, 0);
        let sample = T::deserialize(&mut tracer);
        let sample = sample.unwrap_or_else(|error| panic!("cannot trace {label}: {error}"));
        samples.push((label, sample));
        next = tracer.queue.pop_front();
    }
    (tracer.schema, samples)
}

#[derive(Default)]
struct Tracer {
    schema: Schema,
    /// The innermost struct or enum, and the position in it.
    owner: &'static str,
    path: String,
    plan: Vec<usize>,
    /// The number of choices made in this run.
    chosen: usize,
    queue: VecDeque<(String, Vec<usize>)>,
}

impl Tracer {
    /// Records what is at the current position. Returns true on the first visit.
    fn record(&mut self, kind: &str) -> bool {
        let paths = self.schema.entry(self.owner.into()).or_default();
        paths.insert(self.path.clone(), kind.into()).is_none()
    }

    fn choose(&mut self, kind: &str, alternatives: Names) -> usize {
        if self.record(kind) {
            let owner = self.owner.split('<').next().unwrap().rsplit("::").next().unwrap();
            let place = self.path.replacen("self", owner, 1);
            for (index, name) in alternatives.iter().enumerate().skip(1) {
                let plan = [&self.plan[..self.chosen], &[index]].concat();
                self.queue.push_back((format!("{place}.{name}"), plan));
            }
        }
        self.chosen += 1;
        self.plan.resize(self.plan.len().max(self.chosen), 0);
        self.plan[self.chosen - 1]
    }

    fn at<R>(&mut self, step: &str, visit: impl FnOnce(&mut Self) -> R) -> R {
        let length = self.path.len();
        self.path.extend([".", step]);
        let result = visit(self);
        self.path.truncate(length);
        result
    }

    fn inside<R>(&mut self, owner: &'static str, visit: impl FnOnce(&mut Self) -> R) -> R {
        self.record(&format!("@{owner}"));
        let outer = (self.owner, std::mem::replace(&mut self.path, "self".into()));
        self.owner = owner;
        let result = visit(self);
        (self.owner, self.path) = outer;
        result
    }

    fn items(&mut self, names: &[&str]) -> Items<'_> {
        Items(self, names.iter().map(ToString::to_string).collect())
    }

    fn fields(&mut self, names: Names) -> Items<'_> {
        self.record(&format!("{{ {} }}", names.join(", ")));
        self.items(names)
    }

    fn tuple(&mut self, rust_type: &str, length: usize) -> Items<'_> {
        self.record(&format!("tuple of {length}"));
        let is_array = rust_type.starts_with('[');
        let name = |index: usize| if is_array { "item".into() } else { index.to_string() };
        Items(self, (0..length).map(name).collect())
    }
}

macro_rules! primitives {
    ($($method:ident $kind:literal $visit:ident($($sample:expr)?);)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.record($kind);
            visitor.$visit($($sample)?)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for &mut Tracer {
    type Error = Error;

    // Each sample passes all validation: 200 is a shard count, and "admin" is a name, a pattern, a
    // permission and a host name.
    primitives! {
        deserialize_unit "unit" visit_unit();
        deserialize_bool "bool" visit_bool(true);
        deserialize_u8 "u8" visit_u8(7);
        deserialize_u16 "u16" visit_u16(200);
        deserialize_u32 "u32" visit_u32(300);
        deserialize_u64 "u64" visit_u64(400);
        deserialize_u128 "u128" visit_u128(500);
        deserialize_i64 "i64" visit_i64(-600);
        deserialize_str "string" visit_str("admin");
        deserialize_string "string" visit_str("admin");
        deserialize_bytes "bytes" visit_bytes(b"k");
        deserialize_byte_buf "bytes" visit_bytes(b"k");
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 f32 f64 char unit_struct tuple_struct identifier ignored_any
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(de::Error::custom(format!("add {} to {}", type_name::<V::Value>(), file!())))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.choose("option", &["none", "some"]) {
            0 => visitor.visit_none(),
            _ => self.at("some", |it| visitor.visit_some(it)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = self.choose("list", &["empty", "item"]);
        visitor.visit_seq(self.items(&["item"][..length]))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // An entry is the default, because a Raft membership needs a node for its voter.
        let is_empty = self.choose("map", &["entry", "empty"]) == 1;
        visitor.visit_map(self.items(if is_empty { &[] } else { &["key"] }))
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.tuple(type_name::<V::Value>(), length))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.inside(type_name::<V::Value>(), |it| visitor.visit_seq(it.fields(fields)))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.inside(type_name::<V::Value>(), |it| {
            let index = it.choose("enum", variants);
            let step = format!("{index:02}:{}", variants[index]);
            it.at(&step, |it| visitor.visit_enum(Variant(it, index as u32)))
        })
    }
}

/// The remaining elements of a struct, tuple or collection.
struct Items<'a>(&'a mut Tracer, VecDeque<String>);

impl<'de> de::SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let Some(name) = self.1.pop_front() else { return Ok(None) };
        self.0.at(&name, |it| seed.deserialize(it)).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        self.0.at("value", |it| seed.deserialize(it))
    }
}

struct Variant<'a>(&'a mut Tracer, u32);

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.1))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.0.record("unit");
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_tuple(self.0, length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.0.fields(fields))
    }
}
