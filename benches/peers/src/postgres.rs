//! PostgreSQL, with prepared statements that are pipelined on each connection.
//!
//! Each operation is one statement and one transaction. `benches/peers/schema.sql` has the tables
//! and the stored procedure.

use std::sync::Arc;
use std::time::Instant;

use tokio_postgres::{Client, NoTls, Statement};

use crate::peer::{NO_QUERY, Peer, Result};
use crate::workload::{OPENING_BALANCE, Operation, Store, check_value, key, value};

#[derive(Clone)]
pub struct Postgres {
    client: Arc<Client>,
    put: Statement,
    get: Statement,
    transfer: Statement,
}

impl Store for Postgres {
    async fn run(&self, operation: Operation, number: u64, to: u64, _end: Instant) -> Result<bool> {
        match operation {
            Operation::Put => {
                let (key, value) = (&key(number)[..], &value(number)[..]);
                if self.client.execute(&self.put, &[&key, &value]).await? != 1 {
                    return Err("a written key is missing".into());
                }
            }
            Operation::Get => {
                let row = self.client.query_one(&self.get, &[&&key(number)[..]]).await?;
                check_value(number, row.try_get(0)?)?;
            }
            Operation::Transfer => {
                self.client.execute(&self.transfer, &[&(number as i64), &(to as i64)]).await?;
            }
            Operation::Query => return Err(NO_QUERY.into()),
        }
        Ok(true)
    }
}

impl Peer for Postgres {
    async fn connect(url: &str) -> Result<Postgres> {
        let client = connect(url).await?;
        Ok(Postgres {
            put: client.prepare("UPDATE kv SET value = $2 WHERE key = $1").await?,
            get: client.prepare("SELECT value FROM kv WHERE key = $1").await?,
            transfer: client.prepare("CALL transfer($1, $2, 1)").await?,
            client: Arc::new(client),
        })
    }

    async fn fill(&self, count: u64) -> Result<()> {
        let (keys, values): (Vec<_>, Vec<_>) =
            (0..count).map(|it| (key(it).to_vec(), value(it).to_vec())).unzip();
        let insert = "INSERT INTO kv SELECT * FROM unnest($1::bytea[], $2::bytea[])";
        self.client.execute(insert, &[&keys, &values]).await?;
        let open = format!("INSERT INTO account SELECT generate_series(0, {count} - 1), $1");
        self.client.execute(&open, &[&(OPENING_BALANCE as i64)]).await?;
        Ok(self.client.batch_execute("VACUUM ANALYZE kv, account").await?)
    }

    async fn balances(&self, count: u64) -> Result<Vec<u64>> {
        let select = "SELECT balance FROM account WHERE id < $1 ORDER BY id";
        let rows = self.client.query(select, &[&(count as i64)]).await?;
        rows.iter().map(|row| Ok(row.try_get::<_, i64>(0)?.try_into()?)).collect()
    }
}

pub async fn connect(url: &str) -> Result<Client> {
    let mut config: tokio_postgres::Config = url.parse()?;
    config.password(std::env::var("PGPASSWORD").unwrap_or_default());
    let (client, driver) = config.connect(NoTls).await?;
    tokio_real::spawn(driver);
    Ok(client)
}
