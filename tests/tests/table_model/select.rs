//! [`Select`]: a random selection, as the input of an operation and as a query of the model.

use std::ops::Bound;

use aspen_client::tables::Query;
use aspen_tables::guest::Operation;
use aspen_tables::schema::{Index, IndexKind, Schema};
use aspen_tables::select::Selection;
use aspen_tables::value::Value;
use rusqlite::types::Value as Sql;

use crate::table_model::values::{ELEMENT, LIST, Rows, columns};
use crate::table_model::world::World;

#[derive(Debug)]
pub struct Select {
    /// The index, or `None` for the primary key.
    pub index: Option<Index>,
    pub selection: Selection,
    pub reverse: bool,
    /// The columns by which the index selects. A list is replaced by [`ELEMENT`].
    names: Vec<String>,
    conditions: Vec<String>,
    parameters: Vec<Value>,
}

impl Select {
    /// Picks a selection, and usually one that has rows.
    pub fn random(world: &mut World, index: Option<&Index>) -> Select {
        let mut select = Select::attempt(world, index);
        for _ in 0..world.below(4) {
            let query = format!("SELECT id FROM {} LIMIT 1", select.source());
            if world.query(&query, &select.parameters).is_empty() {
                select = Select::attempt(world, index);
            }
        }
        select
    }

    /// Returns `[index, EQUAL, LOWER, UPPER]`, followed by `rest`.
    pub fn input(&self, rest: &[Value]) -> Vec<Value> {
        let Selection { equal, lower, upper } = &self.selection;
        let name = self.index.as_ref().map(|index| index.name.as_str());
        let mut input = vec![name.into(), Value::List(equal.clone())];
        for bound in [lower, upper] {
            input.push(match bound {
                Bound::Included(value) => Value::List(vec![value.clone(), true.into()]),
                Bound::Excluded(value) => Value::List(vec![value.clone(), false.into()]),
                Bound::Unbounded => Value::Null,
            });
        }
        input.extend_from_slice(rest);
        input
    }

    /// Returns the same selection for the client.
    pub fn query(&self) -> Query {
        let mut query = Query::rows([]);
        query.index = self.index.as_ref().map(|index| index.name.clone());
        query.selection = self.selection.clone();
        query.reverse = self.reverse;
        query
    }

    /// Returns the reason for which an operation must reject the selection, if there is one.
    pub fn flaw(&self, world: &World, operation: Operation) -> Option<&'static str> {
        if let Some(at) = self.list_position().filter(|_| operation != Operation::Groups) {
            match self.selection.equal.get(at) {
                None => return Some("list without an element"),
                Some(Value::Map(_)) if operation == Operation::Total => {
                    return Some("total over several elements");
                }
                Some(_) => {}
            }
        }
        let mut bounds = vec![];
        for bound in [&self.selection.lower, &self.selection.upper] {
            if let Bound::Included(value) | Bound::Excluded(value) = bound {
                bounds.push(value.clone());
            }
        }
        let is_reversed =
            bounds.len() == 2 && world.query("SELECT ? > ?", &bounds) == [[Sql::Integer(1)]];
        is_reversed.then_some("reversed range")
    }

    /// Returns the selected rows in their order.
    pub fn rows(&self, world: &World, schema: &Schema) -> Rows {
        let (given, following) = self.names.split_at(self.selection.equal.len());
        let mut order = vec![];
        for name in following.iter().filter(|name| *name != ELEMENT) {
            order.push(order_term(name, self.is_descending(name), self.reverse));
        }
        if let Some(index) = &self.index {
            // The entry of a unique index ends with the primary key only if a field is null.
            let mut has_key = vec![(index.kind != IndexKind::Unique).to_string()];
            has_key.extend(index.fields.iter().map(|name| format!("{name} IS NULL")));
            for name in &schema.key[usize::from(index.has_tag())..] {
                let term = format!("CASE WHEN {} THEN {name} END", has_key.join(" OR "));
                order.push(order_term(&term, false, self.reverse));
            }
        }
        for name in given.iter().filter(|name| *name != ELEMENT) {
            order.push(order_term(name, false, self.reverse));
        }

        let rows = format!("SELECT DISTINCT {} FROM {}", columns(schema), self.source());
        world.query(&format!("{rows} ORDER BY {}", order.join(", ")), &self.parameters)
    }

    /// Returns the number of matches, in which a row counts once for each selected element.
    pub fn matches(&self, world: &World) -> usize {
        world.query(&format!("SELECT id FROM {}", self.source()), &self.parameters).len()
    }

    pub fn total(&self, world: &World) -> Rows {
        let query = format!("SELECT {} FROM {}", self.aggregates(), self.source());
        world.query(&query, &self.parameters)
    }

    pub fn groups(&self, world: &World) -> Rows {
        // The nulls keep the clauses valid for a count without fields.
        let mut columns = String::new();
        let mut order = String::new();
        for name in &self.names {
            columns += &format!("{name}, ");
            order += &format!("{}, ", order_term(name, self.is_descending(name), false));
        }
        let groups = format!("SELECT {columns}{} FROM {}", self.aggregates(), self.source());
        let query = format!("{groups} GROUP BY {columns}NULL ORDER BY {order}NULL");
        world.query(&query, &self.parameters)
    }

    fn attempt(world: &mut World, index: Option<&Index>) -> Select {
        let has_tag = index.is_none_or(Index::has_tag);
        let mut names = Vec::from_iter(has_tag.then(|| "tag".to_string()));
        for name in index.map_or(&world.table.key[1..], |index| &index.fields[..]) {
            names.push(if name == LIST { ELEMENT.into() } else { name.clone() });
        }
        let mut select = Select {
            index: index.cloned(),
            selection: Selection::new([]),
            reverse: world.pick(&[false, true]),
            names: names.clone(),
            conditions: vec!["true".into()],
            parameters: vec![],
        };
        let is_global = index.is_some_and(|index| index.global);
        if is_global {
            select.conditions.push(format!("{} IS NOT NULL", names[0]));
        }

        let least = usize::from(has_tag);
        let spread = names.len() + 1 - least;
        let mut given = least + world.below(spread).min(world.below(spread));
        if let Some(at) = select.list_position().filter(|_| world.below(3) > 0) {
            given = given.max(at + 1);
        }
        for (at, name) in names[..given].iter().enumerate() {
            if world.below(5) < 2 {
                select.add_any_of(world, name);
                continue;
            }
            let value =
                if is_global && at == 0 { world.value(name) } else { world.value_or_null(name) };
            select.conditions.push(format!("{name} IS ?"));
            select.parameters.push(value.clone());
            select.selection.equal.push(value);
        }
        if let Some(name) = names.get(given) {
            select.selection.lower = select.add_bound(world, name, ">");
            select.selection.upper = select.add_bound(world, name, "<");
        }
        select
    }

    /// The values are in any order, and may repeat.
    fn add_any_of(&mut self, world: &mut World, name: &str) {
        let count = world.pick(&[0, 1, 2, 3, 3, 4, 6, 6]);
        let values: Vec<Value> = (0..count).map(|_| world.value(name)).collect();
        self.conditions.push(format!("{name} IN ({})", vec!["?"; count].join(", ")));
        self.parameters.extend_from_slice(&values);
        self.selection.equal.push(Selection::any_of(values));
    }

    fn add_bound(&mut self, world: &mut World, name: &str, relation: &str) -> Bound<Value> {
        if world.below(3) > 0 {
            return Bound::Unbounded;
        }
        let value = world.value(name);
        let or_equal = world.pick(&["", "="]);
        self.conditions.push(format!("{name} {relation}{or_equal} ?"));
        self.parameters.push(value.clone());
        if or_equal.is_empty() { Bound::Excluded(value) } else { Bound::Included(value) }
    }

    fn list_position(&self) -> Option<usize> {
        self.names.iter().position(|name| name == ELEMENT)
    }

    fn is_descending(&self, name: &str) -> bool {
        self.index.iter().flat_map(|index| &index.descending).any(|other| other == name)
    }

    /// Returns the part of a query that follows `FROM`.
    fn source(&self) -> String {
        let table = if self.list_position().is_some() { "elements" } else { "t" };
        format!("{table} WHERE {}", self.conditions.join(" AND "))
    }

    fn aggregates(&self) -> String {
        match self.index.as_ref().map(|index| &index.kind) {
            Some(IndexKind::Sum(field)) => format!("count(*), ifnull(sum({field}), 0)"),
            _ => "count(*), 0".into(),
        }
    }
}

/// Nulls come first in either direction of a field, and last in a reversed selection.
fn order_term(expression: &str, is_descending: bool, reverse: bool) -> String {
    let direction = if is_descending == reverse { "ASC" } else { "DESC" };
    format!("{expression} {direction} NULLS {}", if reverse { "LAST" } else { "FIRST" })
}
