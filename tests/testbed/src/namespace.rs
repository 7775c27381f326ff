//! Unnamed network namespaces; see network_namespaces(7).
//!
//! Guarantees cleanup even after `kill -9`: the kernel deletes a namespace with its last user.

#![allow(unsafe_code, reason = "makes system calls")]

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;

use crate::process::output;

/// The name of the TUN device.
pub const DEVICE: &str = "wan0";

#[derive(Debug)]
pub struct Namespace(Arc<File>);

impl Namespace {
    pub fn new() -> io::Result<Namespace> {
        let namespace = Namespace(Arc::new(in_thread(system::create)?));
        namespace.ip("link set lo up")?;
        Ok(namespace)
    }

    /// Returns a path by which other processes can open the namespace.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        in_thread(|| system::enter(&self.0).map(|()| work()))
    }

    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        let file = self.0.clone();
        // SAFETY: the closure makes one system call and does not allocate.
        unsafe { command.pre_exec(move || system::enter(&file)) };
        command
    }

    /// Creates [`DEVICE`]. Each read or write transfers one IP packet and does not block.
    pub fn open_tun(&self) -> io::Result<File> {
        self.run(system::open_tun)?
    }

    pub fn ip(&self, arguments: &str) -> io::Result<()> {
        output(self.command("ip").args(arguments.split(' '))).map(drop)
    }

    pub fn nft(&self, script: &str) -> io::Result<()> {
        output(self.command("nft").arg(script)).map(drop)
    }
}

/// Gives the calling thread, and the threads and processes that it starts, their own mount table.
pub fn unshare_mounts() -> io::Result<()> {
    system::unshare_mounts()?;
    // Otherwise, mounts could propagate to the machine's own table.
    output(Command::new("mount").args(["--make-rprivate", "/"])).map(drop)
}

fn in_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let result = std::thread::scope(|scope| scope.spawn(work).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(target_os = "linux")]
mod system {
    use std::os::unix::fs::OpenOptionsExt;

    use super::{AsRawFd, DEVICE, File, io};

    pub fn create() -> io::Result<File> {
        // SAFETY: the call takes no pointers.
        check(unsafe { libc::unshare(libc::CLONE_NEWNET) })?;
        File::open("/proc/thread-self/ns/net")
    }

    pub fn unshare_mounts() -> io::Result<()> {
        // SAFETY: the call takes no pointers.
        check(unsafe { libc::unshare(libc::CLONE_NEWNS) })
    }

    pub fn enter(namespace: &File) -> io::Result<()> {
        // SAFETY: the descriptor is open, and the call takes no pointers.
        check(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) })
    }

    /// Follows Documentation/networking/tuntap.rst in the Linux source.
    pub fn open_tun() -> io::Result<File> {
        let mut options = File::options();
        options.read(true).write(true).custom_flags(libc::O_NONBLOCK);
        let device = options.open("/dev/net/tun")?;
        // SAFETY: zero is a valid value for every field.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        for (slot, byte) in request.ifr_name.iter_mut().zip(DEVICE.bytes()) {
            *slot = byte as libc::c_char;
        }
        request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
        // SAFETY: TUNSETIFF reads and writes one `ifreq`.
        check(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
        Ok(device)
    }

    fn check(result: libc::c_int) -> io::Result<()> {
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::{File, io};

    pub fn create() -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn unshare_mounts() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn enter(_: &File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn open_tun() -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
