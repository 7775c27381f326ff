//! Chooses the access path for the conditions that SQLite offers (sqlite.org/vtab.html#xbestindex).
//!
//! A plan only narrows the scan: SQLite still checks every condition, sorts, and applies limits.
//! There are no statistics, so the costs assume that all tables are equally large.

use std::ops::Bound;

use aspen_client::tables::{FieldValue, Query, Selection};
use rusqlite::vtab::{IndexConstraintOp, IndexInfo};

use super::relation::{Path, Relation};
use super::tokens::Token;

/// The assumed number of rows in a table.
const TABLE_ROWS: f64 = 1e6;

/// The assumed share of the rows that satisfy an equality, and one bound.
const EQUAL_SHARE: f64 = 0.01;
const BOUND_SHARE: f64 = 0.125;

/// The fewest rows that a condition is assumed to select, unless it is on a unique key.
const ROWS_MIN: f64 = 10.0;

/// The cost of a row that is found through an index, relative to one that is scanned.
const INDEX_COST: f64 = 5.0;

/// A comparison of a column with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Comparison {
    Equal,
    AtLeast,
    AtMost,
    /// Only for plain keys, where the bound itself may be beyond the client's permissions.
    Below,
}

/// A comparison and its column.
pub type Condition = (Comparison, usize);

/// How to read a relation.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub path: Option<Path>,
    /// The conditions whose values SQLite passes to each scan. Those of the path come first.
    pub conditions: Vec<Condition>,
}

/// Whether a statement has `IN (SELECT ...)`. If a plan uses such a condition, SQLite drops the
/// affinity and the collation of the subquery, and misses text that they would have matched. See
/// `findings/sqlite-vtab-in-subquery-loses-rows.sh`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Subqueries {
    None,
    /// The left sides are single values, whose conditions SQLite identifies.
    Scalar,
    /// A left side may have several values, whose conditions look like those of a join.
    Rows,
}

/// A condition that SQLite offers.
#[derive(Clone, Copy)]
struct Offer {
    number: usize,
    condition: Condition,
    /// True if the value comes from another table of a join.
    varies: bool,
}

impl Plan {
    /// Chooses a plan, and reports it to SQLite.
    pub fn choose(
        relation: &Relation,
        subqueries: Subqueries,
        info: &mut IndexInfo,
    ) -> rusqlite::Result<Plan> {
        let offers = offers(relation, subqueries, info)?;
        let mut best = (TABLE_ROWS, TABLE_ROWS, None, vec![]);
        for path in relation.paths() {
            let used = used_by(&path, &offers);
            let equal = used.iter().filter(|it| it.condition.0 == Comparison::Equal).count();
            let is_one = path.is_unique && equal == path.columns.len();
            let rows = if is_one { 1.0 } else { selected(TABLE_ROWS, &used) };
            let cost = rows * if path.index.is_some() { INDEX_COST } else { 1.0 };
            if cost < best.0 {
                best = (cost, rows, Some(path), used);
            }
        }
        let (cost, rows, path, mut used) = best;
        let on_path = used.len();
        let is_other = |offer: &&Offer| !used.iter().any(|it| it.condition == offer.condition);
        let others = Vec::from_iter(offers.iter().filter(is_other).copied());
        // A join finds these in its local copy of the table.
        used.extend(others.iter().filter(|it| it.varies));
        let share = selected(rows, &used[on_path..]) / rows;
        info.set_estimated_cost(if share < 1.0 { cost * share * 2.0 } else { cost });
        info.set_estimated_rows(selected(rows, &others) as i64);
        for (position, offer) in used.iter().enumerate() {
            info.constraint_usage(offer.number).set_argv_index(position as i32 + 1);
        }
        let plan = Plan { path, conditions: used.iter().map(|it| it.condition).collect() };
        info.set_idx_str(&plan.describe(relation, on_path))?;
        Ok(plan)
    }

    /// Returns the narrowest query that the known values of the conditions allow.
    pub fn query(&self, values: &[Option<FieldValue>]) -> Query {
        let mut query = Query::rows([]);
        let Some(path) = &self.path else { return query };
        let value = |condition: Condition| {
            self.conditions.iter().zip(values).find(|it| *it.0 == condition)?.1.clone()
        };
        let equal = path.columns.iter().map_while(|column| value((Comparison::Equal, *column)));
        query.selection.equal = equal.collect();
        let count = query.selection.equal.len();
        if let Some(next) = path.columns.get(count).filter(|_| count > 0 || path.starts_with_range)
        {
            let bound = |it| value((it, *next)).map_or(Bound::Unbounded, Bound::Included);
            query.selection.lower = bound(Comparison::AtLeast);
            let below = value((Comparison::Below, *next));
            query.selection.upper = below.map_or(bound(Comparison::AtMost), Bound::Excluded);
        }
        let is_narrowed = query.selection != Selection::new([]);
        query.index = path.index.clone().filter(|_| is_narrowed);
        query
    }

    /// Returns the text that `EXPLAIN QUERY PLAN` shows.
    fn describe(&self, relation: &Relation, on_path: usize) -> String {
        let columns = relation.columns();
        let list = |conditions: &[Condition]| {
            let text =
                |(comparison, at): &Condition| format!("{}{}?", columns[*at].0, comparison.sign());
            Vec::from_iter(conditions.iter().map(text)).join(" AND ")
        };
        let (narrowing, local) = self.conditions.split_at(on_path);
        let scan = match self.path.as_ref().map(|path| &path.index) {
            None => "ALL ROWS".into(),
            Some(None) => format!("USING PRIMARY KEY ({})", list(narrowing)),
            Some(Some(index)) => format!("USING INDEX {index} ({})", list(narrowing)),
        };
        if local.is_empty() { scan } else { format!("{scan}, LOCAL INDEX ({})", list(local)) }
    }
}

impl Subqueries {
    pub fn of(tokens: &[Token<'_>]) -> Subqueries {
        let mut found = Self::None;
        for at in (1..tokens.len()).filter(|at| tokens[*at].is("in")) {
            let is_list = matches!(
                tokens[at + 1..],
                [Token::Symbol("("), Token::Text(_) | Token::Number(_) | Token::Symbol("-"), ..]
            );
            if tokens[at - 1] == Token::Symbol(")") && !is_list {
                return Self::Rows;
            } else if !is_list {
                found = Self::Scalar;
            }
        }
        found
    }
}

impl Comparison {
    pub fn sign(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::AtLeast => ">=",
            Self::AtMost => "<=",
            Self::Below => "<",
        }
    }
}

/// Returns the usable conditions, at most one of each kind for a column.
fn offers(
    relation: &Relation,
    subqueries: Subqueries,
    info: &IndexInfo,
) -> rusqlite::Result<Vec<Offer>> {
    use IndexConstraintOp::*;
    let columns = relation.columns();
    let mut offers = vec![];
    for (number, constraint) in info.constraints().enumerate() {
        let Ok(column) = usize::try_from(constraint.column()) else { continue };
        let comparison = match constraint.operator() {
            _ if !constraint.is_usable() || column >= columns.len() => continue,
            SQLITE_INDEX_CONSTRAINT_EQ => Comparison::Equal,
            _ if !relation.has_ranges(column) => continue,
            SQLITE_INDEX_CONSTRAINT_GT | SQLITE_INDEX_CONSTRAINT_GE => Comparison::AtLeast,
            SQLITE_INDEX_CONSTRAINT_LT if matches!(relation, Relation::Keys) => Comparison::Below,
            SQLITE_INDEX_CONSTRAINT_LT | SQLITE_INDEX_CONSTRAINT_LE => Comparison::AtMost,
            _ => continue,
        };
        let is_in = info.is_in_constraint(number)?;
        let varies = info.rhs_value(number)?.is_none() && !is_in;
        let may_be_subquery = match subqueries {
            Subqueries::None => false,
            Subqueries::Scalar => is_in,
            Subqueries::Rows => is_in || varies,
        };
        let is_safe = !(may_be_subquery && columns[column].1.ends_with("TEXT"));
        if is_safe && info.collation(number)?.eq_ignore_ascii_case(relation.collation(column)) {
            offers.push(Offer { number, condition: (comparison, column), varies });
        }
    }
    offers.sort_by_key(|it| (it.condition, !it.varies));
    offers.dedup_by_key(|it| it.condition);
    Ok(offers)
}

/// Returns the conditions on the leading columns of a path.
fn used_by(path: &Path, offers: &[Offer]) -> Vec<Offer> {
    let find = |condition| offers.iter().find(|it| it.condition == condition).copied();
    let mut used =
        Vec::from_iter(path.columns.iter().map_while(|it| find((Comparison::Equal, *it))));
    if let Some(next) = path.columns.get(used.len())
        && (!used.is_empty() || path.starts_with_range)
    {
        used.extend(
            [Comparison::AtLeast, Comparison::AtMost, Comparison::Below]
                .iter()
                .flat_map(|it| find((*it, *next))),
        );
    }
    used
}

/// Estimates how many of `rows` satisfy the conditions.
fn selected(rows: f64, offers: &[Offer]) -> f64 {
    let share =
        |it: &Offer| if it.condition.0 == Comparison::Equal { EQUAL_SHARE } else { BOUND_SHARE };
    (rows * offers.iter().map(share).product::<f64>()).max(ROWS_MIN).min(rows)
}
