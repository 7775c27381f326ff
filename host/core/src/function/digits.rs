//! `@digits PATH PRECISION SCALE`: the digits that a decimal in a function's arguments may have.
//!
//! WIT's `decimal` has no precision or scale, so the SDKs declare those of a parameter with this
//! directive. A path such as `order.lines.price` names a parameter, and then fields, cases and the
//! positions in tuples. It passes through options and lists. Guarantees that checking takes time in
//! proportion to the size of the arguments.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rust_decimal::Decimal;

use super::case_name::{escape_case, unescape_case};
use super::signature::{FunctionSignature, Type};
use crate::refusal::Refusal;
use crate::val::Val;

/// Maximum length of a path, which bounds the cost of looking one up.
const PATH_BYTES_MAX: usize = 512;

/// The digits of a `Decimal`.
const PRECISION_MAX: u8 = 28;

impl FunctionSignature {
    /// Adds the operands of a `@digits` directive.
    pub(super) fn declare_digits(&mut self, operands: [&str; 3]) -> Result<(), &'static str> {
        let [path, precision, scale] = operands;
        let (Ok(precision), Ok(scale)) = (precision.parse(), scale.parse()) else {
            return Err("@digits needs a parameter, a precision and a scale");
        };
        if !(1..=PRECISION_MAX).contains(&precision) || scale > precision {
            return Err("a decimal has 1 to 28 digits, including its decimal places");
        }

        // WIT escapes keywords with `%`.
        let labels = path.split('.').map(|label| label.trim_start_matches('%'));
        let names = Vec::from_iter(labels.map(unescape_case));
        let key = Vec::from_iter(names.iter().map(|name| path_part(name))).join(".");
        if path.len().max(key.len()) > PATH_BYTES_MAX {
            return Err("the path of @digits is too long");
        }
        let param = self.params.iter().find(|param| param.name == names[0]);
        let members = names[1..].iter().cloned();
        if !param.is_some_and(|param| is_decimal(&param.ty, members)) {
            return Err("@digits must name a decimal in its parameters");
        }
        self.digits.insert(key, (precision, scale));
        Ok(())
    }

    /// Checks arguments, which have the types of the parameters, against the declared digits.
    ///
    /// # Errors
    /// `ExcessDigits` for the first decimal that would have to be rounded, or is too large.
    pub fn check_digits(&self, args: &[Val]) -> Result<(), Refusal> {
        if self.digits.is_empty() {
            return Ok(());
        }
        let mut checker = Checker { digits: &self.digits, path: String::new() };
        for (param, val) in self.params.iter().zip(args) {
            checker.member(&param.name, val).map_err(|reason| Refusal::ExcessDigits { reason })?;
        }
        Ok(())
    }

    /// Returns the path, precision and scale of each declaration that refuses a number that
    /// `before` accepted. Parameters correspond by position.
    pub(super) fn narrowed_digits(&self, before: &FunctionSignature) -> Vec<(&str, u8, u8)> {
        let mut narrowed = vec![];
        for (new, old) in self.params.iter().zip(&before.params) {
            for (path, &(precision, scale)) in &self.digits {
                let Some(members) = path.strip_prefix(&new.name) else { continue };
                if !members.is_empty() && !members.starts_with('.') {
                    continue;
                }
                let is_narrower = match before.digits.get(&format!("{}{members}", old.name)) {
                    Some(&(old_precision, old_scale)) => {
                        let old_whole = old_precision.saturating_sub(old_scale);
                        scale < old_scale || precision.saturating_sub(scale) < old_whole
                    }
                    // A case that the earlier type lacked has no earlier numbers.
                    None => is_decimal(&old.ty, members.split('.').skip(1).map(unescape_case)),
                };
                if is_narrower {
                    narrowed.push((path.as_str(), precision, scale));
                }
            }
        }
        narrowed
    }
}

/// Returns a name as part of a path. A case stays escaped if its name would be ambiguous there.
fn path_part(name: &str) -> Cow<'_, str> {
    if name.contains('.') || unescape_case(name) != name {
        escape_case(name).into()
    } else {
        name.into()
    }
}

/// Returns true if the names select a decimal in `ty`.
fn is_decimal<'a>(mut ty: &Type, names: impl Iterator<Item = Cow<'a, str>>) -> bool {
    for name in names {
        match member(ty, &name) {
            Some(inner) => ty = inner,
            None => return false,
        }
    }
    *innermost(ty) == Type::Decimal
}

/// Returns the type inside any options and lists.
fn innermost(ty: &Type) -> &Type {
    match ty {
        Type::Option(inner) | Type::List(inner) => innermost(inner),
        other => other,
    }
}

/// Returns the type that one name of a path selects.
fn member<'a>(ty: &'a Type, name: &str) -> Option<&'a Type> {
    match (innermost(ty), name) {
        (Type::Record(fields), _) => Some(&fields.iter().find(|field| field.name == name)?.ty),
        (Type::Variant(cases), _) => cases.iter().find(|(case, _)| case == name)?.1.as_ref(),
        (Type::Tuple(parts), _) => parts.get(name.parse::<usize>().ok()?),
        (Type::Result(payload, _), "ok") | (Type::Result(_, payload), "err") => payload.as_deref(),
        _ => None,
    }
}

struct Checker<'a> {
    digits: &'a BTreeMap<String, (u8, u8)>,
    /// The path of the current value.
    path: String,
}

impl Checker<'_> {
    fn member(&mut self, name: &str, val: &Val) -> Result<(), String> {
        let length = self.path.len();
        if length + name.len() > PATH_BYTES_MAX {
            return Ok(());
        }
        if length > 0 {
            self.path.push('.');
        }
        self.path.push_str(&path_part(name));
        self.value(val)?;
        self.path.truncate(length);
        Ok(())
    }

    fn value(&mut self, val: &Val) -> Result<(), String> {
        match val {
            Val::Decimal(number) => self.decimal(*number),
            Val::Option(Some(inner)) => self.value(inner),
            Val::List(items) => items.iter().try_for_each(|item| self.value(item)),
            Val::Tuple(items) => {
                let mut items = items.iter().enumerate();
                items.try_for_each(|(position, item)| self.member(&position.to_string(), item))
            }
            Val::Record(fields) => fields.iter().try_for_each(|(name, val)| self.member(name, val)),
            Val::Variant(case, Some(payload)) => self.member(case, payload),
            Val::Result(Ok(Some(payload))) => self.member("ok", payload),
            Val::Result(Err(Some(payload))) => self.member("err", payload),
            _ => Ok(()),
        }
    }

    fn decimal(&self, number: Decimal) -> Result<(), String> {
        let path = &self.path;
        let Some(&(precision, scale)) = self.digits.get(path) else { return Ok(()) };
        if number.normalize().scale() > u32::from(scale) {
            return Err(format!(
                "argument {path}: {number} has more than {scale} decimal places; round it first"
            ));
        }
        let whole = number.mantissa().unsigned_abs() / 10_u128.pow(number.scale());
        if whole >= 10_u128.pow(precision.saturating_sub(scale).into()) {
            return Err(format!(
                "argument {path}: {number} is too large for decimal({precision}, {scale})"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::function::signature::Field;

    /// `f: func(x: list<variant { "A"(tuple<decimal, decimal>) }>)`
    fn signature() -> FunctionSignature {
        let pair = Type::Tuple(vec![Type::Decimal, Type::Decimal]);
        let ty = Type::List(Type::Variant(vec![("A".into(), Some(pair))]).into());
        FunctionSignature {
            name: "f".into(),
            params: vec![Field { name: "x".into(), ty }],
            result: None,
            routing: Default::default(),
            digits: Default::default(),
        }
    }

    #[test]
    fn digits_apply_only_to_the_decimals_at_their_path() {
        let mut signature = signature();
        signature.declare_digits(["x.utf8-x41.1", "4", "2"]).unwrap();
        for (number, is_valid) in
            [("-99.99", true), ("1.2300", true), ("0.000", true), ("0.001", false), ("-100", false)]
        {
            let pair = ["123.456", number].map(|text| Val::Decimal(text.parse().unwrap()));
            let case = Val::Variant("A".into(), Some(Val::Tuple(pair.into()).into()));
            let checked = signature.check_digits(&[Val::List(vec![case])]);
            assert_eq!(checked.is_ok(), is_valid, "{number}");
        }
    }

    #[test]
    fn case_with_a_dot_in_its_name_has_a_path_of_its_own() {
        let mut before = signature();
        let pair = Type::Tuple(vec![Type::Decimal, Type::Decimal]);
        let cases = vec![("A".into(), Some(pair)), ("A.1".into(), Some(Type::Decimal))];
        before.params[0].ty = Type::List(Type::Variant(cases).into());
        before.declare_digits(["x.A.1", "4", "2"]).unwrap();
        let number = Val::Decimal("123.456".parse().unwrap());
        let args = [Val::List(vec![Val::Variant("A.1".into(), Some(number.into()))])];
        assert!(before.check_digits(&args).is_ok());

        let mut after = before.clone();
        after.declare_digits(["x.utf8-x412e31", "4", "2"]).unwrap();
        assert!(after.check_digits(&args).is_err());
        assert_eq!(after.narrowed_digits(&before), [("x.utf8-x412e31", 4, 2)]);
    }

    #[test]
    fn fewer_digits_break_callers_and_timers() {
        let with = |precision, scale| {
            let mut signature = signature();
            signature.declare_digits(["x.utf8-x41.1", precision, scale]).unwrap();
            signature
        };
        let before = with("4", "2");
        for (after, is_narrower) in [
            (with("4", "2"), false),
            (with("6", "3"), false),
            (signature(), false),
            (with("4", "3"), true),
            (with("9", "1"), true),
        ] {
            assert_eq!(after.narrowed_digits(&before).len(), usize::from(is_narrower));
            assert_eq!(after.accepts_timers_of(&before), !is_narrower);
        }
        assert_eq!(before.narrowed_digits(&signature()), [("x.A.1", 4, 2)]);
    }

    #[test]
    fn digits_must_be_possible_and_name_a_decimal() {
        for operands in [
            ["x.A", "4", "2"],
            ["y", "4", "2"],
            ["x.A.2", "4", "2"],
            ["x.A.0", "29", "2"],
            ["x.A.0", "1", "2"],
            ["x.A.0", "4", ""],
        ] {
            assert!(signature().declare_digits(operands).is_err(), "{operands:?}");
        }
    }
}
