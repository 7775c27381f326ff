//! `aspen auth`: role-based access control.
//!
//! Guarantees that a ticket is printed on its own to standard output, so it can be redirected, and
//! that a change is in effect when the command exits. Out of scope: authorizing requests
//! (`aspen-node`).

pub mod audit;
pub mod quota;
mod holdings;
mod keys;
mod reports;

use std::fmt::Display;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aspen_client::{AccessChange, Client, Permission};
use aspen_core::ids::{Caller, Name, NodeId, Owner};
use aspen_core::key::Pattern;
use aspen_net::limits::TICKET_NODES_MAX;
use aspen_net::{Address, PeerAddr, PeerId, Secret};
use aspen_node::replace_file;
use aspen_store::directory_of;
use clap::{Args, Subcommand};
use serde_json::json;

use self::holdings::{holdings, owner, release};
use self::keys::{complete, new_key, rescue, ticket};
pub(super) use self::reports::full_list;
use self::reports::{list, log, usage, who};
use crate::commands::common::deployment::{peer_name, read_cluster_secret};
use crate::commands::common::values::{Limit, duration, limit, millis, name};
use crate::failure::Failure;
use crate::print::{emit, print_json};

const AUTH_HELP: &str = "\
Permissions:
  call:shop:sell     Call this function; the caller needs no permissions on its keys
  query:shop:stock   Run this function as a query
  dry-run:shop:sell  Run this function as a dry run or a historical query
  read:orders/*      Get, scan and watch keys with this prefix, including their history
  write:orders/*     Put and delete keys with this prefix
  deploy:shop        Upload components to this alias, read their logs and manage their timers
  sign:shop          Sign components for this alias, which then rejects unsigned ones
  observe            Read node status and metrics
  backup             Read all data that a backup contains
  join               Add one node to the cluster; see `invite`
  admin              All permissions except sign
Omit the last part to match everything, as in `call:shop` or `read`.
Functions have their deployer's read and write permissions, unless the alias has a key scope.

Examples:
  # Create a role, and a principal that has it
  aspen auth role till call:shop:sell 'read:catalog/*'
  aspen auth add till-1 --role till --ticket till-1.ticket
  # Restrict an alias to two key prefixes
  aspen auth scope shop 'shop/*' 'catalog/*'
  # Limit a prefix to 200 work units per second on each node
  aspen auth budget 'reports/*' 200
  # Create a single-use ticket for `aspen node --join`
  aspen auth invite n4 --ticket n4.ticket
  # Issue a new key; the old one remains valid for a day
  aspen auth rotate till-1 --ticket new.ticket";

/// `aspen auth`
#[derive(Debug, Args)]
#[command(after_help = AUTH_HELP)]
pub struct Auth {
    /// Print as JSON.
    #[arg(long, global = true)]
    pub json: bool,
    /// The action; by default, roles and principals are listed.
    #[command(subcommand)]
    pub command: Option<AuthCommand>,
}

/// An action on the access list.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Create a role, or replace its permissions.
    Role {
        /// The name of a new or existing role.
        #[arg(value_parser = name)]
        role: Name,
        /// The role's complete set of permissions.
        #[arg(required = true)]
        permissions: Vec<Permission>,
    },
    /// Remove a role that is not assigned to any principal.
    RemoveRole {
        /// The name of the role to remove.
        #[arg(value_parser = name)]
        role: Name,
    },
    /// Create a principal (a client identity with roles) and print its ticket (credentials).
    Add {
        /// A name for the new principal, such as the name of its application.
        #[arg(value_parser = name)]
        principal: Name,
        /// Role to assign; repeat for multiple roles.
        #[arg(long = "role", value_name = "ROLE", required = true, value_parser = name)]
        roles: Vec<Name>,
        #[command(flatten)]
        limits: Limits,
        /// Write the ticket to this new file, which only its owner can read, instead of printing
        /// it.
        #[arg(long, value_name = "FILE")]
        ticket: Option<PathBuf>,
        /// Use this public key from `new-key`. The ticket then contains no secret key; the client
        /// adds its own with `aspen auth complete`.
        #[arg(long)]
        key: Option<PeerId>,
    },
    /// Create and print a join ticket for a single node.
    Invite {
        /// A name for the ticket's principal, such as the host name.
        #[arg(value_parser = name)]
        principal: Name,
        /// How long the node has to join.
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
        expires: Duration,
        /// Admit only the node with this public key. To generate the key, run `aspen auth new-key
        /// DATA/node.key` on that node's machine.
        #[arg(long, value_name = "KEY")]
        node_key: Option<PeerId>,
        /// Write the ticket to this new file, which only its owner can read, instead of printing
        /// it.
        #[arg(long, value_name = "FILE")]
        ticket: Option<PathBuf>,
    },
    /// Change a principal's roles, expiry or budget; other settings are kept.
    Change {
        /// The name of the principal to change.
        #[arg(value_parser = name)]
        principal: Name,
        /// Role to assign, replacing the current roles; repeat for multiple roles.
        #[arg(long = "role", value_name = "ROLE", value_parser = name)]
        roles: Vec<Name>,
        #[command(flatten)]
        limits: Limits,
    },
    /// Remove a principal. Once the command returns, no node accepts its credentials.
    Remove {
        /// The name of the principal to remove.
        #[arg(value_parser = name)]
        principal: Name,
    },
    /// Issue a new authentication key for a principal and print its ticket.
    Rotate(Rotate),
    /// Show each principal's highest per-shard usage of shared resources.
    Holdings,
    /// Release a principal's sessions, read views, timers and unfinished uploads.
    Release {
        /// The name of a current or removed principal, or its ID from `aspen auth holdings`.
        #[arg(value_parser = owner)]
        principal: Owner,
        /// Also revoke the principal's leases and TTLs, which deletes the keys attached to them.
        #[arg(long)]
        leases: bool,
    },
    /// Set an alias's key scope: the keys its functions can access, regardless of the caller.
    ///
    /// Without a key scope, a function has the read and write access that its deployer had at the
    /// time of deployment.
    Scope {
        /// An alias or alias prefix: `shop`, `shop-*`.
        names: Pattern,
        /// The keys that the functions may read and write.
        #[arg(required_unless_present = "everything")]
        keys: Vec<Pattern>,
        /// Remove the key scope, so that the deployer's permissions apply. Functions deployed by an
        /// administrator can then access all keys.
        #[arg(long, conflicts_with = "keys")]
        everything: bool,
    },
    /// Limit the work that each node does for a key prefix, across all clients.
    Budget {
        /// The prefix, such as `reports/*`.
        prefix: Pattern,
        /// Work units per second, or `any` for no limit. One unit is one request, 4 KiB sent or
        /// received, or one million units of fuel used by functions.
        #[arg(value_parser = |text: &str| limit(text, "any", units))]
        units: Limit<u32>,
    },
    /// Limit the keys and bytes stored under a prefix, or show quota usage.
    Quota(quota::Quota),
    /// Print the audit log of cluster changes and denied requests.
    Audit(audit::Audit),
    /// Print the principals that have a permission. Node tickets are omitted; they always
    /// have `admin`.
    Who {
        /// The permission, such as `write:catalog/7` or `call:shop:sell`.
        permission: Permission,
    },
    /// Print each principal's requests and denials since the nodes started, plus budgets and
    /// quotas.
    Usage,
    /// Print recent changes to roles and principals, with their time and author.
    Log,
    /// Generate a client's secret key and print its public key for `add --key`.
    NewKey {
        /// The file for the secret key.
        file: PathBuf,
    },
    /// Add a client's secret key to a ticket issued without one, and print the ticket.
    Complete {
        /// The ticket, as a string or a file.
        ticket: String,
        /// The file created by `new-key`.
        #[arg(long, value_name = "FILE")]
        key_file: PathBuf,
    },
    /// Print a ticket for nodes that are started with --peers; works offline.
    ///
    /// The ticket can be made before the cluster, and remains valid when nodes are replaced.
    Ticket {
        /// The nodes' names, as for `aspen node`.
        #[arg(long, value_name = "HOST[:PORT],...", value_delimiter = ',', required = true)]
        #[arg(env = "ASPEN_PEERS", value_parser = peer_name)]
        peers: Vec<Address>,
        /// The file with the nodes' secret.
        #[arg(long, value_name = "FILE", env = "ASPEN_SECRET_FILE")]
        secret_file: PathBuf,
        /// Include an administrator's key. Without it, the ticket only locates the cluster, and
        /// need not be kept secret.
        #[arg(long)]
        admin: bool,
    },
    /// Recover lost admin access by printing an administrator ticket for a stopped node.
    ///
    /// The ticket is valid only during the node's next run.
    Rescue {
        /// The node's directory.
        data: PathBuf,
    },
}

/// `aspen auth rotate`
#[derive(Debug, Args)]
pub struct Rotate {
    /// The name of the principal.
    #[arg(value_parser = name)]
    pub principal: Name,
    /// How long the old key remains valid; 0 revokes all earlier keys immediately.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = duration)]
    pub overlap: Duration,
    /// Revoke the old key from the last rotation now, without creating a new one.
    #[arg(long, conflicts_with_all = ["overlap", "ticket", "key"])]
    pub finish: bool,
    /// Write the ticket to a new file instead of printing it. The file is readable only by its
    /// owner.
    #[arg(long, value_name = "FILE")]
    pub ticket: Option<PathBuf>,
    /// Use this public key from `new-key` instead of generating a key pair.
    #[arg(long)]
    pub key: Option<PeerId>,
}

/// The limits of a principal.
#[derive(Debug, Args)]
pub struct Limits {
    /// Expire the principal after this time: 12h, 30d or never. New principals do not expire by
    /// default
    #[arg(long, value_name = "TIME", value_parser = |text: &str| limit(text, "never", duration))]
    pub expires: Option<Limit<Duration>>,
    /// Work units per second on each node, or `any` for no limit. One unit is one request, 4 KiB
    /// sent or received, or one million units of fuel used by functions. New principals are
    /// unlimited by default
    #[arg(long, value_name = "UNITS", value_parser = |text: &str| limit(text, "any", units))]
    pub budget: Option<Limit<u32>>,
}

fn units(text: &str) -> Result<u32, String> {
    let units = text.parse().ok().filter(|units| *units > 0);
    units.ok_or_else(|| "expected a number from 1 to 4294967295".into())
}

impl Auth {
    /// Runs an action that needs no cluster; returns `None` for all others.
    pub fn run_offline(&self) -> Option<Result<(), Failure>> {
        let (field, made) = match self.command.as_ref()? {
            AuthCommand::NewKey { file } => ("key", new_key(file)),
            AuthCommand::Complete { ticket, key_file } => ("ticket", complete(ticket, key_file)),
            AuthCommand::Rescue { data } => ("ticket", rescue(data)),
            AuthCommand::Ticket { peers, secret_file, admin } => {
                let ticket = read_cluster_secret(secret_file).and_then(|secret| {
                    let key = admin.then(|| secret.admin_key());
                    secret.ticket(peers, key).map_err(Failure::usage)
                });
                ("ticket", ticket.map(|ticket| ticket.to_string()))
            }
            _ => return None,
        };
        Some(made.and_then(|text| emit(self.json, &text, &json!({ field: text }))))
    }
}

/// Runs `aspen auth`.
pub async fn run(client: &Client, options: &Auth) -> Result<(), Failure> {
    use AuthCommand as Action;
    let Some(command) = &options.command else { return list(client, options.json).await };
    let json = options.json;
    let report = |result| if json { print_json(&result) } else { Ok(()) };
    let change = async |wanted: AccessChange| {
        let text = wanted.to_string();
        report(json!({ "change": text, "unresponsive": change(client, wanted).await? }))
    };
    match command {
        Action::Role { role, permissions } => {
            permissions.iter().try_for_each(check_function_name)?;
            let role = role.clone();
            let permissions = permissions.clone();
            change(AccessChange::SetRole { role, permissions }).await
        }
        Action::RemoveRole { role } => {
            ensure_exists("role", role, full_list(client).await?.roles.contains_key(role))?;
            change(AccessChange::RemoveRole { role: role.clone() }).await
        }
        Action::Add { principal, roles, limits, ticket, key } => {
            let secret = key.is_none().then(Secret::generate);
            let key = key.or_else(|| secret.as_ref().map(Secret::public));
            let principal = set_principal(principal, roles, limits, key);
            add(client, principal, secret, ticket.as_deref(), json).await
        }
        Action::Invite { principal, expires, node_key, ticket } => {
            let role = joining_role(client, *node_key).await?;
            let secret = Secret::generate();
            let limits = Limits { expires: Some(Limit(Some(*expires))), budget: None };
            let principal = set_principal(principal, &[role], &limits, Some(secret.public()));
            add(client, principal, Some(secret), ticket.as_deref(), json).await
        }
        Action::Change { roles, limits: Limits { expires: None, budget: None }, .. }
            if roles.is_empty() =>
        {
            Err(Failure::usage("nothing to change: specify --role, --expires or --budget"))
        }
        Action::Change { principal, roles, limits } => {
            change(set_principal(principal, roles, limits, None)).await
        }
        Action::Remove { principal } => {
            let list = full_list(client).await?;
            ensure_exists("principal", principal, list.principals.contains_key(principal))?;
            change(AccessChange::RemovePrincipal { principal: principal.clone() }).await
        }
        Action::Scope { names, keys, everything } => {
            if *everything {
                let list = full_list(client).await?;
                ensure_exists("key scope for", names, list.key_scopes.contains_key(names))?;
            }
            let names = names.clone();
            let keys = keys.clone();
            change(AccessChange::SetKeyScope { names, keys }).await
        }
        Action::Budget { prefix, units } => {
            client.admin().set_budget(prefix, units.0.and_then(NonZeroU32::new)).await?;
            report(json!({ "prefix": prefix.to_prefix(), "budget": units.0 }))
        }
        Action::Rotate(options) => rotate(client, options, json).await,
        Action::Quota(options) => quota::run(client, options).await,
        Action::Audit(options) => audit::run(client, options).await,
        Action::Holdings => holdings(client, json).await,
        Action::Release { principal, leases } => release(client, *principal, *leases, json).await,
        Action::Who { permission } => who(client, permission, json).await,
        Action::Usage => usage(client, json).await,
        Action::Log => log(client, json).await,
        Action::NewKey { .. }
        | Action::Complete { .. }
        | Action::Ticket { .. }
        | Action::Rescue { .. } => Err(Failure::usage("this command runs offline")),
    }
}

async fn rotate(client: &Client, options: &Rotate, as_json: bool) -> Result<(), Failure> {
    let Rotate { principal, overlap, finish, ticket, key } = options;
    let rotation =
        |key, overlap_ms| AccessChange::RotateKey { principal: principal.clone(), key, overlap_ms };
    if *finish {
        let present = full_list(client).await?.principals.remove(principal).map(|it| it.key);
        ensure_exists("principal", principal, present.is_some())?;
        let unresponsive = change(client, rotation(present.unwrap_or(Caller::LOCAL), 0)).await?;
        let text = format!("key rotation for {principal} is complete");
        return emit(as_json, &text, &json!({ "change": text, "unresponsive": unresponsive }));
    }
    let secret = Secret::generate();
    let public = Caller::new(*key.unwrap_or_else(|| secret.public()).as_bytes());
    let rotation = rotation(public, millis(*overlap));
    add(client, rotation, key.is_none().then_some(secret), ticket.as_deref(), as_json).await
}

/// Returns a role that only allows a node to join, creating it if necessary.
async fn joining_role(client: &Client, node: Option<PeerId>) -> Result<Name, Failure> {
    let key = node.map(|key| key.to_string());
    let role = key.as_ref().map_or("join".into(), |key| format!("join-{key:.12}"));
    let role = name(&role).map_err(Failure::usage)?;
    let permissions =
        vec![Permission::Join(key.map_or(Pattern::all(), |key| Pattern::of_name(&key)))];
    match full_list(client).await?.roles.get(&role) {
        Some(held) if *held == permissions => {}
        Some(_) => {
            let message =
                format!("role {role} already exists with different permissions: remove it first");
            return Err(Failure::other(message));
        }
        None => {
            drop(change(client, AccessChange::SetRole { role: role.clone(), permissions }).await?)
        }
    }
    Ok(role)
}

/// Rejects a function's name as a language or the gateway spells it, which would never match.
fn check_function_name(permission: &Permission) -> Result<(), Failure> {
    let Permission::Run { .. } = permission else { return Ok(()) };
    let text = permission.to_string();
    let function = text.splitn(3, ':').nth(2).unwrap_or_default().as_bytes();
    let starts_word = |pair: &[u8]| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
    if function.contains(&b'_') || function.windows(2).any(starts_word) {
        return Err(Failure::usage(format!(
            "{permission} matches no function: write the name in kebab case, such as place-order"
        )));
    }
    Ok(())
}

fn ensure_exists(what: &str, name: &impl Display, exists: bool) -> Result<(), Failure> {
    let message = format!("{what} {name} does not exist");
    if exists { Ok(()) } else { Err(Failure::not_found(message)) }
}

fn set_principal(
    principal: &Name,
    roles: &[Name],
    limits: &Limits,
    key: Option<PeerId>,
) -> AccessChange {
    let key = key.map(|key| Caller::new(*key.as_bytes()));
    AccessChange::SetPrincipal {
        principal: principal.clone(),
        key,
        roles: roles.to_vec(),
        lasts_ms: limits.expires.map(|Limit(expires)| expires.map(millis)),
        budget: limits.budget.map(|Limit(budget)| budget),
    }
}

/// Changes the access list and reports the nodes that have not applied it.
async fn change(client: &Client, change: AccessChange) -> Result<Vec<NodeId>, Failure> {
    let unresponsive: Vec<NodeId> = client.admin().change_access(change).await?;
    for node in &unresponsive {
        eprintln!(
            "aspen: warning: {node} is unreachable; it will not serve clients until it has \
             applied the change"
        );
    }
    Ok(unresponsive)
}

/// Creates a principal and prints its ticket or writes it to a file.
async fn add(
    client: &Client,
    principal: AccessChange,
    secret: Option<Secret>,
    file: Option<&Path>,
    as_json: bool,
) -> Result<(), Failure> {
    if let Some(file) = file.filter(|file| file.exists()) {
        let message =
            format!("{} already exists: remove it or choose a different file", file.display());
        return Err(Failure::other(message));
    }
    if let Some(directory) = file.map(directory_of).filter(|directory| !directory.is_dir()) {
        let message = format!(
            "{} is not a directory: create it or choose a different path",
            directory.display()
        );
        return Err(Failure::other(message));
    }
    // Fetch the cluster information first. A failure after the principal is created would lose the
    // only copy of its secret key.
    let info = client.admin().cluster().await?;
    change(client, principal).await?;
    let nodes = info.placement.nodes.values().filter_map(|node| node.address.parse().ok());
    let nodes: Vec<PeerAddr> = nodes.take(TICKET_NODES_MAX).collect();
    let ticket = ticket(info.cluster, nodes, secret, client.relay())?;
    let print = || emit(as_json, &ticket, &json!({ "ticket": ticket }));
    let Some(file) = file else { return print() };
    if let Err(error) = replace_file(file, format!("{ticket}\n").as_bytes()) {
        let error = aspen_core::error_text::text_of(&error);
        // Print the ticket, because it holds the only copy of the secret key.
        eprintln!("aspen: warning: {error}; printing the ticket instead");
        return print();
    }
    if as_json { print_json(&json!({ "file": file.to_string_lossy() })) } else { Ok(()) }
}
