//! Type-directed conversion between Python objects and function values.
//!
//! ```text
//! integers, floats   int, float: must be in range; bool is not accepted
//! string, char       str
//! decimal            Decimal, int or text; returned as Decimal
//! date               date or text, but not datetime; returned as date
//! timestamp, uuid    datetime with a time zone, UUID, or text; returned as datetime in UTC, UUID
//! list<u8>           bytes, bytearray or memoryview; returned as bytes
//! list, tuple        any ordered iterable; returned as list, tuple
//! record             mapping or object with the fields; returned as dict. `a-b` becomes `a_b`
//! variant            (case, value), or just the case if it has no value
//! enum, flags        str, set of str
//! option             the value or None; Some(value) if the value is also an option
//! result             Ok(value) or Err(value)
//! ```
//!
//! Guarantees that integers are never truncated, and that errors include the path to the value.

use aspen_client::tables::TableError;
use aspen_client::typed::scalar;
use aspen_core::function::{Field, FunctionSignature, Type};
use aspen_core::val::Val;
use pyo3::exceptions::{PyOverflowError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{
    PyBool, PyByteArray, PyBytes, PyDict, PyFloat, PyFrozenSet, PyInt, PyList, PyMapping, PySet,
    PyString, PyTuple,
};

use crate::arguments::binary;
use crate::records::{exact, instance};

type Object<'py> = Bound<'py, PyAny>;

/// Converts Python objects to function arguments according to the function's signature.
pub fn arguments(signature: &FunctionSignature, given: &Bound<'_, PyTuple>) -> PyResult<Vec<Val>> {
    let expected = signature.params.len();
    let found = given.len();
    if !signature.accepts_count(found) {
        return Err(PyTypeError::new_err(format!(
            "{signature}: expected {expected} arguments, got {found}"
        )));
    }
    let read = |(param, object): (&Field, Object<'_>)| {
        read(&object, &param.ty).map_err(|error| with_path(&param.name, error, object.py()))
    };
    let given = signature.params.iter().zip(given.iter()).map(read);
    let mut vals = given.collect::<PyResult<Vec<_>>>()?;
    vals.resize(expected, Val::Option(None));
    Ok(vals)
}

/// Adds the path of the offending value to an error message.
fn with_path(path: &str, error: PyErr, py: Python<'_>) -> PyErr {
    let text = format!("{path}: {}", error.value(py));
    if error.is_instance_of::<PyOverflowError>(py) {
        PyOverflowError::new_err(text)
    } else if error.is_instance_of::<PyTypeError>(py) {
        PyTypeError::new_err(text)
    } else {
        PyValueError::new_err(text)
    }
}

fn type_error<T>(object: &Object<'_>, expected: impl std::fmt::Display) -> PyResult<T> {
    Err(PyTypeError::new_err(format!("expected {expected}, not {}", object.get_type().name()?)))
}

fn read(object: &Object<'_>, ty: &Type) -> PyResult<Val> {
    Ok(match ty {
        Type::Bool => match object.cast::<PyBool>() {
            Ok(is_true) => Val::Bool(is_true.is_true()),
            Err(_) => return type_error(object, "bool"),
        },
        Type::S8 => Val::S8(integer(object, ty)?),
        Type::U8 => Val::U8(integer(object, ty)?),
        Type::S16 => Val::S16(integer(object, ty)?),
        Type::U16 => Val::U16(integer(object, ty)?),
        Type::S32 => Val::S32(integer(object, ty)?),
        Type::U32 => Val::U32(integer(object, ty)?),
        Type::S64 => Val::S64(integer(object, ty)?),
        Type::U64 => Val::U64(integer(object, ty)?),
        Type::F32 => Val::F32(single(object)?.to_bits()),
        Type::F64 => Val::F64(float(object)?.to_bits()),
        Type::Char => {
            let text = text(object)?;
            let mut characters = text.chars();
            match (characters.next(), characters.next()) {
                (Some(character), None) => Val::Char(character),
                _ => return Err(PyValueError::new_err("expected one character")),
            }
        }
        Type::String => Val::String(text(object)?),
        Type::Decimal if object.is_exact_instance_of::<PyInt>() => {
            read(object.str()?.as_any(), ty)?
        }
        Type::Decimal => parse(object, "Decimal", scalar::parse_decimal)?,
        // `datetime` is a subclass of `date`.
        Type::Date if object.hasattr("tzinfo")? => return type_error(object, "date"),
        Type::Date => parse(object, "date", scalar::parse_date)?,
        Type::Timestamp => parse(object, "datetime", scalar::parse_timestamp)?,
        Type::Uuid => parse(object, "UUID", scalar::parse_uuid)?,
        ty if ty.is_bytes() => Val::Bytes(bytes(object)?.into()),
        Type::List(element) => Val::List(each(object, std::iter::repeat(&**element), None)?),
        Type::Tuple(parts) => Val::Tuple(each(object, parts.iter(), Some(parts.len()))?),
        Type::Record(fields) => record(object, fields)?,
        Type::Variant(cases) => variant(object, cases)?,
        Type::Enum(cases) => Val::Enum(case_of(&text(object)?, cases.iter())?),
        Type::Option(inner) => option(object, inner)?,
        Type::Result(ok, err) => result(object, ok.as_deref(), err.as_deref())?,
        Type::Flags(flags) => flag_set(object, flags)?,
    })
}

/// Reads a decimal, a date, a timestamp or a UUID through its text, which never rounds.
fn parse<T: Into<Val>>(
    object: &Object<'_>,
    expected: &str,
    parse: fn(&str) -> Result<T, TableError>,
) -> PyResult<Val> {
    let text: Option<String> = exact(object.py(), "to_text", object)?.extract()?;
    let Some(text) = text else { return type_error(object, expected) };
    parse(&text).map(Into::into).map_err(|error| PyValueError::new_err(error.to_string()))
}

fn integer<'a, 'py, T>(object: &'a Object<'py>, ty: &Type) -> PyResult<T>
where
    T: FromPyObject<'a, 'py>,
{
    // Integer types from other libraries, such as NumPy, implement `__index__`.
    let is_integer = object.is_instance_of::<PyInt>() || object.hasattr("__index__")?;
    if object.is_instance_of::<PyBool>() || !is_integer {
        return type_error(object, format!("int ({ty})"));
    }
    let range =
        |_| PyOverflowError::new_err(format!("{} is out of range for {ty}", object.as_any()));
    object.extract::<T>().map_err(|error| range(error.into()))
}

fn float(object: &Object<'_>) -> PyResult<f64> {
    let is_number = object.is_instance_of::<PyFloat>()
        || object.is_instance_of::<PyInt>()
        || object.is_instance(&object.py().import("numbers")?.getattr("Real")?)?;
    if object.is_instance_of::<PyBool>() || !is_number {
        return type_error(object, "float");
    }
    let number: f64 = object.extract()?;
    Ok(if number.is_nan() { f64::NAN } else { number })
}

/// Reads an `f32`. Out-of-range numbers are rejected rather than rounded to infinity.
fn single(object: &Object<'_>) -> PyResult<f32> {
    let double = float(object)?;
    let single = double as f32;
    if single.is_infinite() && double.is_finite() {
        return Err(PyOverflowError::new_err(format!("{double} is out of range for f32")));
    }
    Ok(if single.is_nan() { f32::NAN } else { single })
}

fn text(object: &Object<'_>) -> PyResult<String> {
    match object.cast::<PyString>() {
        Ok(text) => Ok(text.to_str()?.to_owned()),
        Err(_) => type_error(object, "str"),
    }
}

fn bytes(object: &Object<'_>) -> PyResult<Vec<u8>> {
    binary(object)?.map_or_else(|| type_error(object, "bytes"), Ok)
}

/// Reads the elements of a sequence, which must have length `count` if given.
fn each<'a>(
    object: &Object<'_>,
    types: impl Iterator<Item = &'a Type>,
    count: Option<usize>,
) -> PyResult<Vec<Val>> {
    // Reject iterables that would give surprising results: strings yield characters, byte strings
    // yield bytes, mappings yield only their keys, and sets have no defined order.
    if object.is_instance_of::<PyString>()
        || object.is_instance_of::<PyBytes>()
        || object.is_instance_of::<PyByteArray>()
        || object.is_instance_of::<PySet>()
        || object.is_instance_of::<PyFrozenSet>()
        || object.cast::<PyMapping>().is_ok()
    {
        return type_error(object, "a sequence");
    }
    let elements = object.try_iter()?.collect::<PyResult<Vec<_>>>()?;
    if let Some(count) = count.filter(|count| *count != elements.len()) {
        return Err(PyValueError::new_err(format!(
            "expected {count} elements, got {}",
            elements.len()
        )));
    }
    let located = |at, error| with_path(&format!("element {at}"), error, object.py());
    let typed = elements.iter().zip(types).enumerate();
    typed.map(|(at, (element, ty))| read(element, ty).map_err(|error| located(at, error))).collect()
}

/// Converts a WIT name to its Python spelling.
fn python_name(name: &str) -> String {
    name.replace('-', "_")
}

fn record(object: &Object<'_>, fields: &[Field]) -> PyResult<Val> {
    let given = match object.cast::<PyDict>() {
        Ok(given) => given.clone(),
        Err(_) => {
            let names: Vec<String> = fields.iter().map(|field| python_name(&field.name)).collect();
            let helpers = object.py().import("aspen._arguments")?;
            helpers.call_method1("record_fields", (object, names))?.cast_into::<PyDict>()?
        }
    };
    for key in given.keys() {
        let key = text(&key)?;
        if !fields.iter().any(|field| python_name(&field.name) == key) {
            return Err(PyValueError::new_err(format!("unknown field {key}")));
        }
    }
    let field = |field: &Field| {
        let name = python_name(&field.name);
        let value = match (given.get_item(&name)?, &field.ty) {
            (Some(found), ty) => {
                read(&found, ty).map_err(|error| with_path(&name, error, object.py()))?
            }
            (None, Type::Option(_)) => Val::Option(None),
            (None, _) => return Err(PyValueError::new_err(format!("field {name} is missing"))),
        };
        Ok((field.name.clone(), value))
    };
    Ok(Val::Record(fields.iter().map(field).collect::<PyResult<_>>()?))
}

fn case_of<'a>(given: &str, mut cases: impl Iterator<Item = &'a String>) -> PyResult<String> {
    let found = cases.find(|case| *case == given || python_name(case) == given).cloned();
    found.ok_or_else(|| PyValueError::new_err(format!("unknown case {given}")))
}

fn variant(object: &Object<'_>, cases: &[(String, Option<Type>)]) -> PyResult<Val> {
    let (name, value) = match object.cast::<PyTuple>() {
        Ok(pair) if pair.len() == 2 => (text(&pair.get_item(0)?)?, Some(pair.get_item(1)?)),
        _ if object.is_instance_of::<PyString>() => (text(object)?, None),
        _ => return type_error(object, "a case name or (case, value)"),
    };
    let name = case_of(&name, cases.iter().map(|(name, _)| name))?;
    let ty = cases.iter().find(|(case, _)| *case == name).and_then(|(_, ty)| ty.as_ref());
    Ok(Val::Variant(name.clone(), payload(&name, ty, value.as_ref())?))
}

fn payload(
    case: &str,
    ty: Option<&Type>,
    value: Option<&Object<'_>>,
) -> PyResult<Option<Box<Val>>> {
    match (ty, value) {
        (None, None) => Ok(None),
        (Some(ty), Some(value)) => {
            let read = read(value, ty).map_err(|error| with_path(case, error, value.py()))?;
            Ok(Some(Box::new(read)))
        }
        (Some(ty), None) => {
            Err(PyValueError::new_err(format!("case {case} requires a value of type {ty}")))
        }
        (None, Some(_)) => {
            Err(PyValueError::new_err(format!("case {case} does not accept a value")))
        }
    }
}

/// Returns the value in a `Some`, `Ok` or `Err`.
fn boxed<'py>(object: &Object<'py>, class: &str) -> PyResult<Option<Object<'py>>> {
    let class = object.py().import("aspen.types")?.getattr(class)?;
    if object.is_instance(&class)? { object.getattr("value").map(Some) } else { Ok(None) }
}

fn option(object: &Object<'_>, inner: &Type) -> PyResult<Val> {
    if object.is_none() {
        return Ok(Val::Option(None));
    }
    let value = match (inner, boxed(object, "Some")?) {
        (_, Some(value)) => value,
        // An inner None would be indistinguishable from the outer None.
        (Type::Option(_), None) => return type_error(object, "Some(value) or None"),
        (_, None) => object.clone(),
    };
    Ok(Val::Option(Some(Box::new(read(&value, inner)?))))
}

fn result(object: &Object<'_>, ok: Option<&Type>, err: Option<&Type>) -> PyResult<Val> {
    let given = |value: Object<'_>, case, ty: Option<&Type>| {
        payload(case, ty, Some(&value).filter(|value| ty.is_some() || !value.is_none()))
    };
    match (boxed(object, "Ok")?, boxed(object, "Err")?) {
        (Some(value), _) => Ok(Val::Result(Ok(given(value, "Ok", ok)?))),
        (_, Some(value)) => Ok(Val::Result(Err(given(value, "Err", err)?))),
        _ => type_error(object, "Ok(value) or Err(value)"),
    }
}

fn flag_set(object: &Object<'_>, flags: &[String]) -> PyResult<Val> {
    // Reject strings and mappings. For example, iterating over `{"read": False}` would set the
    // `read` flag.
    if object.is_instance_of::<PyString>() || object.cast::<PyMapping>().is_ok() {
        return type_error(object, "a set of str");
    }
    let mut set = vec![];
    for flag in object.try_iter()? {
        set.push(case_of(&text(&flag?)?, flags.iter())?);
    }
    Ok(Val::Flags(flags.iter().filter(|flag| set.contains(flag)).cloned().collect()))
}

/// Converts a value to a Python object.
fn write<'py>(py: Python<'py>, value: &Val) -> PyResult<Object<'py>> {
    let each = |all: &[Val]| all.iter().map(|it| write(py, it)).collect::<PyResult<Vec<_>>>();
    Ok(match value {
        Val::Bool(it) => PyBool::new(py, *it).to_owned().into_any(),
        Val::S8(it) => it.into_pyobject(py)?.into_any(),
        Val::U8(it) => it.into_pyobject(py)?.into_any(),
        Val::S16(it) => it.into_pyobject(py)?.into_any(),
        Val::U16(it) => it.into_pyobject(py)?.into_any(),
        Val::S32(it) => it.into_pyobject(py)?.into_any(),
        Val::U32(it) => it.into_pyobject(py)?.into_any(),
        Val::S64(it) => it.into_pyobject(py)?.into_any(),
        Val::U64(it) => it.into_pyobject(py)?.into_any(),
        Val::F32(bits) => f64::from(f32::from_bits(*bits)).into_pyobject(py)?.into_any(),
        Val::F64(bits) => f64::from_bits(*bits).into_pyobject(py)?.into_any(),
        Val::Decimal(it) => exact(py, "Decimal", it.to_string())?,
        Val::Date(it) => exact(py, "from_date_text", it.to_string())?,
        Val::Timestamp(it) => exact(py, "from_micros", it.timestamp_micros())?,
        Val::Uuid(it) => exact(py, "UUID", it.to_string())?,
        Val::Char(it) => it.into_pyobject(py)?.into_any(),
        Val::String(it) | Val::Enum(it) => PyString::new(py, it).into_any(),
        Val::Bytes(it) => PyBytes::new(py, it).into_any(),
        Val::List(all) => PyList::new(py, each(all)?)?.into_any(),
        Val::Tuple(all) => PyTuple::new(py, each(all)?)?.into_any(),
        Val::Record(fields) => {
            let record = PyDict::new(py);
            for (name, value) in fields {
                record.set_item(python_name(name), write(py, value)?)?;
            }
            record.into_any()
        }
        Val::Variant(case, None) => PyString::new(py, case).into_any(),
        Val::Variant(case, Some(value)) => (case, write(py, value)?).into_pyobject(py)?.into_any(),
        Val::Option(Some(inner)) if matches!(**inner, Val::Option(_)) => {
            instance(py, "Some", (write(py, inner)?,))?
        }
        Val::Option(value) => write_optional(py, value.as_deref())?,
        Val::Result(Ok(value)) => instance(py, "Ok", (write_optional(py, value.as_deref())?,))?,
        Val::Result(Err(value)) => instance(py, "Err", (write_optional(py, value.as_deref())?,))?,
        Val::Flags(flags) => PySet::new(py, flags)?.into_any(),
    })
}

/// Converts an optional value to a Python object.
pub fn write_optional<'py>(py: Python<'py>, value: Option<&Val>) -> PyResult<Object<'py>> {
    value.map_or_else(|| Ok(py.None().into_bound(py)), |value| write(py, value))
}
