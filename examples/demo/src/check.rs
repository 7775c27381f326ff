//! Compares the table's rows and the results of index queries with the file.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use aspen_client::tables::{CheckReport, FieldValue, Query, Row};
use aspen_client::{Client, ReadAt, Val};

use crate::failure::Failure;
use crate::purchases::Purchase;

const TABLE: &str = "purchase";

/// The number of top customers whose purchases are queried through the index.
const QUERIED_CUSTOMERS: usize = 100;

/// The number of purchases that each query returns.
const LARGEST: u8 = 10;

/// Reads everything back, compares and prints. The error names the difference.
pub async fn check(client: &Client, purchases: &[Purchase]) -> Result<(), Failure> {
    let mut expected = purchases.to_vec();
    let mut found = scan(client).await?;
    expected.sort();
    found.sort();
    if let Some((expected, found)) = expected.iter().zip(&found).find(|(a, b)| a != b) {
        return Err(format!("expected {expected:?}, found {found:?}").into());
    }
    if found.len() != expected.len() {
        return Err(format!("{} rows expected, {} found", expected.len(), found.len()).into());
    }
    let mut customers = group(purchases, |it| &it.customer);
    customers.sort_by_cached_key(|(_, purchases)| Reverse(totals(purchases).1));
    let (rows, (cds, cents)) = (found.len(), totals(&Vec::from_iter(&found)));
    println!("rows      {rows} match the file: {cds} CDs, {} dollars", dollars(cents));

    customers.truncate(QUERIED_CUSTOMERS);
    for (customer, purchases) in &mut customers {
        check_largest(client, customer, purchases).await?;
    }
    println!("index     the largest purchases of {} top customers match the file", customers.len());

    let CheckReport { rows, entries, problems, .. } = client.tables().check(TABLE, false).await?;
    let summary = format!("{rows} rows, {entries} index entries, {} problems", problems.len());
    if !problems.is_empty() || entries != rows {
        return Err(format!("{summary}; the first is {:?}", problems.first()).into());
    }
    println!("check     {summary}");
    Ok(())
}

async fn scan(client: &Client) -> Result<Vec<Purchase>, Failure> {
    let mut query = Query::rows([]);
    let mut purchases = vec![];
    loop {
        let page = client.tables().scan(TABLE, &query, ReadAt::Latest).await?;
        for row in &page.rows {
            purchases.push(purchase(row).ok_or_else(|| format!("malformed row {}", row.fields))?);
        }
        let Some(cursor) = page.next else { return Ok(purchases) };
        query.after = Some(cursor);
    }
}

fn purchase(row: &Row) -> Option<Purchase> {
    use FieldValue::{Integer, Text};
    let [Some(Text(customer)), Some(Text(date)), Some(&Integer(cds)), Some(&Integer(cents))] =
        ["customer", "date", "cds", "cents"].map(|name| row.fields.get(name))
    else {
        return None;
    };
    let cds = cds.try_into().ok()?;
    let cents = cents.try_into().ok()?;
    Some(Purchase { customer: customer.clone(), date: date.clone(), cds, cents })
}

/// Compares a query of the index with the customer's purchases in the file.
async fn check_largest(
    client: &Client,
    customer: &str,
    purchases: &mut [&Purchase],
) -> Result<(), Failure> {
    purchases.sort_by_key(|&it| (Reverse(it.cents), &it.date));
    let pair = |it: &&Purchase| Val::Tuple(vec![it.date.as_str().into(), it.cents.into()]);
    let expected = Some(Val::List(purchases.iter().take(LARGEST.into()).map(pair).collect()));
    let key = format!("{{{customer}}}");
    let args = [customer.into(), Val::U8(LARGEST)];
    let found = client.query("sales-report", "largest", key, &args, ReadAt::Latest).await?.value;
    if found != expected {
        return Err(format!("customer {customer}: expected {expected:?}, found {found:?}").into());
    }
    Ok(())
}

fn group(purchases: &[Purchase], key: fn(&Purchase) -> &str) -> Vec<(&str, Vec<&Purchase>)> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    purchases.iter().for_each(|it| groups.entry(key(it)).or_default().push(it));
    groups.into_iter().collect()
}

/// Returns the number of CDs and the amount in cents.
fn totals(purchases: &[&Purchase]) -> (u64, u64) {
    purchases.iter().fold((0, 0), |(cds, cents), it| (cds + u64::from(it.cds), cents + it.cents))
}

fn dollars(cents: u64) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}
