//! [`Embedded`]: a store in the library of the optional `aspen-embedded` package.
//!
//! The store appears to the client as a [`Transport`] to a single node. Guarantees that a library
//! of another version is rejected before it is used. Out of scope: finding the library.

#![allow(unsafe_code, reason = "calls into a shared library")]

use std::ffi::CStr;
use std::mem::ManuallyDrop;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_client::{Client, Error, ErrorKind, Options};
use aspen_core::error_text::text_of;
use aspen_net::{BoxFuture, NetError, NoReplyCause, PeerAddr, Purpose, Transport};
use bytes::Bytes;
use libloading::Library;
use tokio_real::time::timeout;

use crate::abi::{Handle, OpenFn, Receiver, Reply, RequestFn, Slice, Status, VERSION, VersionFn};

/// An open store. Dropping it closes the store in the background.
pub struct Embedded {
    client: Client,
    store: Arc<Handle>,
    closed: Receiver,
}

impl Embedded {
    /// Opens a store. If the caller cancels, the store finishes opening and is then closed.
    pub async fn open(library: &Path, directory: &Path, shards: u16) -> Result<Embedded, Error> {
        let (open, request) = load(library)?;
        let ((on_open, opened), (on_close, closed)) = (Reply::channel(), Reply::channel());
        let directory = directory.as_os_str().as_bytes();
        let store = Arc::new(open(Slice::new(directory), shards, on_open, on_close));
        let (status, text) = opened.await.map_err(internal)?;
        let text = String::from_utf8_lossy(&text).into_owned();
        let node: PeerAddr = match status {
            Status::Ok => text.parse().map_err(internal),
            Status::InvalidArgument => Err(Error::new(ErrorKind::InvalidArgument, text)),
            Status::FailedPrecondition => Err(Error::new(ErrorKind::FailedPrecondition, text)),
            Status::Abandoned | Status::Panicked => Err(internal(text)),
        }?;
        let transport =
            LibraryTransport { node, store: Arc::downgrade(&store), request, checks: 0.into() };
        let client = Client::with_transport(Arc::new(transport), vec![node], Options::default());
        Ok(Embedded { client: client.await?, store, closed })
    }

    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Closes the client and the store, and waits until the directory is released.
    pub async fn close(self) {
        self.client.close().await;
        drop(self.store);
        // The only failure is a panic, which has already been reported.
        let _ = self.closed.await;
    }
}

fn internal(error: impl ToString) -> Error {
    Error::new(ErrorKind::Internal, error.to_string())
}

/// Loads the library for the lifetime of the process, because its threads never exit.
fn load(path: &Path) -> Result<(OpenFn, RequestFn), Error> {
    let expected = VERSION.trim_end_matches('\0');
    let unusable = |reason: String| {
        let text = format!(
            "cannot load the embedded store from {}: {reason}; install version {expected} of the \
             aspen-embedded package for this platform",
            path.display()
        );
        Error::new(ErrorKind::FailedPrecondition, text)
    };
    let failed = |error: libloading::Error| unusable(text_of(&error));
    // SAFETY: an installed package is trusted like any other code of the application. The version
    // function is the same in all releases, and its result determines the other signatures.
    unsafe {
        let library = ManuallyDrop::new(Library::new(path).map_err(failed)?);
        let version = library.get::<VersionFn>("aspen_embedded_version").map_err(failed)?;
        let found = CStr::from_ptr(version()).to_string_lossy();
        if found != expected {
            return Err(unusable(format!("its version is {found}")));
        }
        let open = library.get::<OpenFn>("aspen_embedded_open").map_err(failed)?;
        let request = library.get::<RequestFn>("aspen_embedded_request").map_err(failed)?;
        Ok((*open, *request))
    }
}

struct LibraryTransport {
    node: PeerAddr,
    /// Weak, so that clones of the client do not keep the store open.
    store: Weak<Handle>,
    request: RequestFn,
    /// The number of liveness checks so far.
    checks: AtomicU64,
}

impl Transport for LibraryTransport {
    fn local(&self) -> PeerAddr {
        self.node
    }

    fn request(
        &self,
        to: &PeerAddr,
        _: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let peer = *to;
        let is_local = to.id == self.node.id;
        let store = self.store.clone();
        let request = self.request;
        Box::pin(async move {
            let (reply, response) = Reply::channel();
            let _cancel_on_drop = {
                let store = store.upgrade().filter(|_| is_local).ok_or(NetError::Closed)?;
                // SAFETY: the handle and the function come from the same library.
                unsafe { request(&store, Slice::new(&body), reply) }
            };
            match timeout(deadline, response).await {
                Ok(Ok((Status::Ok, response))) => Ok(response),
                Ok(Ok((Status::Panicked, _))) => Err(NetError::Panicked),
                Ok(_) => Err(NetError::Unanswered { peer, cause: NoReplyCause::HandlerFailed }),
                Err(_) => Err(NetError::Deadline { peer, after: deadline, sent: true }),
            }
        })
    }

    fn packets_from(&self, _: &PeerAddr, _: Purpose) -> u64 {
        // The node is always reachable, so report a new packet on every check.
        self.checks.fetch_add(1, Ordering::Relaxed)
    }
}
