//! [`Grant`]: one client's permissions, and the checks that a node performs on them.
//!
//! Guarantees that a denial reports the narrowest permission that would have allowed the request.

use crate::access::permission::{Permission, RunMode, check_names};
use crate::access::share::Tenant;
use crate::access::table_scope::{KeyAccess, covers};
use crate::ids::{ComponentRef, Name, Owner, Timestamp};
use crate::key::{Key, KeyRange, Pattern, TABLE_PREFIX, is_internal, split_table_key};

/// The permissions of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    permissions: Vec<Permission>,
    /// The time at which the grant expires.
    pub until: Option<Timestamp>,
    /// The client's limit in work units per second per node; `None` means unlimited.
    pub budget: Option<u32>,
}

impl Grant {
    /// Returns an unrestricted grant that never expires.
    pub fn admin() -> Grant {
        Grant::new([Permission::Admin], None)
    }

    /// Creates a grant with these permissions and expiry time.
    pub fn new(
        permissions: impl IntoIterator<Item = Permission>,
        until: Option<Timestamp>,
    ) -> Grant {
        let mut permissions: Vec<Permission> = permissions.into_iter().collect();
        permissions.sort();
        permissions.dedup();
        if permissions.contains(&Permission::Admin) {
            permissions.retain(|held| matches!(held, Permission::Admin | Permission::Sign(_)));
        }
        Grant { permissions, until, budget: None }
    }

    /// Returns this grant with its budget replaced by `budget`.
    pub fn with_budget(self, budget: Option<u32>) -> Grant {
        Grant { budget, ..self }
    }

    /// Returns true if the grant has expired at `now`.
    pub fn is_over(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| now >= until)
    }

    /// Returns true for an administrator's grant.
    pub fn is_admin(&self) -> bool {
        self.permissions.first() == Some(&Permission::Admin)
    }

    /// Returns true if the client may add one node, and is not an administrator.
    pub fn is_invitation(&self) -> bool {
        self.permissions.iter().any(|held| matches!(held, Permission::Join(_)))
    }

    /// Returns true if the grant has a permission, directly or through a broader one.
    pub fn allows(&self, wanted: &Permission) -> bool {
        self.permissions.iter().any(|held| held.includes(wanted))
    }

    /// Checks that the grant has a permission, and otherwise returns the missing permission as the
    /// error.
    pub fn require(&self, wanted: Permission) -> Result<(), Permission> {
        if self.allows(&wanted) { Ok(()) } else { Err(wanted) }
    }

    /// Fails unless the client may read a key.
    pub fn read(&self, key: &Key) -> Result<(), Permission> {
        if is_internal(key.as_bytes()) {
            return self.require(Permission::Backup);
        }
        self.require(Permission::Read(Pattern::of_key(key)))
    }

    /// Fails unless a single permission allows reading the whole range.
    pub fn read_range(&self, range: &KeyRange) -> Result<(), Permission> {
        if range.has_internal() {
            return self.require(Permission::Backup);
        }
        self.require(Permission::Read(Pattern::around(range)))
    }

    /// Fails unless the client may write a key.
    ///
    /// A direct write to a table bypasses its schema. A forged row could take the primary key or
    /// the unique value of any other row, so this needs permission on the whole table.
    pub fn write(&self, key: &Key) -> Result<(), Permission> {
        if let Some((prefix, _)) = split_table_key(key.as_bytes())
            && let Ok(table) = str::from_utf8(&prefix[TABLE_PREFIX.len()..])
            && table.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return self.require(Permission::Write(Pattern::of_table(table)));
        }
        self.require(Permission::Write(Pattern::of_key(key)))
    }

    /// Fails unless the client may read and write every key of a table.
    pub fn change_table(&self, table: &str) -> Result<(), Permission> {
        let keys = Pattern::of_table(table);
        self.require(Permission::Read(keys.clone()))?;
        self.require(Permission::Write(keys))
    }

    /// Fails unless the client may read the schema of a table.
    pub fn describe_table(&self, table: &str) -> Result<(), Permission> {
        let schema = Pattern::of_name(&format!("{TABLE_PREFIX}{table}/schema/"));
        self.require(Permission::Read(schema.to_prefix()))
    }

    /// Fails unless the client may write every key.
    pub fn write_all(&self) -> Result<(), Permission> {
        self.require(Permission::Write(Pattern::all()))
    }

    /// Fails unless the client may write at least one key.
    pub fn write_any(&self) -> Result<(), Permission> {
        let writes = |held: &Permission| matches!(held, Permission::Write(_) | Permission::Admin);
        if self.permissions.iter().any(writes) { Ok(()) } else { self.write_all() }
    }

    /// Fails unless the client may write at least one key or call at least one function.
    pub fn write_or_call_any(&self) -> Result<(), Permission> {
        let calls = |held: &Permission| matches!(held, Permission::Run { mode: RunMode::Call, .. });
        if self.permissions.iter().any(calls) { Ok(()) } else { self.write_any() }
    }

    /// Fails unless the client may run a function in this mode.
    pub fn run(
        &self,
        mode: RunMode,
        component: &ComponentRef,
        function: &str,
    ) -> Result<(), Permission> {
        let Some(name) = component.name() else {
            return self.require(Permission::Admin);
        };
        let component = Pattern::of_name(name.as_str());
        let wanted = Permission::Run { mode, component, function: Pattern::of_name(function) };
        self.require(wanted).map_err(|mut needs| {
            // If the function name is not valid in a permission, report a wildcard instead.
            // Otherwise the client would be unable to decode the error.
            if let Permission::Run { function, .. } = &mut needs
                && (function.begin().is_empty() || check_names(function).is_err())
            {
                *function = Pattern::all();
            }
            needs
        })
    }

    /// Returns the record of this client for a log entry, including the keys that it may access.
    pub fn tenant(&self, owner: Owner) -> Tenant {
        let mut tenant = Tenant::from(owner);
        for permission in &self.permissions {
            match permission {
                Permission::Read(keys) => tenant.read.push(keys.clone()),
                Permission::Backup => tenant.read.push(Pattern::all()),
                Permission::Write(keys) => tenant.write.push(keys.clone()),
                _ => {}
            }
        }
        tenant
    }

    /// Returns true if `keys` can be revealed to the client. This is the case if the client may
    /// read or write those keys, or if `keys` covers the pattern in one of the client's read or
    /// write permissions.
    pub fn knows(&self, keys: &Pattern) -> bool {
        self.permissions.iter().any(|held| match held {
            Permission::Admin | Permission::Backup => true,
            Permission::Read(own) | Permission::Write(own) => {
                covers(own, keys, KeyAccess::Read) || keys.includes(own)
            }
            _ => false,
        })
    }

    /// Fails unless the client may list a component's functions, which requires permission to call
    /// one of them, upload the component, or view function metrics. A client that knows a
    /// component's hash has already seen the component.
    pub fn describe(&self, component: &ComponentRef) -> Result<(), Permission> {
        let name = component.name().map(|name| Pattern::of_name(name.as_str()));
        let knows = |held: &Permission| match held {
            Permission::Run { component: names, .. } | Permission::Deploy(names) => {
                name.as_ref().is_none_or(|name| names.includes(name))
            }
            other => matches!(other, Permission::Observe | Permission::Backup | Permission::Admin),
        };
        match name {
            _ if self.permissions.iter().any(knows) => Ok(()),
            Some(component) => {
                Err(Permission::Run { mode: RunMode::Call, component, function: Pattern::all() })
            }
            None => Err(Permission::Observe),
        }
    }

    /// Fails unless the client may upload components or manage timers under this name.
    pub fn deploy(&self, name: &Name) -> Result<(), Permission> {
        self.require(Permission::Deploy(Pattern::of_name(name.as_str())))
    }

    /// Fails unless the client may upload components under at least one name.
    pub fn deploy_any(&self) -> Result<(), Permission> {
        let deploys = |held: &Permission| matches!(held, Permission::Deploy(_) | Permission::Admin);
        let is_allowed = self.permissions.iter().any(deploys);
        if is_allowed { Ok(()) } else { Err(Permission::Deploy(Pattern::all())) }
    }
}
