//! The embedded store as a shared library, which the Python and Node.js clients load on demand.
//!
//! Implements [`aspen_bindings::abi`]. Guarantees that no entry point waits for the store: all work
//! runs on this library's threads. Out of scope: forked processes, which the caller must detect.

#![allow(unsafe_code, reason = "exports a C interface")]

use std::ffi::{OsStr, c_char};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use aspen_bindings::abi::{Handle, OpenFn, Reply, RequestFn, Slice, Status, VERSION, VersionFn};
use aspen_core::error_text::text_of;
use aspen_net::{NetError, PeerAddr};
use aspen_node::{NodeError, ShardedRaftNode};
use bytes::Bytes;
use tokio_real::runtime::{Builder, Runtime};
use tokio_real::sync::oneshot;
use tokio_real::task::AbortHandle;

const _: (VersionFn, OpenFn, RequestFn) =
    (aspen_embedded_version, aspen_embedded_open, aspen_embedded_request);

/// Runs Raft and request handlers for all stores. Storage and functions have their own threads.
static RUNTIME: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().enable_all().thread_name("aspen-store").build());

#[unsafe(no_mangle)]
extern "C" fn aspen_embedded_version() -> *const c_char {
    VERSION.as_ptr().cast()
}

#[unsafe(no_mangle)]
extern "C" fn aspen_embedded_open(
    path: Slice,
    shards: u16,
    opened: Reply,
    closed: Reply,
) -> Handle {
    let path = PathBuf::from(OsStr::from_bytes(path.get()));
    let (_close_on_drop, dropped) = oneshot::channel();
    let node = NodeSlot::default();
    let store = Store { node: node.clone(), _close_on_drop };
    match &*RUNTIME {
        Ok(runtime) => drop(runtime.spawn(async move {
            serve(path, shards, node, opened, dropped).await;
            closed.send(Status::Ok, &[]);
        })),
        Err(error) => {
            let text = format!("cannot start the embedded store's threads: {error}");
            opened.send(Status::FailedPrecondition, text.as_bytes());
        }
    }
    Handle::new(store)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn aspen_embedded_request(store: &Handle, body: Slice, reply: Reply) -> Handle {
    // SAFETY: the caller passes the result of `aspen_embedded_open`.
    let store: &Store = unsafe { store.get() };
    let node = store.node.get().and_then(Weak::upgrade);
    let (Ok(runtime), Some(node)) = (&*RUNTIME, node) else { return Handle::new(()) };
    let body = Bytes::copy_from_slice(body.get());
    let task = runtime.spawn(async move {
        match node.serve_locally(body).await {
            Ok(response) => reply.send(Status::Ok, &response),
            Err(NetError::Panicked) => reply.send(Status::Panicked, &[]),
            Err(_) => reply.send(Status::Abandoned, &[]),
        }
    });
    Handle::new(AbortOnDrop(task.abort_handle()))
}

/// The node, once the store is open.
type NodeSlot = Arc<OnceLock<Weak<ShardedRaftNode>>>;

struct Store {
    node: NodeSlot,
    _close_on_drop: oneshot::Sender<()>,
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Opens a store, and closes it when its handle is dropped.
async fn serve(
    path: PathBuf,
    shards: u16,
    slot: NodeSlot,
    opened: Reply,
    dropped: oneshot::Receiver<()>,
) {
    let store = match aspen_node::open_sharded(path, shards).await {
        Ok(store) => store,
        Err(error) => {
            let status = match error {
                NodeError::Shards { .. } => Status::InvalidArgument,
                _ => Status::FailedPrecondition,
            };
            return opened.send(status, text_of(&error).as_bytes());
        }
    };
    let node = store.node();
    let address = node.map().placement.address(node.id()).map(str::parse::<PeerAddr>);
    if let Some(Ok(address)) = address {
        slot.get_or_init(|| Arc::downgrade(node));
        opened.send(Status::Ok, address.to_string().as_bytes());
        // Nothing is ever sent, so this returns when the sender is dropped.
        let _ = dropped.await;
    } else {
        opened.send(Status::FailedPrecondition, b"the node was removed from its cluster");
    }
    store.close().await;
}
