//! Host names whose addresses a test changes, as an orchestrator changes its DNS records.
//!
//! Guarantees that the machine's own resolver is unchanged, and that an unknown name fails at once.
//! Requires Linux and root. Out of scope: the caching and the delays of real DNS.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::process::Command;

use tempfile::TempDir;

use crate::namespace::unshare_mounts;
use crate::process::output;

/// The size of the hosts file. It is overwritten in place, so a reader never finds it truncated.
const FILE_BYTES: usize = 2_048;

/// A private `/etc/hosts`.
#[derive(Debug)]
pub struct Names {
    records: BTreeMap<String, Ipv4Addr>,
    files: TempDir,
}

impl Names {
    /// Replaces the resolver's files for the calling thread, and for the threads and processes that
    /// it starts. Call this in a thread of its own, such as that of [`crate::Network::run`].
    pub fn install() -> io::Result<Names> {
        unshare_mounts()?;
        let files = tempfile::tempdir()?;
        for (name, text) in [("hosts", ""), ("nsswitch.conf", "hosts: files\n")] {
            let file = files.path().join(name);
            fs::write(&file, text)?;
            output(Command::new("mount").arg("--bind").arg(file).arg(format!("/etc/{name}")))?;
        }
        Ok(Names { records: BTreeMap::new(), files })
    }

    /// Sets the address of a name, or removes its record.
    pub fn set(&mut self, name: &str, address: Option<Ipv4Addr>) -> io::Result<()> {
        match address {
            Some(address) => self.records.insert(name.into(), address),
            None => self.records.remove(name),
        };
        let mut text = String::new();
        for (name, address) in &self.records {
            text += &format!("{address} {name}\n");
        }
        let file = fs::File::options().write(true).open(self.files.path().join("hosts"))?;
        file.write_all_at(format!("{text:\n<FILE_BYTES$}").as_bytes(), 0)
    }
}
