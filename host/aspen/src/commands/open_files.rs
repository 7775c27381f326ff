//! The open file limit. Many systems default to 1,024, which 140 shards exhaust.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Open files per replica: three state connections with two each, one shared file and a snapshot.
/// The measured total for 256 shards is 1,818.
const OF_REPLICA: u64 = 8;

/// Open files per node, excluding replicas: the log, sockets, threads and uploads.
const OF_NODE: u64 = 100;

/// Lets this process open as many files as the system allows.
pub fn allow_all() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // On failure the old limit remains, which may still be enough.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// Returns a warning if a node with `shards` shards may exceed the open file limit.
pub fn too_few(shards: u16) -> Option<String> {
    let need = OF_NODE + OF_REPLICA * (u64::from(shards) + 1);
    let allowed = getrlimit(Resource::Nofile).maximum?;
    (allowed < need).then(|| {
        format!(
            "a node with {shards} shards may have {need} files open, and the system allows \
             {allowed}: raise `ulimit -Hn`, or LimitNOFILE of its systemd unit"
        )
    })
}
