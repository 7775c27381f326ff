//! Checks for breaking changes when an alias is changed to point to another component.
//!
//! Guarantees that the alias keeps every function and signature unless the user allows breaking
//! changes. Out of scope: rollbacks, which return to a component that callers have already used,
//! and concurrent updates to one alias.

use aspen_client::tables::Allow;
use aspen_client::{Client, ErrorKind, Manifest};
use aspen_core::access::Permission;
use aspen_toolchain::client_gen::interface::Interface;
use clap::Args;

use crate::commands::common::values::now;
use crate::failure::Failure;

/// The flags shared by commands that repoint an alias.
#[derive(Debug, Args)]
pub struct Compatibility {
    /// Proceed even if the new component removes functions or changes their types or tags, or
    /// migrates a table that other aliases use.
    #[arg(long)]
    pub allow_breaking: bool,
    /// Proceed even if a migration discards the values of a field.
    #[arg(long)]
    pub allow_data_loss: bool,
    #[command(flatten)]
    pub timers: TimerConsent,
}

/// The flag shared by commands that change what an alias's timers call.
#[derive(Debug, Args)]
pub struct TimerConsent {
    /// Proceed even if pending timers will fail. They are kept, and can be retried.
    #[arg(long)]
    pub allow_failing_timers: bool,
}

impl TimerConsent {
    pub fn allow(&self) -> Allow {
        Allow { failing_timers: self.allow_failing_timers, ..Allow::default() }
    }
}

impl Compatibility {
    pub fn allow(&self) -> Allow {
        Allow {
            breaking: self.allow_breaking,
            data_loss: self.allow_data_loss,
            ..self.timers.allow()
        }
    }

    /// Rejects a component that would break callers of `name`, and shows the interface changes.
    pub async fn check(
        &self,
        client: &Client,
        name: &str,
        new: &Manifest,
        component: Option<&[u8]>,
    ) -> Result<(), Failure> {
        if self.allow_breaking {
            return Ok(());
        }
        let before = match client.functions().describe(name).await {
            Ok(before) => before,
            // The alias is new.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            // Let the upload fail instead, because its error names the required permission.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        if new.breaks(&before).is_empty() {
            return Ok(());
        }
        let old = interface(client, &before, None).await?;
        let changes = interface(client, new, component).await?.breaking_changes(&old);
        let message = format!(
            "the new component would break callers of {name}:\n  {}\nuse a different alias, or \
             pass --allow-breaking",
            Vec::from_iter(changes).join("\n  ")
        );
        Err(Failure::other(message))
    }
}

/// Returns a component's interface. Only the component itself has the type names, so it is
/// downloaded unless the caller provides it. If the download is not possible, type names are
/// generated.
pub async fn interface(
    client: &Client,
    manifest: &Manifest,
    component: Option<&[u8]>,
) -> Result<Interface, Failure> {
    let interface = Interface::new(manifest, component)?;
    // The permission is checked first because a denied download would appear in the audit log.
    if component.is_none()
        && interface.has_named_types()
        && let Ok((epoch, list)) = client.admin().access().await
        && (epoch == 0 || list.is_whole() || !list.holders(&Permission::Backup, now()).is_empty())
        && let Ok(component) = client.functions().download(manifest.component).await
    {
        return Ok(Interface::new(manifest, Some(&component))?);
    }
    Ok(interface)
}
