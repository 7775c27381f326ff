//! Identifiers, and the names that PostgreSQL gives to the columns of a result.

use sqlparser::ast::{AccessExpr, Expr, Ident, ObjectName, SelectItem, SetExpr, TrimWhereField};

use crate::error::{Result, unsupported};
use crate::value::types::type_name;

/// The schema of a table whose name has no prefix.
pub const DEFAULT_SCHEMA: &str = "public";

/// The name of a table as a statement writes it.
#[derive(Clone, Debug, PartialEq)]
pub struct TableName {
    pub schema: Option<String>,
    pub name: String,
}

impl TableName {
    pub fn new(name: &ObjectName) -> Result<TableName> {
        match &parts(name)?[..] {
            [name] => Ok(TableName::bare(name.clone())),
            [schema, name] => Ok(TableName { schema: Some(schema.clone()), name: name.clone() }),
            _ => Err(unsupported(format!("the name {name}"))),
        }
    }

    pub fn bare(name: String) -> TableName {
        TableName { schema: None, name }
    }

    /// Returns the name of the table or the view that it means. As in the import of a dump, a
    /// schema other than `public` is a prefix.
    pub fn stored(&self) -> String {
        match self.schema.as_deref() {
            None | Some(DEFAULT_SCHEMA) => self.name.clone(),
            Some(schema) => format!("{schema}_{}", self.name),
        }
    }

    /// Returns true if a column's qualifier means this item of `FROM`. With a schema, it never
    /// means an alias or a query in `WITH`, which have none.
    pub fn is_meant_by(&self, qualifier: &TableName, matches: fn(&str, &str) -> bool) -> bool {
        matches(&self.name, &qualifier.name)
            && (qualifier.schema.is_none() || qualifier.schema == self.schema)
    }
}

/// Returns an identifier in lower case, unless it has quotes.
pub fn fold(identifier: &Ident) -> String {
    match identifier.quote_style {
        Some(_) => identifier.value.clone(),
        None => identifier.value.to_ascii_lowercase(),
    }
}

pub fn parts(name: &ObjectName) -> Result<Vec<String>> {
    let parts = name.0.iter().map(|part| part.as_ident().map(fold));
    parts.collect::<Option<_>>().ok_or_else(|| unsupported(format!("the name {name}")))
}

/// Returns true if two names differ only in case and separators. A field may be in camel case, and
/// the import of a dump turns `"AlbumId"` into `album_id`.
pub fn is_similar(one: &str, other: &str) -> bool {
    let letters = |name: &str| name.replace(['_', ' '], "").to_ascii_lowercase();
    letters(one) == letters(other)
}

/// Removes `COLLATE "C"` from a value that is compared or sorted. It is the only collation.
pub fn without_collation(expr: &Expr) -> &Expr {
    match expr {
        Expr::Collate { expr, collation } if collation.to_string() == "\"C\"" => expr,
        _ => expr,
    }
}

/// Returns the name of a result column without an alias (`FigureColname` in PostgreSQL).
pub fn column_name(expr: &Expr) -> String {
    match expr {
        _ if let Some(name) = own_name(expr) => name,
        Expr::Nested(inner) => column_name(inner),
        Expr::Cast { data_type, .. } => type_name(&data_type.to_string()),
        Expr::TypedString(literal) => type_name(&literal.data_type.to_string()),
        Expr::Interval(_) => "interval".into(),
        Expr::Case { .. } => "case".into(),
        _ => "?column?".into(),
    }
}

/// Returns a name that a cast or `CASE` around the expression does not replace.
fn own_name(expr: &Expr) -> Option<String> {
    let name = match expr {
        Expr::Identifier(name) => return Some(fold(name)),
        Expr::CompoundIdentifier(names) => return names.last().map(fold),
        Expr::Function(function) => return parts(&function.name).ok()?.pop(),
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::Collate { expr: inner, .. } => {
            return own_name(inner);
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            return match access_chain.first() {
                Some(AccessExpr::Dot(column)) => own_name(column),
                _ => own_name(root),
            };
        }
        Expr::Case { else_result, .. } => return own_name(else_result.as_ref()?),
        Expr::Subquery(query) => {
            let SetExpr::Select(select) = &*query.body else { return None };
            return match select.projection.first()? {
                SelectItem::UnnamedExpr(expr) => Some(column_name(expr)),
                SelectItem::ExprWithAlias { alias, .. } => Some(fold(alias)),
                _ => None,
            };
        }
        Expr::Exists { negated: false, .. } => "exists",
        Expr::Array(_) => "array",
        Expr::Extract { .. } => "extract",
        Expr::Ceil { .. } => "ceil",
        Expr::Floor { .. } => "floor",
        Expr::Position { .. } => "position",
        Expr::Substring { shorthand: true, .. } => "substr",
        Expr::Substring { .. } => "substring",
        Expr::AtTimeZone { .. } => "timezone",
        Expr::Trim { trim_where, .. } => trim_function(trim_where.as_ref()),
        _ => return None,
    };
    Some(name.into())
}

pub fn trim_function(side: Option<&TrimWhereField>) -> &'static str {
    match side {
        Some(TrimWhereField::Leading) => "ltrim",
        Some(TrimWhereField::Trailing) => "rtrim",
        _ => "btrim",
    }
}
