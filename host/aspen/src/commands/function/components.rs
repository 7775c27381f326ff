//! Commands for components and their aliases.

use std::path::PathBuf;

use aspen_client::{AliasTarget, Client, ComponentHash, ComponentRef, Manifest, UploadProgress};
use aspen_core::access::Permission;
use aspen_functions::check;
use aspen_toolchain::client_gen::interface::Interface;
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::names;
use crate::commands::common::schema_progress::{
    COMPLETES, REPEAT, SchemaProgress, declared, print_plan, schema_text,
};
use crate::commands::common::values::{now, read_file};
use crate::commands::function::compatibility::{Compatibility, TimerConsent};
use crate::commands::function::sign::SignatureOption;
use crate::failure::Failure;
use crate::print::{Table, emit, print_json, print_line, size, time as print_time, warn};

/// `aspen upload`
#[derive(Debug, Args)]
pub struct Upload {
    /// Path to the component.
    pub file: PathBuf,
    /// The alias by which clients call the component.
    #[arg(long)]
    pub name: String,
    /// Print the schema changes that the upload would make, and any objections, without changing
    /// anything.
    #[arg(long)]
    pub plan: bool,
    #[command(flatten)]
    pub compatibility: Compatibility,
    #[command(flatten)]
    pub signature: SignatureOption,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function list`
#[derive(Debug, Args)]
pub struct Functions {
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function history`
#[derive(Debug, Args)]
pub struct History {
    /// The alias under which the components were uploaded.
    pub name: String,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function alias`
#[derive(Debug, Args)]
pub struct Alias {
    /// A new or existing alias.
    pub name: String,
    /// The component: another alias, or sha256: followed by a hash or hash prefix.
    pub component: String,
    #[command(flatten)]
    pub compatibility: Compatibility,
    #[command(flatten)]
    pub signature: SignatureOption,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function rollback`
#[derive(Debug, Args)]
pub struct Rollback {
    /// The alias to roll back.
    pub name: String,
    /// Roll back to this component in the history: sha256: followed by a hash or hash prefix.
    #[arg(long)]
    pub to: Option<String>,
    #[command(flatten)]
    pub timers: TimerConsent,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function canary`
#[derive(Debug, Args)]
pub struct Canary {
    /// The alias whose calls are partly routed to the canary.
    pub name: String,
    /// The canary component: an alias, or sha256: followed by a hash or hash prefix.
    #[arg(long, requires = "percent")]
    pub to: Option<String>,
    /// Percentage of routing keys sent to the canary (1 to 100); keys with the same {tag} use the
    /// same component.
    #[arg(long, requires = "to", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub percent: Option<u8>,
    /// Stop the canary and route all calls to the alias's current component.
    #[arg(long, conflicts_with = "to")]
    pub off: bool,
    #[command(flatten)]
    pub compatibility: Compatibility,
    #[command(flatten)]
    pub signature: SignatureOption,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function remove`
#[derive(Debug, Args)]
pub struct Remove {
    /// The alias to remove, with its history.
    pub name: String,
    #[command(flatten)]
    pub timers: TimerConsent,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function describe`
#[derive(Debug, Args)]
pub struct Describe {
    /// The component's alias, or sha256: followed by a hash or hash prefix.
    pub name: String,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Uploads a component.
pub async fn upload(client: &Client, options: &Upload) -> Result<(), Failure> {
    let Upload { file, name, plan, compatibility, signature, json } = options;
    if file.is_dir() {
        let file = file.display();
        return Err(Failure::usage(format!(
            "{file} is a directory; upload the .wasm file that `aspen build {file}` writes"
        )));
    }
    let bytes = read_file(file)?;
    // The nodes also validate the component, but checking here avoids uploading an invalid one.
    let manifest =
        check(&bytes).map_err(|error| Failure::usage(format!("{}: {error}", file.display())))?;
    warn(&bytes, &manifest);
    let functions = client.functions().allowing(compatibility.allow());
    if *plan {
        return print_plan(functions, name, bytes, *json).await;
    }
    signature.send(client, name, manifest.component).await?;
    let progress = SchemaProgress::new(*json);
    let sent = |UploadProgress { sent, total, .. }| {
        progress.show(format!("uploading and compiling: {}% sent", sent * 100 / total.max(1)));
    };
    progress.show("uploading and compiling".into());
    let size = bytes.len();
    let hash = progress
        .run(REPEAT, async |show| functions.observed(show).upload_with(name, bytes, sent).await)
        .await?;
    // Only an administrator sees the deployer.
    if functions.history(name).await.is_ok_and(|alias| alias.current().deployer.is_some()) {
        eprintln!(
            "aspen: note: {name} keeps the key scope of the tenant that deployed it, unless `aspen \
             auth scope` sets another"
        );
    }
    let text = format!("{name} is now {} ({size} bytes)", sha256(hash));
    progress.emit(&text, json!({ "name": name, "component": hash.to_string(), "bytes": size }))
}

/// Formats a hash in the syntax that every command accepts.
fn sha256(hash: ComponentHash) -> String {
    ComponentRef::Hash(hash).to_string()
}

/// Formats an abbreviated hash for listings.
fn short(hash: ComponentHash) -> String {
    sha256(hash)[.."sha256:".len() + 16].into()
}

/// Lists the components.
pub async fn list(client: &Client, options: &Functions) -> Result<(), Failure> {
    let components = client.functions().list().await?;
    let mut table = Table::new("alias, component, >size, canary");
    for component in &components {
        let hash = component.component.to_string();
        if options.json {
            print_json(&json!({
                "name": component.name.as_str(), "component": hash, "bytes": component.bytes,
                "uploaded_ms": component.uploaded.get(),
                "canary": component.canary.map(|(hash, percent)| {
                    json!({ "component": hash.to_string(), "percent": percent })
                }),
            }))?;
        } else {
            let canary =
                component.canary.map(|(hash, percent)| format!("{percent}% to {}", short(hash)));
            let canary = canary.unwrap_or_default();
            table.row(&[
                &component.name,
                &short(component.component),
                &size(component.bytes),
                &canary,
            ]);
        }
    }
    table.print()
}

/// Shows an alias's history.
pub async fn history(client: &Client, options: &History) -> Result<(), Failure> {
    let alias = names::history(client, &options.name).await?;
    let history = &alias.history;
    for (at, target) in history.iter().enumerate().rev() {
        let AliasTarget { component, time, caller, .. } = target;
        let is_now = at + 1 == history.len();
        if options.json {
            print_json(&json!({
                "component": component.to_string(), "since_ms": time.get(), "now": is_now,
                "caller": caller.to_string(),
            }))?;
        } else {
            let mark = if is_now { "now" } else { "   " };
            let time = print_time(*time);
            print_line(&format!("{mark} {}  since {time}", sha256(*component)))?;
        }
    }
    Ok(())
}

/// Points an alias to a component.
pub async fn alias(client: &Client, options: &Alias) -> Result<(), Failure> {
    let Alias { name, component, compatibility, signature, json } = options;
    let hash = names::hash_of(client, component).await?;
    signature.send(client, name, hash).await?;
    let source = names::component(client, component).await?;
    let progress = SchemaProgress::new(*json);
    let deployed = progress.run(REPEAT, async |show| {
        let functions = client.functions().allowing(compatibility.allow()).observed(show);
        match source.name() {
            Some(source) => functions.promote(name, source.as_str(), hash, None).await,
            None => functions.set_alias(name, hash).await,
        }
    });
    deployed.await?;
    let text = format!("{name} is now {}", sha256(hash));
    progress.emit(&text, json!({ "name": name, "component": hash.to_string() }))
}

/// Points an alias to an earlier component in its history.
pub async fn rollback(client: &Client, options: &Rollback) -> Result<(), Failure> {
    let Rollback { name, to, timers, json } = options;
    let alias = names::history(client, name).await?;
    let history = &alias.history;
    let now = alias.current().component;
    let mut before = history.iter().rev().map(|target| target.component);
    let wanted = to.as_deref().map(|to| to.strip_prefix("sha256:").unwrap_or(to));
    // A tenant may have deployed an administrator's component again, with a narrower key scope.
    let is_narrowed = matches!(&history[..], [.., previous, current]
        if previous.component == now && previous.deployer.is_none() && current.deployer.is_some());
    let found = match wanted {
        None if is_narrowed => Some(now),
        None => before.find(|component| *component != now),
        Some(start) => before.find(|component| names::has_prefix(*component, start)),
    };
    let Some(component) = found else {
        let message = match wanted {
            None => format!("alias {name} has no previous component"),
            Some(start) => format!(
                "alias {name} never pointed to {start}: see `aspen function history {name}`"
            ),
        };
        return Err(Failure::not_found(message));
    };
    // Repeating a rollback without --to could undo it.
    let remedy = format!(
        "{COMPLETES}; to be sure, run `aspen function rollback {name} --to {}`",
        short(component)
    );
    let progress = SchemaProgress::new(*json);
    let functions = client.functions().allowing(timers.allow());
    progress
        .run(&remedy, async |show| functions.observed(show).rollback(name, component).await)
        .await?;
    let text = format!("{name} is now {} (was {})", sha256(component), sha256(now));
    let component = component.to_string();
    let before = now.to_string();
    progress.emit(&text, json!({ "name": name, "component": component, "before": before }))
}

/// Starts, stops or shows a canary.
pub async fn canary(client: &Client, options: &Canary) -> Result<(), Failure> {
    let Canary { name, to, percent, off, compatibility, signature, json } = options;
    let progress = SchemaProgress::new(*json);
    if let Some((to, percent)) = to.as_ref().zip(*percent) {
        let source = names::component(client, to).await?;
        let to = names::hash_of(client, to).await?;
        if names::history(client, name).await?.current().component == to {
            return Err(Failure::other(format!("{name} already points to {}", sha256(to))));
        }
        signature.send(client, name, to).await?;
        let deployed = progress.run(REPEAT, async |show| {
            let functions = client.functions().allowing(compatibility.allow()).observed(show);
            match source.name() {
                Some(source) => functions.promote(name, source.as_str(), to, Some(percent)).await,
                None => functions.canary(name, Some((to, percent))).await,
            }
        });
        deployed.await?;
    } else if *off {
        client.functions().allowing(compatibility.allow()).canary(name, None).await?;
    }
    let alias = names::history(client, name).await?;
    let now = alias.current().component;
    let (text, canary) = match alias.canary {
        None => (format!("all calls to {name} are routed to {}", sha256(now)), None),
        Some(aspen_client::Canary { target, percent }) => {
            let to = target.component;
            let since = print_time(target.time);
            let text =
                format!("{name} routes {percent}% of key tags to {} (since {since})", sha256(to));
            (text, Some(json!({ "component": to.to_string(), "percent": percent })))
        }
    };
    progress.emit(&text, json!({ "name": name, "component": now.to_string(), "canary": canary }))
}

/// Removes an alias.
pub async fn remove(client: &Client, options: &Remove) -> Result<(), Failure> {
    let Remove { name, timers, json } = options;
    if !client.functions().allowing(timers.allow()).remove_alias(name).await? {
        let unknown = Failure::not_found(format!("alias {name} does not exist"));
        return Err(names::with_suggestion(client, name, unknown).await);
    }
    emit(*json, &format!("removed alias {name}"), &json!({ "name": name }))
}

/// Shows the functions and tables of a component.
pub async fn describe(client: &Client, options: &Describe) -> Result<(), Failure> {
    let Describe { name, json: as_json } = options;
    let manifest = names::describe(client, name).await?;
    let tables = declared(&manifest)?;
    if *as_json {
        let functions: Vec<Json> = manifest
            .functions
            .iter()
            .map(|function| {
                let params: Vec<Json> = function
                    .params
                    .iter()
                    .map(|field| json!({ "name": field.name, "type": field.ty.to_string() }))
                    .collect();
                let result = function.result.as_ref().map(ToString::to_string);
                let mut digits = json!({});
                for (path, (precision, scale)) in &function.digits {
                    digits[path] = json!({ "precision": precision, "scale": scale });
                }
                json!({
                    "name": function.name, "params": params, "result": result,
                    "tag": function.tag_name(), "read_only": function.routing.read_only,
                    "cross_shard": function.routing.cross_shard, "digits": digits,
                })
            })
            .collect();
        let component = manifest.component.to_string();
        return print_json(&json!({
            "name": name, "component": component, "bytes": manifest.bytes, "functions": functions,
            "tables": tables,
        }));
    }
    print_line(&format!("component {} ({} bytes)", sha256(manifest.component), manifest.bytes))?;
    print_line(&interface(client, &manifest).await?.lines().join("\n"))?;
    tables.iter().try_for_each(|table| print_line(&schema_text(table)))
}

/// Returns a component's interface. Only the component itself has the type names, so it is
/// downloaded. If that is not possible, type names are generated.
async fn interface(client: &Client, manifest: &Manifest) -> Result<Interface, Failure> {
    let interface = Interface::new(manifest, None)?;
    // The permission is checked first because a denied download would appear in the audit log.
    if interface.has_named_types()
        && let Ok((epoch, list)) = client.admin().access().await
        && (epoch == 0 || list.is_whole() || !list.holders(&Permission::Backup, now()).is_empty())
        && let Ok(component) = client.functions().download(manifest.component).await
    {
        return Ok(Interface::new(manifest, Some(&component))?);
    }
    Ok(interface)
}
