//! [`Remote`]: blocking access to the table on a real cluster.
//!
//! Each operation enters through a random shard. By default it races with a call that rewrites a
//! random row without changing it, which causes conflicts, locks and change markers, but leaves the
//! model valid.

use aspen_client::tables::{Query, Schema};
use aspen_client::{Client, Error, Fuel, ReadAt, Val};
use aspen_tables::guest::Operation;
use aspen_tables::value::Value;
use aspen_tables::{TableError, TableErrorKind};
use aspen_tests::history::Choices;
use aspen_tests::tables::{ITEM, args, component, output};
use futures::future::join;
use tokio::runtime::Handle;

use crate::table_model::values::{Rows, sql_output, to_sql, value};

/// The number of routing keys to choose from.
const ROUTES: u64 = 16;

pub struct Remote {
    runtime: Handle,
    client: Client,
    choices: Choices,
    /// True if each operation races with a writer.
    pub has_writer: bool,
    /// True while a migration may rebuild the indexes, which invalidates their cursors.
    pub is_migrating: bool,
    /// The fuel that each operation has used, with its description.
    pub fuel: Vec<(Fuel, String)>,
}

impl Remote {
    /// Must be called within a runtime that has several threads.
    pub fn new(client: &Client, seed: u64) -> Self {
        Self {
            runtime: Handle::current(),
            client: client.clone(),
            choices: Choices::new(seed),
            has_writer: true,
            is_migrating: false,
            fuel: vec![],
        }
    }

    /// Returns once the schema change has finished.
    pub fn upload(&self, schema: &Schema) {
        self.runtime.block_on(self.client.functions().upload(ITEM, component(schema))).unwrap();
    }

    /// Runs an operation as a cross-shard call or, if it only reads, as either a call or a query.
    pub fn execute(&mut self, operation: Operation, input: &[Value]) -> Result<Value, TableError> {
        use Operation::{Count, Get, GetMany, Groups, Scan, Total};
        let is_read = matches!(operation, Get | GetMany | Scan | Count | Total | Groups);
        let is_query = is_read && self.choices.below(2) == 0;
        let route = self.route();
        let writer_route = self.route();
        let rewritten = ["tag", "id"].map(|field| value(&mut self.choices, field));
        let arguments = args(operation, input.into());

        let client = &self.client;
        let run = async {
            if is_query {
                let at = ReadAt::Latest;
                let query = client.query_cross_shard(ITEM, "execute", route, &arguments, at);
                query.await.map(|reply| (reply.value, reply.fuel))
            } else {
                let call = client.call_cross_shard(ITEM, "execute", route, &arguments);
                call.await.map(|reply| (reply.value, reply.fuel))
            }
        };
        let writer = async {
            if self.has_writer {
                rewrite(client, &writer_route, rewritten).await;
            }
        };
        let (result, ()) = self.runtime.block_on(join(Box::pin(run), Box::pin(writer)));

        let (result, fuel) = match result {
            Ok((value, fuel)) => (Ok(output(value)), fuel),
            Err(error) => (Err(rejection(&error)), error.fuel().unwrap()),
        };
        self.fuel.push((fuel, format!("{operation:?} {}", Value::List(input.into()))));
        result
    }

    /// Runs a read as a cross-shard query, without a writer.
    pub fn query(&mut self, operation: Operation, input: Vec<Value>) -> Rows {
        let route = self.route();
        let arguments = args(operation, input);
        let at = ReadAt::Latest;
        let query = self.client.query_cross_shard(ITEM, "execute", route, &arguments, at);
        sql_output(operation, output(self.runtime.block_on(query).unwrap().value))
    }

    /// Runs a read with the client's own implementation of selections.
    pub fn read_directly(&self, operation: Operation, query: Query) -> Rows {
        let rows = self.runtime.block_on(Box::pin(read(&self.client, operation, query))).unwrap();
        rows.iter().map(|row| to_sql(row)).collect()
    }

    fn route(&mut self) -> String {
        format!("route{}", self.choices.below(ROUTES))
    }
}

/// Patches none of the fields of a row, if it exists.
async fn rewrite(client: &Client, route: &str, key: [Value; 2]) {
    let input = vec![Value::List(key.into()), Value::List(vec![]), Value::List(vec![])];
    let arguments = args(Operation::Patch, input);
    if let Err(error) = client.call_cross_shard(ITEM, "execute", route, &arguments).await {
        assert_eq!(rejection(&error).kind(), TableErrorKind::NotFound, "{error}");
    }
}

async fn read(
    client: &Client,
    operation: Operation,
    mut query: Query,
) -> Result<Vec<Vec<Value>>, Error> {
    let tables = client.tables();
    let mut rows = vec![];
    match operation {
        Operation::Count => {
            let count = tables.count(ITEM, &query, ReadAt::Latest).await?;
            rows.push(vec![Value::from(count as u64)]);
        }
        Operation::Total => {
            let total = tables.total(ITEM, &query, ReadAt::Latest).await?;
            rows.push(vec![total.count.into(), or_zero(total.sum)]);
        }
        Operation::Groups => {
            for group in tables.groups(ITEM, &query, ReadAt::Latest).await? {
                let mut row = group.key.into_values();
                row.extend([group.count.into(), or_zero(group.sum)]);
                rows.push(row);
            }
        }
        _ => {
            let mut at = ReadAt::Snapshot;
            while let Some(page) = tables.next_rows(ITEM, &mut query, &mut at).await? {
                rows.extend(page.into_iter().map(|row| row.into_values()));
            }
        }
    }
    Ok(rows)
}

/// The sum of a count is null in the client, and 0 in a function.
fn or_zero(sum: Value) -> Value {
    if sum == Value::Null { Value::Integer(0) } else { sum }
}

/// Recovers the kind of a table's error from its message, which is all that the component returns.
fn rejection(error: &Error) -> TableError {
    let Some(Val::String(message)) = error.payload() else { panic!("{error:?}") };
    let kind = if message.contains("already has") {
        TableErrorKind::Duplicate
    } else if message.contains("has no row") {
        TableErrorKind::NotFound
    } else {
        TableErrorKind::Invalid
    };
    kind.error(message.as_str())
}
