//! Runs each transaction of `tpcc.rs` as one prepared call of a function in `tpcc.sql`.

use std::sync::Arc;

use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Statement};

use crate::peer::Result;
use crate::postgres::connect;
use crate::tpcc::{Database, Input, Terminal, Transaction, Who};
use crate::workload::Options;

struct Connection {
    client: Client,
    new_order: Statement,
    payment: Statement,
    order_status: Statement,
    delivery: Statement,
    stock_level: Statement,
}

pub async fn run(url: &str, terminal: Terminal, options: Options) -> Result<String> {
    let mut connections = vec![];
    for _ in 0..options.connections {
        let client = connect(url).await?;
        let prepare = async |call: &str| client.prepare(&format!("SELECT * FROM {call}")).await;
        connections.push(Arc::new(Connection {
            new_order: prepare("new_order($1, $2, $3, $4, $5, $6)").await?,
            payment: prepare("payment($1, $2, $3, $4, $5, $6, $7::int * 0.01)").await?,
            order_status: prepare("order_status($1, $2, $3, $4)").await?,
            delivery: prepare("delivery($1, $2)").await?,
            stock_level: prepare("stock_level($1, $2, $3)").await?,
            client,
        }));
    }
    terminal.run(options, connections).await
}

type Parameter = Box<dyn ToSql + Send + Sync>;

impl Database for Arc<Connection> {
    async fn execute(&self, it: &Transaction) -> Result<bool> {
        let int = |number: &u32| Box::new(*number as i32) as Parameter;
        let mut args = vec![int(&it.warehouse), int(&it.district)];
        let statement = match &it.input {
            Input::NewOrder { customer, lines } => {
                let column = |at: usize| Vec::from_iter(lines.iter().map(|line| line[at] as i32));
                args.push(int(customer));
                args.extend((0..3).map(|at| Box::new(column(at)) as Parameter));
                &self.new_order
            }
            Input::Payment { warehouse, district, who, cents } => {
                let [id, name] = customer(who);
                args.extend([int(warehouse), int(district), id, name, int(cents)]);
                &self.payment
            }
            Input::OrderStatus { who } => {
                args.extend(customer(who));
                &self.order_status
            }
            Input::Delivery { carrier } => {
                args[1] = int(carrier);
                &self.delivery
            }
            Input::StockLevel { threshold } => {
                args.push(int(threshold));
                &self.stock_level
            }
        };
        let args: Vec<_> = args.iter().map(|it| &**it as &(dyn ToSql + Sync)).collect();
        match self.client.query_one(statement, &args).await {
            Err(error) if error.code() == Some(&SqlState::NO_DATA_FOUND) => Ok(false),
            row => Ok(row.map(|_| true)?),
        }
    }
}

fn customer(who: &Who) -> [Parameter; 2] {
    match who {
        Who::Id(id) => [Box::new(*id as i32), Box::new(None::<String>)],
        Who::Last(name) => [Box::new(None::<i32>), Box::new(name.clone())],
    }
}
