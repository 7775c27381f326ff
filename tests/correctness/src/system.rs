//! Operating system facilities. Guarantees that no mount and no node outlives this process, even
//! after Ctrl-C or `kill -9`, because the kernel removes them.

#![allow(unsafe_code, reason = "makes system calls")]

use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use aspen_testbed::output;

use crate::check::Result;

/// Enters a private mount namespace. Call this before starting any thread.
pub fn isolate_mounts() -> Result<()> {
    unshare().map_err(|error| format!("mount namespaces require Linux and root: {error}"))?;
    output(Command::new("mount").args(["--make-rprivate", "/"]))?;
    // libfaketime leaves shared memory behind when its process is killed.
    output(Command::new("mount").args(["-t", "tmpfs", "tmpfs", "/dev/shm"]))?;
    Ok(())
}

#[cfg(target_os = "linux")]
fn unshare() -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    let result = unsafe { libc::unshare(libc::CLONE_NEWNS) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(not(target_os = "linux"))]
fn unshare() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes the kernel kill the command's process when the thread that starts it exits.
pub fn kill_with_parent(command: &mut Command) {
    let request = || {
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
        Ok(())
    };
    // SAFETY: the closure makes one system call and does not allocate.
    unsafe { command.pre_exec(request) };
}

/// Finds the thread-safe variant of libfaketime.
pub fn faketime() -> Result<PathBuf> {
    let debian = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
    let path = |directory| PathBuf::from(format!("/usr/{directory}/faketime/libfaketimeMT.so.1"));
    let found = [&debian, "lib64", "lib", "local/lib"].map(path).into_iter().find(|it| it.exists());
    Ok(found.ok_or("clock faults require libfaketime; run `make setup`")?)
}

/// Describes the processor and the kernel.
pub fn machine() -> Result<String> {
    let info = std::fs::read_to_string("/proc/cpuinfo")?;
    let model = info.lines().find_map(|it| it.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, name)| name);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let kernel = kernel.split(['-', '\n']).next().unwrap_or_default();
    Ok(format!("{} cores ({model}), Linux {kernel}", std::thread::available_parallelism()?))
}
