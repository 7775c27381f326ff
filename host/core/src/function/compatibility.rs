//! Finds the changes of a component's functions that break its callers.
//!
//! Types are compared by structure, so renaming a type is not a change. Arguments are positional,
//! so a parameter may be renamed but not moved. Every client reads a record by the names of its
//! fields and ignores other fields, so a result may gain fields. Out of scope: timers and tables.

use crate::function::signature::{Field, FunctionSignature, Manifest, Type};

impl Manifest {
    /// Returns one line for each change that breaks the callers of the component `before`.
    pub fn breaking_changes(&self, before: &Manifest) -> Vec<String> {
        let mut diff = Diff { before, lines: vec![] };
        for old in &before.functions {
            match self.function(&old.name) {
                Some(new) => diff.function(old, new),
                None => diff.lines.push(format!("function {} was removed", old.name)),
            }
        }
        diff.lines
    }
}

struct Diff<'a> {
    before: &'a Manifest,
    lines: Vec<String>,
}

/// Who writes the values of a type.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Argument,
    Result,
}

impl Diff<'_> {
    fn function(&mut self, old: &FunctionSignature, new: &FunctionSignature) {
        let place = format!("function {}", old.name);
        if !new.routing.keeps_keys_of(&old.routing) {
            self.lines.push(format!("{place} is no longer routed by {}", old.directives()));
        }

        if old.params.len() == new.params.len() && !new.reorders(old) {
            for (old, new) in old.params.iter().zip(&new.params) {
                let place = format!("{place}: parameter {}", new.name);
                self.value(&place, Some(&old.ty), Some(&new.ty), Direction::Argument);
            }
            for (path, precision, scale) in new.narrowed_digits(old) {
                let narrowed = format!("was narrowed to decimal({precision}, {scale})");
                self.lines.push(format!("{place}: parameter {path} {narrowed}"));
            }
        } else {
            let old = members(&old.params);
            self.members(&place, "parameter", &old, &members(&new.params), Direction::Argument);
        }
        let place = format!("{place}: result");
        self.value(&place, old.result.as_ref(), new.result.as_ref(), Direction::Result);
    }

    /// Compares two types. `None` stands for an absent result or payload.
    fn value(&mut self, place: &str, old: Option<&Type>, new: Option<&Type>, direction: Direction) {
        match (old, new) {
            _ if old == new => {}
            (Some(Type::List(old)), Some(Type::List(new)))
            | (Some(Type::Option(old)), Some(Type::Option(new))) => {
                self.value(place, Some(old), Some(new), direction);
            }
            (Some(Type::Result(old, old_error)), Some(Type::Result(new, new_error))) => {
                self.value(place, old.as_deref(), new.as_deref(), direction);
                let place = format!("{place}: error");
                self.value(&place, old_error.as_deref(), new_error.as_deref(), direction);
            }
            (Some(Type::Tuple(old)), Some(Type::Tuple(new))) if old.len() == new.len() => {
                for (old, new) in old.iter().zip(new) {
                    self.value(place, Some(old), Some(new), direction);
                }
            }
            (Some(record @ Type::Record(old)), Some(Type::Record(new))) => {
                // A caller may pass a result on as an argument, which must have no other fields.
                let direction =
                    if self.is_argument(record) { Direction::Argument } else { direction };
                self.members(place, "field", &members(old), &members(new), direction);
            }
            (Some(Type::Variant(old)), Some(Type::Variant(new))) => {
                self.members(place, "case", &cases(old), &cases(new), direction);
            }
            (Some(Type::Enum(old)), Some(Type::Enum(new))) => {
                self.members(place, "case", &names(old), &names(new), direction);
            }
            (Some(Type::Flags(old)), Some(Type::Flags(new))) => {
                self.members(place, "flag", &names(old), &names(new), direction);
            }
            _ => self.lines.push(format!("{place} uses {} instead of {}", text(new), text(old))),
        }
    }

    /// Compares the parameters, fields, cases or flags of something, by name.
    fn members(
        &mut self,
        place: &str,
        noun: &str,
        old: &[Member<'_>],
        new: &[Member<'_>],
        direction: Direction,
    ) {
        let mut positions = vec![];
        for (name, ty) in old {
            let place = format!("{place}: {noun} {name}");
            match new.iter().position(|(other, _)| other == name) {
                Some(position) => {
                    positions.push(position);
                    self.value(&place, *ty, new[position].1, direction);
                }
                None => self.lines.push(format!("{place} was removed")),
            }
        }

        if noun == "field" && direction == Direction::Result {
            return;
        }
        for (name, _) in new {
            if old.iter().all(|(other, _)| other != name) {
                self.lines.push(format!("{place}: {noun} {name} was added"));
            }
        }
        if !positions.is_sorted() {
            self.lines.push(format!("{place}: {noun}s were reordered"));
        }
    }

    /// Returns true if a function of the earlier component takes a value of this type.
    fn is_argument(&self, wanted: &Type) -> bool {
        let mut params = self.before.functions.iter().flat_map(|function| &function.params);
        params.any(|param| contains(&param.ty, wanted))
    }
}

/// A name, and its type if it has one.
type Member<'a> = (&'a str, Option<&'a Type>);

fn members(fields: &[Field]) -> Vec<Member<'_>> {
    fields.iter().map(|field| (field.name.as_str(), Some(&field.ty))).collect()
}

fn cases(cases: &[(String, Option<Type>)]) -> Vec<Member<'_>> {
    cases.iter().map(|(name, payload)| (name.as_str(), payload.as_ref())).collect()
}

fn names(names: &[String]) -> Vec<Member<'_>> {
    names.iter().map(|name| (name.as_str(), None)).collect()
}

/// Returns true if `wanted` is `ty` or a part of it.
fn contains(ty: &Type, wanted: &Type) -> bool {
    let parts: Vec<&Type> = match ty {
        _ if ty == wanted => return true,
        Type::List(part) | Type::Option(part) => vec![part],
        Type::Record(fields) => fields.iter().map(|field| &field.ty).collect(),
        Type::Tuple(parts) => parts.iter().collect(),
        Type::Variant(cases) => cases.iter().filter_map(|(_, payload)| payload.as_ref()).collect(),
        Type::Result(ok, error) => ok.as_deref().into_iter().chain(error.as_deref()).collect(),
        _ => vec![],
    };
    parts.into_iter().any(|part| contains(part, wanted))
}

fn text(ty: Option<&Type>) -> String {
    ty.map_or("nothing".into(), Type::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ComponentHash;

    fn fields(all: &[(&str, Type)]) -> Vec<Field> {
        all.iter().map(|(name, ty)| Field { name: name.to_string(), ty: ty.clone() }).collect()
    }

    fn manifest(params: &[(&str, Type)], result: Type) -> Manifest {
        let function = FunctionSignature {
            name: "sell".into(),
            params: fields(params),
            result: Some(Type::Result(Some(Type::List(result.into()).into()), None)),
            routing: Default::default(),
            digits: Default::default(),
        };
        let component = ComponentHash::of(b"");
        Manifest { component, bytes: 0, functions: vec![function], tables: vec![] }
    }

    #[test]
    fn parameters_may_only_be_renamed() {
        let before = manifest(&[("a", Type::U8), ("b", Type::U8)], Type::Bool);
        let changes = |params: &[_]| manifest(params, Type::Bool).breaking_changes(&before);
        assert_eq!(changes(&[("a", Type::U8), ("c", Type::U8)]), [""; 0]);
        assert_eq!(
            changes(&[("a", Type::U8), ("b", Type::U16)]),
            ["function sell: parameter b uses u16 instead of u8"]
        );
        assert_eq!(
            changes(&[("b", Type::U8), ("a", Type::U8)]),
            ["function sell: parameters were reordered"]
        );
        assert_eq!(changes(&[("a", Type::U8)]), ["function sell: parameter b was removed"]);
        let empty = Manifest { functions: vec![], ..before.clone() };
        assert_eq!(empty.breaking_changes(&before), ["function sell was removed"]);
    }

    #[test]
    fn renamed_parameter_may_not_lose_digits() {
        let with = |name: &str, digits| {
            let mut manifest = manifest(&[(name, Type::Decimal)], Type::Bool);
            manifest.functions[0].digits.insert(name.into(), digits);
            manifest
        };
        let before = with("price", (12, 2));
        assert_eq!(with("cost", (14, 4)).breaking_changes(&before), [""; 0]);
        assert_eq!(
            with("cost", (12, 4)).breaking_changes(&before),
            ["function sell: parameter cost was narrowed to decimal(12, 4)"]
        );
    }

    #[test]
    fn result_may_gain_a_field_unless_callers_send_it_back() {
        let narrow = Type::Record(fields(&[("id", Type::U64)]));
        let wide = Type::Record(fields(&[("note", Type::String), ("id", Type::U64)]));
        let changes = |params: &[_], old: &Type, new: &Type| {
            manifest(params, new.clone()).breaking_changes(&manifest(params, old.clone()))
        };
        assert_eq!(changes(&[], &narrow, &wide), [""; 0]);
        assert_eq!(changes(&[], &wide, &narrow), ["function sell: result: field note was removed"]);
        assert_eq!(
            changes(&[("item", Type::Option(narrow.clone().into()))], &narrow, &wide),
            ["function sell: result: field note was added"]
        );
    }

    #[test]
    fn result_may_not_gain_a_case() {
        let cases = |names: &[&str]| Type::Enum(names.iter().map(ToString::to_string).collect());
        let after = manifest(&[], cases(&["sold", "gone"]));
        assert_eq!(
            after.breaking_changes(&manifest(&[], cases(&["sold"]))),
            ["function sell: result: case gone was added"]
        );
    }
}
