//! The read-only `aspen auth` commands: the access list, permission holders, usage and recent
//! changes.

use std::collections::BTreeMap;

use aspen_client::{Client, Permission, Principal};
use aspen_core::access::{AccessEvent, AccessList};
use aspen_core::ids::{Name, Timestamp};
use aspen_protocol::{BudgetUsage, ErrorReply};
use serde_json::{Value as Json, json};

use crate::commands::auth::quota;
use crate::commands::common::connect::responses;
use crate::commands::common::values::now;
use crate::failure::Failure;
use crate::print::{Table, emit, print_json, print_line, spaced, time};

/// Returns the access list; only administrators see all of it.
pub async fn full_list(client: &Client) -> Result<AccessList, Failure> {
    let (epoch, list) = client.admin().access().await?;
    if epoch == 0 || list.is_whole() {
        return Ok(list);
    }
    Err(aspen_client::Error::from(ErrorReply::Denied { needs: Permission::Admin }).into())
}

/// Prints roles, principals and key scopes.
pub async fn list(client: &Client, as_json: bool) -> Result<(), Failure> {
    let (epoch, list) = client.admin().access().await?;
    if as_json {
        let principal = |(name, held): (&Name, &Principal)| {
            json!({
                "principal": name, "roles": held.roles, "key": held.key.to_string(),
                "until_ms": held.until.map(Timestamp::get), "budget": held.budget,
                "previous_key": held.previous.map(|it| it.key.to_string()),
                "previous_until_ms": held.previous.map(|it| it.until.get()),
            })
        };
        let principals: Vec<Json> = list.principals.iter().map(principal).collect();
        return print_json(&json!({
            "epoch": epoch, "roles": list.roles, "principals": principals,
            "key_scopes": list.key_scopes,
        }));
    }
    if epoch == 0 {
        print_line("access control is disabled: all tickets have full access")?;
        return print_line(
            "to enable it, run `aspen auth role NAME PERMISSION...` or `aspen auth add`",
        );
    }
    let mut table = Table::new("role, permissions");
    list.roles.iter().for_each(|(role, permissions)| table.row(&[role, &spaced(permissions)]));
    table.print()?;
    let mut table = Table::new("principal, expires, roles");
    for (name, Principal { roles, until, budget, previous, .. }) in &list.principals {
        let until = until.map_or_else(|| "-".into(), time);
        let budget = budget.map_or_else(String::new, |units| format!("  ({units} units/s)"));
        let previous = previous.filter(|it| it.until > now());
        let old =
            previous.map_or_else(String::new, |it| format!("  (old key until {})", time(it.until)));
        table.row(&[name, &until, &format!("{}{budget}{old}", spaced(roles))]);
    }
    print_line(&format!("\n{table}"))?;
    if !list.key_scopes.is_empty() {
        let mut table = Table::new("alias, key scope");
        list.key_scopes.iter().for_each(|(aliases, keys)| table.row(&[aliases, &spaced(keys)]));
        print_line(&format!("\n{table}"))?;
    }
    Ok(())
}

/// Prints the principals that have a permission.
pub async fn who(client: &Client, permission: &Permission, as_json: bool) -> Result<(), Failure> {
    let list = full_list(client).await?;
    if list == AccessList::default() && !as_json {
        return print_line("access control is disabled: all tickets have this permission");
    }
    let mut names: Vec<&Name> =
        list.holders(permission, now()).into_iter().map(|(name, _)| name).collect();
    names.dedup();
    if as_json {
        return print_json(&json!({ "permission": permission, "principals": names }));
    }
    names.iter().try_for_each(|name| print_line(name.as_str()))
}

/// Prints budget usage. Text output also includes quota usage.
pub async fn usage(client: &Client, as_json: bool) -> Result<(), Failure> {
    let (_, list) = client.admin().access().await?;
    let mut all: BTreeMap<String, [u64; 4]> = BTreeMap::new();
    for (node, used) in responses(client.admin().usage().await)? {
        match used {
            Err(error) => eprintln!("aspen: warning: {} is unreachable: {error}", node.addr),
            Ok(used) => used.iter().for_each(|used| {
                let name =
                    list.find(used.key).map_or_else(|| used.key.to_string(), Name::to_string);
                let sums = all.entry(name).or_default();
                let counts = [used.requests, used.units, used.denied, used.over_budget];
                sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
            }),
        }
    }
    let budgets = budgets(client).await;
    if as_json {
        let row = |(name, [requests, units, denied, over]): (&String, &[u64; 4])| {
            json!({
                "principal": name, "requests": requests, "units": units,
                "denied": denied, "over_budget": over,
            })
        };
        let rows = all.iter().map(row).chain(budgets.iter().map(|used| json!(used)));
        return print_json(&Json::from_iter(rows));
    }
    let mut table = Table::new("principal, >requests, >units, >denied, >over budget");
    for (name, [requests, units, denied, over]) in &all {
        table.row(&[name, requests, units, denied, over]);
    }
    table.print()?;
    let quotas = client.admin().quotas().await?;
    if !quotas.is_empty() || !budgets.is_empty() {
        print_line("")?;
    }
    for BudgetUsage { prefix, budget, requests, units, over_budget } in budgets {
        print_line(&format!(
            "{prefix}  budget {budget}: {requests} requests, {units} units, {over_budget} over \
             budget"
        ))?;
    }
    quotas.iter().try_for_each(|used| quota::show(used, false))
}

/// Returns the usage of each prefix that has a budget, across all reachable nodes.
async fn budgets(client: &Client) -> Vec<BudgetUsage> {
    let mut all: BTreeMap<_, BudgetUsage> = BTreeMap::new();
    for used in
        client.admin().budgets().await.into_iter().flat_map(|(_, used)| used.unwrap_or_default())
    {
        let add = |sum: &mut BudgetUsage| {
            sum.requests += used.requests;
            sum.units += used.units;
            sum.over_budget += used.over_budget;
        };
        all.entry(used.prefix.clone()).and_modify(add).or_insert(used);
    }
    all.into_values().collect()
}

/// Prints the recent changes to the access list.
pub async fn log(client: &Client, as_json: bool) -> Result<(), Failure> {
    for event in &full_list(client).await?.events {
        let AccessEvent { time: at, by, what } = event;
        let json = json!({ "time_ms": at.get(), "by": by, "what": what });
        emit(as_json, &format!("{}  by {by}: {what}", time(*at)), &json)?;
    }
    Ok(())
}
