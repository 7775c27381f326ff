//! Expressions. Most of PostgreSQL's special syntax stands for a call of a function.

use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::expr::SetQuantifier;
use datafusion::logical_expr::{Expr, Operator, lit};
use sqlparser::ast::{
    self, AccessExpr, BinaryOperator, CastKind, CeilFloorKind, DateTimeField, Ident, InTarget,
    Subscript, UnaryOperator, Value,
};

use super::casts;
use super::names::{TableName, fold, trim_function, without_collation};
use super::relation::used_columns;
use super::state::Binder;
use crate::error::{Result, invalid, unsupported};
use crate::functions::cast::unify;
use crate::functions::compare::{case, compare, operator};
use crate::functions::typed::Typed;
use crate::functions::{arrays, call};
use crate::value::types::Type;

/// The most parts of an expression. `COALESCE`, `BETWEEN` and others repeat an operand, so nesting
/// them doubles the size each time.
const NODES_MAX: usize = 100_000;

impl Binder<'_> {
    pub fn expression(&mut self, expr: &ast::Expr) -> Result<Typed> {
        let value = self.nested(|binder| binder.any_expression(expr))?;
        let mut nodes = 0;
        let is_too_large = value.expr.exists(|_| {
            nodes += 1;
            Ok(nodes > NODES_MAX)
        })?;
        if is_too_large {
            return Err(invalid(format!("an expression has more than {NODES_MAX} parts")));
        }
        Ok(value)
    }

    pub fn expressions<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e ast::Expr>,
    ) -> Result<Vec<Typed>> {
        exprs.into_iter().map(|expr| self.expression(expr)).collect()
    }

    /// Binds an expression that must be a boolean.
    pub fn condition(&mut self, expr: &ast::Expr) -> Result<Expr> {
        let value = self.expression(expr)?.resolved_as(&Type::Boolean)?;
        if value.ty != Type::Boolean {
            return Err(invalid(format!("{expr} must be a boolean, but has type {}", value.ty)));
        }
        Ok(value.expr)
    }

    fn any_expression(&mut self, expr: &ast::Expr) -> Result<Typed> {
        use ast::Expr as Sql;
        match expr {
            Sql::Identifier(name) => self.column(None, &fold(name)),
            Sql::CompoundIdentifier(names) => self.qualified_column(names),
            Sql::CompoundFieldAccess { root, access_chain } => self.subscript(root, access_chain),
            Sql::Nested(inner) => self.expression(inner),
            Sql::Value(value) => casts::literal(&value.value),
            Sql::Interval(interval) => casts::interval(interval),
            Sql::TypedString(text) => {
                casts::cast(casts::literal(&text.value.value)?, &text.data_type)
            }
            Sql::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr,
                data_type,
                format: None,
            } => casts::cast(self.cast_operand(expr)?, data_type),
            Sql::UnaryOp { op, expr } => self.unary(*op, expr),
            Sql::BinaryOp { left, op, right } => self.binary(left, op, right),
            Sql::Function(function) => self.function(function),
            Sql::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Sql::Array(array) if array.named => arrays::construct(self.expressions(&array.elem)?),
            Sql::Subquery(query) => self.scalar_subquery(query),
            Sql::Exists { subquery, negated } => self.exists(subquery, *negated),
            Sql::Extract { field, expr, .. } => {
                let field = Typed::constant(field.to_string().trim_matches('\''), Type::Text)?;
                call("extract", vec![field, self.expression(expr)?])
            }
            Sql::Ceil { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.call("ceil", [&**expr])
            }
            Sql::Floor { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.call("floor", [&**expr])
            }
            Sql::Position { expr, r#in } => self.call("strpos", [&**r#in, &**expr]),
            Sql::AtTimeZone { timestamp, time_zone } => {
                self.call("timezone", [&**time_zone, &**timestamp])
            }
            Sql::Substring { expr, substring_from, substring_for, shorthand, .. } => {
                let first = Sql::value(Value::Number("1".into(), false));
                let start = substring_from.as_deref().unwrap_or(&first);
                let name = if *shorthand { "substr" } else { "substring" };
                self.call(name, [expr, start].into_iter().chain(substring_for.as_deref()))
            }
            Sql::Trim { trim_where, trim_what, expr, trim_characters } => {
                let removed =
                    trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
                self.call(trim_function(trim_where.as_ref()), [&**expr].into_iter().chain(removed))
            }
            _ => self.predicate(expr).map(Typed::boolean),
        }
    }

    fn predicate(&mut self, expr: &ast::Expr) -> Result<Expr> {
        use ast::Expr as Sql;
        Ok(match expr {
            Sql::IsNull(inner) => tested_for_null(self.expression(inner)?)?.is_null(),
            Sql::IsNotNull(inner) => tested_for_null(self.expression(inner)?)?.is_not_null(),
            Sql::IsTrue(inner) => self.condition(inner)?.is_true(),
            Sql::IsNotTrue(inner) => self.condition(inner)?.is_not_true(),
            Sql::IsFalse(inner) => self.condition(inner)?.is_false(),
            Sql::IsNotFalse(inner) => self.condition(inner)?.is_not_false(),
            Sql::IsUnknown(inner) => self.condition(inner)?.is_null(),
            Sql::IsNotUnknown(inner) => self.condition(inner)?.is_not_null(),
            Sql::IsDistinctFrom(left, right) => {
                !self.compare(left, Operator::IsNotDistinctFrom, right)?
            }
            Sql::IsNotDistinctFrom(left, right) => {
                self.compare(left, Operator::IsNotDistinctFrom, right)?
            }
            Sql::Between { expr, negated, low, high } => {
                let above = self.compare(expr, Operator::GtEq, low)?;
                negate_if(*negated, above.and(self.compare(expr, Operator::LtEq, high)?))
            }
            Sql::In { expr, target: InTarget::List(list), negated, global: false } => {
                negate_if(*negated, self.in_list(expr, list)?)
            }
            Sql::In { expr, target: InTarget::Subquery(query), negated, global: false } => {
                let values = self.row(expr)?;
                match negated {
                    false => self.quantified(values, Operator::Eq, SetQuantifier::Any, query)?.expr,
                    true => {
                        self.quantified(values, Operator::NotEq, SetQuantifier::All, query)?.expr
                    }
                }
            }
            Sql::AnyOp { left, compare_op, right, .. } => {
                self.any_or_all(left, compare_op, SetQuantifier::Any, right)?
            }
            Sql::AllOp { left, compare_op, right } => {
                self.any_or_all(left, compare_op, SetQuantifier::All, right)?
            }
            Sql::Like { negated, any: false, expr: text, pattern, escape_char }
            | Sql::ILike { negated, any: false, expr: text, pattern, escape_char } => {
                let name = if matches!(expr, Sql::Like { .. }) { "~~" } else { "~~*" };
                let arguments = [&**text, &**pattern].into_iter().chain(escape_char.as_deref());
                negate_if(*negated, self.call(name, arguments)?.expr)
            }
            _ => return Err(unsupported(format!("the expression {expr}"))),
        })
    }

    fn call<'e>(
        &mut self,
        name: &str,
        arguments: impl IntoIterator<Item = &'e ast::Expr>,
    ) -> Result<Typed> {
        call(name, self.expressions(arguments)?)
    }

    /// Binds an expression whose cast may supply its type.
    fn cast_operand(&mut self, expr: &ast::Expr) -> Result<Typed> {
        match expr {
            ast::Expr::Array(array) if array.elem.is_empty() => {
                Typed::constant("{}", Type::Unknown)
            }
            // Only a float has the range for some literals.
            ast::Expr::Value(value) if let Value::Number(digits, _) = &value.value => {
                casts::number(digits).or_else(|_| Typed::constant(digits.as_str(), Type::Unknown))
            }
            _ => self.expression(expr),
        }
    }

    fn qualified_column(&self, names: &[Ident]) -> Result<Typed> {
        match names {
            [name] => self.column(None, &fold(name)),
            [table, name] => self.column(Some(&TableName::bare(fold(table))), &fold(name)),
            [schema, table, name] => {
                let table = TableName { schema: Some(fold(schema)), name: fold(table) };
                self.column(Some(&table), &fold(name))
            }
            _ => Err(unsupported("a name with more than three parts")),
        }
    }

    /// Binds `list[1]` or `table.list[1]`.
    fn subscript(&mut self, root: &ast::Expr, chain: &[AccessExpr]) -> Result<Typed> {
        let refused = || unsupported("a slice, or a field of a value (use -> or ->>)");
        let Some((AccessExpr::Subscript(Subscript::Index { index }), dots)) = chain.split_last()
        else {
            return Err(refused());
        };
        let array = match (root, dots) {
            (_, []) => self.expression(root)?,
            (ast::Expr::Identifier(table), [AccessExpr::Dot(ast::Expr::Identifier(name))]) => {
                self.column(Some(&TableName::bare(fold(table))), &fold(name))?
            }
            _ => return Err(refused()),
        };
        call("[]", vec![array, self.expression(index)?])
    }

    fn unary(&mut self, operator: UnaryOperator, operand: &ast::Expr) -> Result<Typed> {
        match (operator, operand) {
            (UnaryOperator::Not, _) => Ok(Typed::boolean(!self.condition(operand)?)),
            (UnaryOperator::Minus, ast::Expr::Value(value))
                if let Value::Number(digits, false) = &value.value =>
            {
                casts::number(&format!("-{digits}"))
            }
            // The parser takes `-2 ^ 2` for `-(2 ^ 2)`, but PostgreSQL negates first.
            (UnaryOperator::Minus, ast::Expr::BinaryOp { .. }) => {
                Err(invalid(format!("-{operand} is ambiguous; add parentheses")))
            }
            (UnaryOperator::Minus, _) => self.call("-", [operand]),
            (UnaryOperator::Plus, _) => self.call("+", [operand]),
            _ => Err(unsupported(format!("the operator {operator}"))),
        }
    }

    fn binary(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
    ) -> Result<Typed> {
        let symbol = op.to_string();
        // The parser gives `~` a lower precedence than `||`, but PostgreSQL the same.
        if symbol.contains('~') && matches!(right, ast::Expr::BinaryOp { .. }) {
            return Err(invalid(format!("{symbol} {right} is ambiguous; add parentheses")));
        }
        Ok(Typed::boolean(match op {
            BinaryOperator::And => self.condition(left)?.and(self.condition(right)?),
            BinaryOperator::Or => self.condition(left)?.or(self.condition(right)?),
            _ if let Some(comparison) = operator(&symbol) => {
                self.compare(left, comparison, right)?
            }
            _ if let Some(positive) = symbol.strip_prefix('!') => {
                !self.call(positive, [left, right])?.expr
            }
            _ => return self.call(&symbol, [left, right]),
        }))
    }

    /// Returns the fields of a row such as `(a, b)`, or a single value.
    fn row(&mut self, expr: &ast::Expr) -> Result<Vec<Typed>> {
        match expr {
            ast::Expr::Tuple(fields) => self.expressions(fields),
            _ => self.expressions([without_collation(expr)]),
        }
    }

    /// Compares two values, or two rows from left to right.
    fn compare(&mut self, left: &ast::Expr, operator: Operator, right: &ast::Expr) -> Result<Expr> {
        let left = self.row(left)?;
        let right = self.row(right)?;
        let mismatch = || invalid("rows with different numbers of fields cannot be compared");
        if left.len() != right.len() {
            return Err(mismatch());
        }
        let mut result = None;
        for (left, right) in left.into_iter().zip(right).rev() {
            let test = |operator| compare(left.clone(), operator, right.clone()).map(|it| it.expr);
            result = Some(match (result, operator) {
                (None, _) => test(operator)?,
                (Some(rest), Operator::NotEq) => test(operator)?.or(rest),
                (Some(rest), Operator::Eq | Operator::IsNotDistinctFrom) => {
                    test(operator)?.and(rest)
                }
                (Some(rest), Operator::Lt | Operator::LtEq) => {
                    test(Operator::Lt)?.or(test(Operator::Eq)?.and(rest))
                }
                (Some(rest), _) => test(Operator::Gt)?.or(test(Operator::Eq)?.and(rest)),
            });
        }
        result.ok_or_else(mismatch)
    }

    fn in_list(&mut self, expr: &ast::Expr, list: &[ast::Expr]) -> Result<Expr> {
        let mut tests = vec![];
        if matches!(expr, ast::Expr::Tuple(_)) {
            for row in list {
                tests.push(self.compare(expr, Operator::Eq, row)?);
            }
            return Ok(any_of(tests));
        }

        // Like PostgreSQL, this gives several constants one type, and compares the rest singly.
        let value = self.expression(expr)?;
        let mut constants = vec![value.clone()];
        let mut others = vec![];
        for item in self.expressions(list)? {
            if used_columns(&item.expr)?.is_empty() {
                constants.push(item)
            } else {
                others.push(item)
            }
        }
        if constants.len() > 2 {
            unify(&mut constants)?;
            let mut keys = vec![];
            for constant in constants {
                keys.push(constant.comparable()?.expr);
            }
            tests.push(keys.remove(0).in_list(keys, false));
        } else {
            others.extend(constants.drain(1..));
        }
        for other in others {
            tests.push(compare(value.clone(), Operator::Eq, other)?.expr);
        }
        Ok(any_of(tests))
    }

    fn any_or_all(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        quantifier: SetQuantifier,
        right: &ast::Expr,
    ) -> Result<Expr> {
        let comparison = operator(&op.to_string());
        let comparison = comparison.ok_or_else(|| unsupported(format!("{op} with ANY or ALL")))?;
        if let ast::Expr::Subquery(query) = right {
            let values = self.row(left)?;
            return Ok(self.quantified(values, comparison, quantifier, query)?.expr);
        }
        let value = self.expression(left)?;
        let array = self.expression(right)?;
        Ok(arrays::quantified(value, comparison, quantifier, array)?.expr)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        branches: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
    ) -> Result<Typed> {
        let mut conditions = vec![];
        for branch in branches {
            conditions.push(match operand {
                Some(operand) => self.compare(operand, Operator::Eq, &branch.condition)?,
                None => self.condition(&branch.condition)?,
            });
        }
        let results = branches.iter().map(|branch| &branch.result).chain(otherwise);
        case(conditions, self.expressions(results)?)
    }
}

fn negate_if(is_negated: bool, condition: Expr) -> Expr {
    if is_negated { !condition } else { condition }
}

/// Joins conditions with `OR`, in a tree whose depth is logarithmic.
fn any_of(mut tests: Vec<Expr>) -> Expr {
    if tests.len() < 2 {
        return tests.pop().unwrap_or(lit(false));
    }
    let second_half = tests.split_off(tests.len() / 2);
    any_of(tests).or(any_of(second_half))
}

/// Refuses a composite value, for which `IS NULL` would have to examine each field.
fn tested_for_null(value: Typed) -> Result<Expr> {
    match &value.ty {
        Type::Opaque(name) if &**name == "record" => {
            Err(value.ty.needs_cast("its fields cannot be tested for null"))
        }
        _ => Ok(value.expr),
    }
}
