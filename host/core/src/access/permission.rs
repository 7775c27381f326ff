//! [`Permission`]: an action that a client may perform.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use snafu::{ResultExt, Snafu, ensure};

use crate::access::table_scope::{KeyAccess, covers};
use crate::error_text::debug_is_text;
use crate::ids::{Name, NameError};
use crate::key::{Pattern, PatternError};

/// An action that a client may perform. Serialized as a string.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Permission {
    /// `admin`: everything except `sign`, including changes to nodes, limits and the access list.
    Admin,
    /// `observe`: view node status and function metrics.
    Observe,
    /// `join:KEY`: add one node whose public key matches these hex digits. The node then has full
    /// access.
    Join(Pattern),
    /// `backup`: read everything a backup needs: keys, changes, components, timers and leases.
    Backup,
    /// `read:KEYS`: get, scan and watch keys, including historical reads. A pattern that names a
    /// table and a tag, `@table/NAME/{TAG}*`, covers all keys derived from the rows with that tag.
    Read(Pattern),
    /// `write:KEYS`: set and remove keys, with a time to live or a lease.
    Write(Pattern),
    /// `call:COMPONENT:FUNCTION`, and likewise `query` or `dry-run`: run functions by alias.
    /// Functions read and write on behalf of the caller, who needs no key permissions. Running a
    /// component by hash requires `admin`, because key scopes are defined only for aliases.
    Run { mode: RunMode, component: Pattern, function: Pattern },
    /// `deploy:NAMES`: upload components, read their logs, and manage timers under these names.
    Deploy(Pattern),
    /// `sign:NAMES`: sign components for these aliases. While any role has this permission, the
    /// aliases reject unsigned components.
    Sign(Pattern),
}

/// A way to run a function. Permission for one mode does not imply permission for another. For
/// example, a function that counts failed attempts could be bypassed in a mode that does not commit
/// its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunMode {
    /// `call`: the writes commit.
    Call,
    /// `query`: reads the current state; the query is rejected if the function writes.
    Query,
    /// `dry-run`: the writes are discarded, or the function runs against a historical state.
    DryRun,
}

impl RunMode {
    const ALL: [RunMode; 3] = [RunMode::Call, RunMode::Query, RunMode::DryRun];

    fn as_str(self) -> &'static str {
        match self {
            RunMode::Call => "call",
            RunMode::Query => "query",
            RunMode::DryRun => "dry-run",
        }
    }
}

/// A string is not a valid [`Permission`].
#[derive(Clone, Snafu, PartialEq, Eq)]
pub enum PermissionError {
    #[snafu(display(
        "{text} is not a permission: expected admin, observe, join, backup, read:KEYS, write:KEYS, \
         call:COMPONENT:FUNCTION (or query, dry-run), deploy:NAMES or sign:NAMES, for example \
         read:orders/* or call:shop:sell"
    ))]
    Unknown { text: String },
    #[snafu(display("{source}"))]
    BadPattern { source: PatternError },
    #[snafu(display("{text} is not a valid node public key: expected 64 hexadecimal digits"))]
    BadKey { text: String },
    /// The pattern cannot match a valid name.
    #[snafu(display("{source}"), context(false))]
    BadName { source: NameError },
}

debug_is_text!(PermissionError);

/// Fails if no valid name can match the pattern. Function names may contain uppercase letters.
pub fn check_names(names: &Pattern) -> Result<(), NameError> {
    match names.begin() {
        [] => Ok(()),
        begin => Name::new(String::from_utf8_lossy(begin).to_ascii_lowercase()).map(drop),
    }
}

impl Permission {
    /// Returns true if this permission allows everything that `other` does.
    pub fn includes(&self, other: &Permission) -> bool {
        match (self, other) {
            (Permission::Sign(held), Permission::Sign(wanted)) => held.includes(wanted),
            (_, Permission::Sign(_)) => false,
            (Permission::Join(held), Permission::Join(wanted)) => held.includes(wanted),
            (Permission::Admin, _) | (Permission::Backup, Permission::Read(_)) => true,
            (Permission::Read(held), Permission::Read(wanted)) => {
                covers(held, wanted, KeyAccess::Read)
            }
            (Permission::Write(held), Permission::Write(wanted)) => {
                covers(held, wanted, KeyAccess::Write)
            }
            (Permission::Deploy(held), Permission::Deploy(wanted)) => held.includes(wanted),
            (
                Permission::Run { mode, component, function },
                Permission::Run { mode: asked, component: other, function: wanted },
            ) => mode == asked && component.includes(other) && function.includes(wanted),
            _ => self == other,
        }
    }
}

fn read(text: &str) -> Result<Pattern, PermissionError> {
    text.parse().context(BadPatternSnafu)
}

fn read_names(text: &str) -> Result<Pattern, PermissionError> {
    let names = read(text)?;
    check_names(&names)?;
    Ok(names)
}

fn read_key(text: &str) -> Result<Pattern, PermissionError> {
    let is_key = text.len() == 64 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    ensure!(is_key, BadKeySnafu { text });
    read(&text.to_ascii_lowercase())
}

impl FromStr for Permission {
    type Err = PermissionError;

    fn from_str(text: &str) -> Result<Self, PermissionError> {
        let (kind, rest) = match text.split_once(':') {
            Some((kind, rest)) => (kind, Some(rest)),
            None => (text, None),
        };
        let pattern = || rest.map_or(Ok(Pattern::all()), read);
        if let Some(mode) = RunMode::ALL.into_iter().find(|mode| mode.as_str() == kind) {
            // Names cannot contain a colon.
            let rest = rest.unwrap_or("*");
            let (component, function) = rest.split_once(':').unwrap_or((rest, "*"));
            let component = read_names(component)?;
            let function = read_names(function)?;
            return Ok(Permission::Run { mode, component, function });
        }
        Ok(match (kind, rest) {
            ("admin", None) => Permission::Admin,
            ("observe", None) => Permission::Observe,
            ("join", _) => Permission::Join(rest.map_or(Ok(Pattern::all()), read_key)?),
            ("sign", _) => Permission::Sign(rest.map_or(Ok(Pattern::all()), read_names)?),
            ("backup", None) => Permission::Backup,
            ("read", _) => Permission::Read(pattern()?),
            ("write", _) => Permission::Write(pattern()?),
            ("deploy", _) => Permission::Deploy(rest.map_or(Ok(Pattern::all()), read_names)?),
            _ => return UnknownSnafu { text }.fail(),
        })
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, about) = match self {
            Permission::Admin => return f.write_str("admin"),
            Permission::Observe => return f.write_str("observe"),
            Permission::Join(key) => ("join", key),
            Permission::Sign(names) => ("sign", names),
            Permission::Backup => return f.write_str("backup"),
            Permission::Read(keys) => ("read", keys),
            Permission::Write(keys) => ("write", keys),
            Permission::Deploy(names) => ("deploy", names),
            Permission::Run { mode, component, .. } => (mode.as_str(), component),
        };
        f.write_str(kind)?;
        match self {
            Permission::Run { function, .. } if !function.is_all() => {
                write!(f, ":{about}:{function}")
            }
            _ if about.is_all() => Ok(()),
            _ => write!(f, ":{about}"),
        }
    }
}

impl TryFrom<String> for Permission {
    type Error = PermissionError;
    fn try_from(text: String) -> Result<Self, PermissionError> {
        text.parse()
    }
}

impl From<Permission> for String {
    fn from(permission: Permission) -> String {
        permission.to_string()
    }
}
