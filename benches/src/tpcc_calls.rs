//! Runs the transactions of `tpcc.rs` as calls to `examples/tpcc`.

use aspen_client::typed::Decimal;
use aspen_client::{Client, ErrorKind, ReadAt, Val};

use crate::tpcc::{Database, Input, Transaction, Who};
use crate::workload::Failure;

impl Database for Client {
    async fn execute(&self, it: &Transaction) -> Result<bool, Failure> {
        let mut args: Vec<Val> = vec![it.warehouse.into(), it.district.into()];
        match &it.input {
            Input::NewOrder { customer, lines } => {
                let line =
                    |it: &[u32; 3]| record(["item", "supplier", "quantity"], it.map(Val::U32));
                args.extend([Val::U32(*customer), Val::List(lines.iter().map(line).collect())]);
            }
            Input::Payment { warehouse, district, who, cents } => {
                let payer = [Val::U32(*warehouse), Val::U32(*district), customer(who)];
                args.push(record(["warehouse", "district", "who"], payer));
                args.push(Decimal::new(i64::from(*cents), 2).into());
            }
            Input::OrderStatus { who } => args.push(customer(who)),
            Input::Delivery { carrier } => args[1] = Val::U32(*carrier),
            Input::StockLevel { threshold } => args.push(Val::U32(*threshold)),
        }
        let key = format!("{{{}}}", it.warehouse);
        let reply = match it.input {
            Input::OrderStatus { .. } | Input::StockLevel { .. } => {
                self.query("tpcc", it.name, key, &args, ReadAt::Latest).await.map(drop)
            }
            _ => {
                self.call("tpcc", it.name.trim_start_matches("remote-"), key, &args).await.map(drop)
            }
        };
        match reply {
            Err(error) if error.kind() == ErrorKind::FunctionError => Ok(false),
            reply => Ok(reply.map(|()| true)?),
        }
    }
}

fn record(names: [&str; 3], values: [Val; 3]) -> Val {
    Val::Record(names.into_iter().map(String::from).zip(values).collect())
}

fn customer(who: &Who) -> Val {
    let (case, value) = match who {
        Who::Id(id) => ("id", Val::U32(*id)),
        Who::Last(name) => ("last", name.as_str().into()),
    };
    Val::Variant(case.into(), Some(value.into()))
}
