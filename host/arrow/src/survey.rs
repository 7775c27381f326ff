//! [`Survey`]: chooses a scale for the decimals that have no declared one.
//!
//! An Arrow column has one scale. The largest possible scale would make products overflow, so this
//! is the smallest that keeps every digit of the data. Guarantees that all surveyed values fit.

use std::sync::Arc;

use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Invalid;
use aspen_tables::cbor::token::Token;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::row::read_fields;
use aspen_tables::schema::field;
use aspen_tables::types::Type;

use crate::column::DECIMAL_DIGITS;

/// The selected fields of a table, and the digits that their decimals have had so far.
#[derive(Clone, Debug)]
pub struct Survey {
    pub(crate) table: Arc<Descriptor>,
    /// The positions of the selected fields.
    pub(crate) positions: Vec<usize>,
    /// A bit for each selected field that contains a decimal without a scale.
    surveyed: u64,
    /// For each field of the table, the most digits before and after the decimal point.
    digits: Vec<(u32, u32)>,
}

impl Survey {
    /// Selects some fields, or all if `names` is empty.
    ///
    /// # Errors
    /// `Invalid` if a field is unknown or repeated.
    pub fn new(table: Arc<Descriptor>, names: &[String]) -> Result<Survey, TableError> {
        let mut positions = vec![];
        for name in names {
            let unknown = |error| {
                let known = Vec::from_iter(table.fields.iter().map(|it| &*it.name));
                Invalid.error(format!("{error}; the fields are {}", known.join(", ")))
            };
            let found = field(&table.fields, name).map_err(unknown)?.position_in(&table.fields);
            let new = found.filter(|at| !positions.contains(at));
            positions.push(new.ok_or_else(|| Invalid.error(format!("duplicate field {name}")))?);
        }
        if names.is_empty() {
            positions.extend(0..table.fields.len());
        }
        let mut surveyed = 0;
        for at in &positions {
            surveyed |= u64::from(lacks_scale(&table.fields[*at].ty)) << at;
        }
        let digits = vec![(0, 0); table.fields.len()];
        Ok(Survey { table, positions, surveyed, digits })
    }

    /// Returns a bit for each field that must be read, or `None` if no rows are needed.
    pub fn fields(&self) -> Option<u64> {
        (self.surveyed != 0).then_some(self.surveyed)
    }

    /// Observes a stored row, or a run of rows with only the fields that must be read.
    ///
    /// # Errors
    /// `Corrupt` if a row does not match the table.
    pub fn add(&mut self, mut rows: &[u8]) -> Result<(), TableError> {
        while !rows.is_empty() {
            self.add_first(&mut rows)?;
        }
        Ok(())
    }

    fn add_first(&mut self, rows: &mut &[u8]) -> Result<(), TableError> {
        read_fields(&self.table, rows, self.surveyed, |at, mut encoded| {
            let (before, after) = &mut self.digits[at];
            while !encoded.is_empty()
                && let Ok(token) = Token::read(&mut encoded)
            {
                if let Token::Decimal(number) = token {
                    let number = number.normalize();
                    let digits = number.mantissa().unsigned_abs().checked_ilog10().unwrap_or(0) + 1;
                    *before = digits.saturating_sub(number.scale()).max(*before);
                    *after = number.scale().max(*after);
                }
            }
            encoded.is_empty()
        })
    }

    /// Returns the scale of a field.
    pub(crate) fn scale(&self, at: usize) -> Result<u8, TableError> {
        let (before, after) = self.digits[at];
        if before + after > DECIMAL_DIGITS.into() {
            return Err(Invalid.error(format!(
                "{} has up to {before} digits before the decimal point and {after} after it, but \
                 Arrow's decimals have {DECIMAL_DIGITS} in all; round the values, or use CSV or \
                 `aspen sql`",
                self.table.fields[at].name
            )));
        }
        Ok(after as u8)
    }
}

fn lacks_scale(ty: &Type) -> bool {
    match ty {
        Type::Decimal(declared) => declared.is_none(),
        Type::Option(inner) | Type::List(inner) | Type::Map(inner) => lacks_scale(inner),
        Type::Tuple(types) => types.iter().any(lacks_scale),
        Type::Record(fields) => fields.values().any(lacks_scale),
        Type::Variant(cases) => cases.values().flatten().any(lacks_scale),
        _ => false,
    }
}
