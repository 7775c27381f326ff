//! Converts a timer's arguments from the record format to the parameter types of its function.
//!
//! Every SDK can write its native values as a record, but spells names in its own style. Names
//! therefore match regardless of case, `-` and `_`. Guarantees that the function accepts the
//! resulting call, that no integer is rounded, and that all work is charged. The depth of the
//! recursion is that of the types, which the upload check limits.

use aspen_core::function::{Call, Field, GuestFault, Manifest, Type};
use aspen_core::ids::ComponentRef;
use aspen_core::key::Key;
use aspen_core::limits::NAME_BYTES_MAX;
use aspen_core::placement::tag;
use aspen_core::val::{Val, encode_vals};
use aspen_tables::cbor::token::{PREFIX, Token};
use aspen_tables::scalar::{self as exact, Decimal};
use bytes::Bytes;

use super::call_stop::CallStop;
use crate::profile::limits::LOG_LINE_BYTES_MAX;
use crate::profile::prices::{BYTE_FUEL, VALUE_FUEL};

/// The largest integer that JavaScript's numbers represent unambiguously.
const SAFE_INTEGER_MAX: f64 = ((1u64 << 53) - 1) as f64;

/// Returns the call of the timer `name`, as `timers.set` in `wit/aspen.wit` builds it.
///
/// # Errors
/// Describes why the function would not accept the call.
pub fn timer_call(
    manifest: &Manifest,
    name: Key,
    function: &str,
    args: &[u8],
) -> Result<Call, String> {
    let mut fuel = u64::MAX;
    metered_call(manifest, name, function, args, &mut fuel).map_err(|stop| stop.to_string())
}

/// Like [`timer_call`], and deducts the cost from `fuel`.
pub(super) fn metered_call(
    manifest: &Manifest,
    name: Key,
    function: &str,
    args: &[u8],
    fuel: &mut u64,
) -> Result<Call, CallStop> {
    let mut reader = Reader { input: args.strip_prefix(&PREFIX).unwrap_or_default(), fuel };
    match reader.call(manifest, name, function) {
        _ if *fuel == 0 => Err(GuestFault::OutOfFuel.into()),
        call => call.map_err(|cause| CallStop::Timer(format!("{cause:.LOG_LINE_BYTES_MAX$}"))),
    }
}

/// Its methods return `None` on a mismatch and when the fuel runs out.
struct Reader<'a> {
    input: &'a [u8],
    fuel: &'a mut u64,
}

impl<'a> Reader<'a> {
    fn call(&mut self, manifest: &Manifest, name: Key, function: &str) -> Result<Call, String> {
        let found = self.find(manifest.functions.iter().map(|it| &*it.name), function);
        let unknown = || format!("the component exports no function {function:.NAME_BYTES_MAX$}");
        let signature = &manifest.functions[found.ok_or_else(unknown)?];
        let function = &signature.name;
        let params = &signature.params;
        let wrong_count = || format!("{function} takes a list of {} arguments", params.len());
        let count = match self.token() {
            Some(Token::Array(count)) if signature.accepts_count(count) => count,
            Some(Token::Null) if params.is_empty() => 0,
            _ => return Err(wrong_count()),
        };
        let (given, omitted) = params.split_at(count);

        let mut vals = vec![];
        for Field { name, ty } in given {
            let mismatch = || format!("argument {name} of {function} must be a {ty}");
            vals.push(self.val(ty).ok_or_else(mismatch)?);
        }
        self.charge(VALUE_FUEL * omitted.len() as u64).ok_or_else(wrong_count)?;
        vals.resize(params.len(), Val::Option(None));
        signature.check_digits(&vals).map_err(|refusal| refusal.to_string())?;
        if let Some(argument) = signature.tag_name() {
            let key = signature.routing.key(function, &vals);
            if key.is_none_or(|key| tag(key.as_bytes()) != tag(name.as_bytes())) {
                return Err(format!("the name {name} must have the tag of {function}: {argument}"));
            }
        }
        let args = encode_vals(&vals).map_err(|error| error.to_string())?;
        Ok(Call::new(name, ComponentRef::Hash(manifest.component), function.clone(), args))
    }

    fn val(&mut self, ty: &Type) -> Option<Val> {
        self.charge(VALUE_FUEL)?;
        let whole = self.input;
        Some(match (ty, self.token()?) {
            (Type::Option(_), Token::Null) => Val::Option(None),
            // An option of an option is written as a case, because null would be ambiguous.
            (Type::Option(ty), token @ Token::Map(_))
                if matches!(**ty, Type::Option(_))
                    && let Some((_, payload)) =
                        self.case(&[("none", None), ("some", Some(ty))], token) =>
            {
                Val::Option(payload)
            }
            (Type::Option(ty), _) => {
                self.input = whole;
                Val::Option(Some(Box::new(self.val(ty)?)))
            }
            (_, Token::Bytes(bytes)) if ty.is_bytes() => Val::Bytes(Bytes::copy_from_slice(bytes)),
            (_, Token::Array(count)) if ty.is_bytes() => {
                self.charge(VALUE_FUEL * count as u64)?;
                Val::Bytes((0..count).map(|_| integer::<u8>(self.token()?)).collect::<Option<_>>()?)
            }
            (Type::List(ty), Token::Array(count)) => {
                Val::List((0..count).map(|_| self.val(ty)).collect::<Option<_>>()?)
            }
            (Type::List(ty), Token::Map(count))
                if let Type::Tuple(pair) = &**ty
                    && pair.len() == 2 =>
            {
                let entry = |_| Some(Val::Tuple(vec![self.val(&pair[0])?, self.val(&pair[1])?]));
                Val::List((0..count).map(entry).collect::<Option<_>>()?)
            }
            // The record of `aspen:function/types`, as hand-written bindings pass it.
            (_, Token::Map(1)) if ty.carrier().is_some() => {
                self.text()?;
                scalar(ty, self.token()?)?
            }
            (Type::Tuple(types), Token::Array(count)) if count == types.len() => {
                Val::Tuple(types.iter().map(|ty| self.val(ty)).collect::<Option<_>>()?)
            }
            (Type::Record(fields), Token::Map(count)) => self.record(fields, count)?,
            (Type::Enum(cases), Token::Text(name)) => {
                Val::Enum(cases[self.find(cases.iter().map(String::as_str), name)?].clone())
            }
            (Type::Variant(cases), token) => {
                let cases: Vec<_> = cases.iter().map(|(name, ty)| (&**name, ty.as_ref())).collect();
                let (name, payload) = self.case(&cases, token)?;
                Val::Variant(name, payload)
            }
            (Type::Result(ok, err), token) => {
                let cases = [("ok", ok.as_deref()), ("err", err.as_deref())];
                let (name, payload) = self.case(&cases, token)?;
                Val::Result(if name == "ok" { Ok(payload) } else { Err(payload) })
            }
            (Type::Flags(flags), token) => self.flags(flags, token)?,
            (_, token) => scalar(ty, token)?,
        })
    }

    /// Reads fields in any order. An optional field may be missing.
    fn record(&mut self, fields: &[Field], count: usize) -> Option<Val> {
        self.charge(fields.iter().map(|it| VALUE_FUEL + BYTE_FUEL * it.name.len() as u64).sum())?;
        let mut vals = vec![None; fields.len()];
        for _ in 0..count {
            let name = self.text()?;
            let at = self.find(fields.iter().map(|field| &*field.name), name)?;
            vals[at].replace(self.val(&fields[at].ty)?).is_none().then_some(())?;
        }
        let named = fields.iter().zip(vals).map(|(Field { name, ty }, val)| {
            let absent = matches!(ty, Type::Option(_)).then_some(Val::Option(None));
            Some((name.clone(), val.or(absent)?))
        });
        named.collect::<Option<_>>().map(Val::Record)
    }

    /// Reads `"case"`, `{"case": payload}` or `{"tag": "case", "val": payload}`.
    fn case(
        &mut self,
        cases: &[(&str, Option<&Type>)],
        token: Token<'a>,
    ) -> Option<(String, Option<Box<Val>>)> {
        let (name, has_payload) = match token {
            Token::Text(name) => (name, false),
            Token::Map(count) => match (self.text()?, count) {
                ("tag", 1) => (self.text()?, false),
                ("tag", 2) => (self.text()?, (self.text()? == "val").then_some(true)?),
                (name, 1) => (name, true),
                _ => return None,
            },
            _ => return None,
        };
        let (name, ty) = cases[self.find(cases.iter().map(|(name, _)| *name), name)?];
        let payload = match (ty, has_payload) {
            (Some(ty), true) => Some(self.val(ty)?),
            (Some(Type::Option(_)), false) => Some(Val::Option(None)),
            (None, _) if !has_payload || self.token()? == Token::Null => None,
            _ => return None,
        };
        Some((name.into(), payload.map(Box::new)))
    }

    /// Reads a bit set, or a map from flags to booleans.
    fn flags(&mut self, flags: &[String], token: Token<'a>) -> Option<Val> {
        self.charge(flags.iter().map(|flag| VALUE_FUEL + BYTE_FUEL * flag.len() as u64).sum())?;
        let bits = match token {
            Token::Map(count) => (0..count).try_fold(0, |bits, _| {
                let name = self.text()?;
                let is_set = match self.token()? {
                    Token::Bool(is_set) => is_set,
                    Token::Null => false,
                    _ => return None,
                };
                let at = self.find(flags.iter().map(String::as_str), name)?;
                Some(bits | u64::from(is_set).checked_shl(at as u32)?)
            })?,
            _ => integer::<u64>(token)?,
        };
        let set = (0..u64::BITS as usize).filter(|at| bits >> at & 1 == 1);
        set.map(|at| flags.get(at).cloned()).collect::<Option<_>>().map(Val::Flags)
    }

    /// Returns the position of the name that equals `given`, or else of the only one that matches.
    fn find<'n>(&mut self, names: impl Iterator<Item = &'n str>, given: &str) -> Option<usize> {
        let mut exact = None;
        let mut similar = vec![];
        for (at, name) in names.enumerate() {
            self.charge(BYTE_FUEL * (name.len() + given.len()) as u64)?;
            exact = exact.or((name == given).then_some(at));
            similar.extend(letters(name).eq(letters(given)).then_some(at));
        }
        exact.or(similar.pop().filter(|_| similar.is_empty()))
    }

    fn text(&mut self) -> Option<&'a str> {
        if let Token::Text(text) = self.token()? { Some(text) } else { None }
    }

    fn token(&mut self) -> Option<Token<'a>> {
        Token::read(&mut self.input).ok()
    }

    fn charge(&mut self, fuel: u64) -> Option<()> {
        *self.fuel = self.fuel.saturating_sub(fuel);
        (*self.fuel > 0).then_some(())
    }
}

fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| !b"-_".contains(byte)).map(|byte| byte.to_ascii_lowercase())
}

fn scalar(ty: &Type, token: Token<'_>) -> Option<Val> {
    let float = || match token {
        Token::Float(number) => Some(number),
        _ => token.to_integer().filter(|it| *it as f64 as i128 == *it).map(|it| it as f64),
    };
    Some(match (ty, token) {
        (Type::Bool, Token::Bool(truth)) => Val::Bool(truth),
        (Type::String, Token::Text(text)) => Val::String(text.into()),
        (Type::Char, Token::Text(text)) => Val::Char(text.parse().ok()?),
        (Type::Decimal, Token::Text(text)) => exact::parse_decimal(text).ok()?.into(),
        (Type::Decimal, _) => {
            Decimal::try_from_i128_with_scale(token.to_integer()?, 0).ok()?.into()
        }
        (Type::Date, Token::Text(text)) => exact::date_of(text)?.into(),
        (Type::Timestamp, Token::Text(text)) => exact::parse_timestamp(text).ok()?.into(),
        (Type::Timestamp, _) => exact::from_micros(token.to_integer()?.try_into().ok()?)?.into(),
        (Type::Uuid, Token::Text(text)) => exact::parse_uuid(text).ok()?.into(),
        (Type::S8, _) => Val::S8(integer(token)?),
        (Type::U8, _) => Val::U8(integer(token)?),
        (Type::S16, _) => Val::S16(integer(token)?),
        (Type::U16, _) => Val::U16(integer(token)?),
        (Type::S32, _) => Val::S32(integer(token)?),
        (Type::U32, _) => Val::U32(integer(token)?),
        (Type::S64, _) => Val::S64(integer(token)?),
        (Type::U64, _) => Val::U64(integer(token)?),
        // The bits of a converted NaN depend on the processor.
        (Type::F32, _) if float()?.is_nan() => Val::F32(0x7fc0 << 16),
        (Type::F64, _) if float()?.is_nan() => Val::F64(0x7ff8 << 48),
        (Type::F32, _) => Val::F32((float()? as f32).to_bits()),
        (Type::F64, _) => Val::F64(float()?.to_bits()),
        _ => return None,
    })
}

fn integer<T: TryFrom<i128>>(token: Token<'_>) -> Option<T> {
    let number = match token {
        Token::Unsigned(number) => i128::try_from(number).ok()?,
        Token::Negative(number) => !i128::try_from(number).ok()?,
        Token::Float(it) if it.fract() == 0.0 && it.abs() <= SAFE_INTEGER_MAX => it as i128,
        _ => return None,
    };
    T::try_from(number).ok()
}

#[cfg(test)]
mod tests {
    use Token::{Array, Bool, Float, Map, Negative, Null, Text, Unsigned};

    use super::*;

    fn read(ty: &Type, tokens: &[Token<'_>], mut fuel: u64) -> Option<Val> {
        let mut input = vec![];
        tokens.iter().for_each(|token| token.write(&mut input));
        Reader { input: &input, fuel: &mut fuel }.val(ty)
    }

    fn check(ty: Type, val: Val, good: &[&[Token<'_>]], bad: &[&[Token<'_>]]) {
        for tokens in good {
            assert_eq!(read(&ty, tokens, u64::MAX).as_ref(), Some(&val), "{tokens:?}");
            assert_eq!(read(&ty, tokens, VALUE_FUEL - 1), None);
        }
        bad.iter().for_each(|tokens| assert_eq!(read(&ty, tokens, u64::MAX), None, "{tokens:?}"));
    }

    #[test]
    fn values_of_every_sdk_are_converted_exactly_or_rejected() {
        let seven = Unsigned(7);
        let val = || Val::U8(7);
        let bad: [&[_]; 4] = [&[Unsigned(256)], &[Negative(0)], &[Float(7.5)], &[Text("7")]];
        check(Type::U8, val(), &[&[seven], &[Float(7.0)]], &bad);
        check(Type::S64, Val::S64(-1), &[&[Negative(0)]], &[&[Float(1e16)], &[Float(f64::NAN)]]);
        check(
            Type::List(Box::new(Type::U8)),
            Val::Bytes(vec![7].into()),
            &[&[Token::Bytes(&[7])], &[Array(1), seven]],
            &[&[Text("a")]],
        );
        let fields = [("sku-id", Type::U8), ("note", Type::Option(Box::new(Type::String)))];
        check(
            Type::Record(fields.map(|(name, ty)| Field { name: name.into(), ty }).into()),
            Val::Record(vec![("sku-id".into(), val()), ("note".into(), Val::Option(None))]),
            &[
                &[Map(1), Text("skuId"), seven],
                &[Map(2), Text("note"), Null, Text("sku_id"), seven],
            ],
            &[&[Map(0)], &[Map(2), Text("skuId"), seven, Text("other"), Null]],
        );
        check(
            Type::Variant(vec![("none".into(), None), ("low".into(), Some(Type::U8))]),
            Val::Variant("low".into(), Some(Box::new(val()))),
            &[
                &[Map(1), Text("Low"), seven],
                &[Map(2), Text("tag"), Text("low"), Text("val"), seven],
            ],
            &[&[Text("Low")], &[Map(1), Text("None"), seven]],
        );
        check(
            Type::Flags(vec!["a".into(), "b".into()]),
            Val::Flags(vec!["b".into()]),
            &[&[Unsigned(2)], &[Map(2), Text("a"), Bool(false), Text("b"), Bool(true)]],
            &[&[Unsigned(4)]],
        );
        check(
            Type::F64,
            Val::from(2e12),
            &[&[Unsigned(2_000_000_000_000)]],
            &[&[Unsigned((1 << 53) + 1)]],
        );
        check(
            Type::List(Type::Tuple(vec![Type::String, Type::U8]).into()),
            vec![("tea", 7_u8)].into(),
            &[&[Map(1), Text("tea"), seven], &[Array(1), Array(2), Text("tea"), seven]],
            &[&[Map(1), seven, seven]],
        );
        check(
            Type::Option(Type::Option(Type::U8.into()).into()),
            Some(None::<u8>).into(),
            &[&[Map(1), Text("Some"), Null], &[Map(1), Text("tag"), Text("some")]],
            &[&[Text("some")]],
        );
        check(
            Type::Decimal,
            Decimal::from(7).into(),
            &[&[Text("7.0")], &[seven]],
            &[&[Float(7.0)]],
        );
        check(
            Type::Date,
            exact::parse_date("2030-01-31").unwrap().into(),
            &[&[Text("2030-01-31")], &[Map(1), Text("dateText"), Text("2030-01-31")]],
            &[&[seven], &[Text("2030-02-30")], &[Text("2030-01-31T00:00:00Z")]],
        );
        check(
            Type::Timestamp,
            exact::from_micros(7).unwrap().into(),
            &[&[Text("1970-01-01T00:00:00.000007Z")], &[seven]],
            &[&[Float(7.0)], &[Text("1970-01-01T00:00:00.0000071Z")]],
        );
        let ambiguous = Type::Enum(vec!["a-b".into(), "ab".into()]);
        check(ambiguous, Val::Enum("ab".into()), &[&[Text("ab")]], &[&[Text("AB")]]);
    }
}
