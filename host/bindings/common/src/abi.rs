//! The C interface between a client library and the embedded store's library.
//!
//! Each library has its own runtime, and they exchange only the bytes of the wire protocol.
//! Guarantees that memory is freed by the library that allocated it, and that every [`Reply`] is
//! delivered exactly once, even after a panic. Neither library may be unloaded.
//!
//! ```text
//! client                                          store
//! aspen_embedded_version()                   -->  must equal VERSION
//! aspen_embedded_open(path, opened, closed)  -->  store handle; opened(the node's address)
//! aspen_embedded_request(store, body, reply) -->  request handle; reply(the response)
//! drop the request handle                    -->  cancels the request
//! drop the store handle                      -->  shuts down; closed()
//! ```
//!
//! Out of scope: compatibility between releases. Only [`VersionFn`] must never change.

#![allow(unsafe_code, reason = "defines a C interface")]

use std::ffi::{c_char, c_void};
use std::marker::PhantomData;
use std::mem::ManuallyDrop;

use bytes::Bytes;
use tokio_real::sync::oneshot;

/// The release and the revision of this interface, as a C string. Increment the revision whenever a
/// type in this file changes.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (interface 1)\0");

/// Returns the library's [`VERSION`].
pub type VersionFn = extern "C" fn() -> *const c_char;

/// Starts to open a store. `closed` is delivered once the directory has been released.
pub type OpenFn = extern "C" fn(path: Slice, shards: u16, opened: Reply, closed: Reply) -> Handle;

/// Starts a request. `store` must come from the same library's [`OpenFn`].
pub type RequestFn = unsafe extern "C" fn(store: &Handle, body: Slice, reply: Reply) -> Handle;

/// The outcome of an operation. The bytes that accompany a failure are its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    Ok,
    InvalidArgument,
    FailedPrecondition,
    /// The operation was canceled or panicked.
    Abandoned,
    /// The store has closed after an earlier panic.
    Panicked,
}

/// Borrowed bytes.
#[repr(C)]
pub struct Slice<'a> {
    start: *const u8,
    length: usize,
    lifetime: PhantomData<&'a [u8]>,
}

impl<'a> Slice<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Slice { start: bytes.as_ptr(), length: bytes.len(), lifetime: PhantomData }
    }

    pub fn get(&self) -> &'a [u8] {
        // SAFETY: the fields come from a slice with this lifetime.
        unsafe { std::slice::from_raw_parts(self.start, self.length) }
    }
}

/// An owned object, together with its destructor in the library that created it.
#[repr(C)]
pub struct Handle {
    object: *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
}

// SAFETY: `Handle::new` requires an object that is `Send` and `Sync`.
unsafe impl Send for Handle {}
// SAFETY: as above.
unsafe impl Sync for Handle {}

impl Handle {
    pub fn new<T: Send + Sync + 'static>(object: T) -> Handle {
        unsafe extern "C" fn free<T>(object: *mut c_void) {
            // SAFETY: the pointer is the box that `new` created.
            drop(unsafe { Box::from_raw(object.cast::<T>()) });
        }
        Handle { object: Box::into_raw(Box::new(object)).cast(), free: free::<T> }
    }

    /// Returns the object.
    ///
    /// # Safety
    /// The calling library must have created this handle from a `T`.
    pub unsafe fn get<T>(&self) -> &T {
        // SAFETY: the caller guarantees the type, and the object lives as long as the handle.
        unsafe { &*self.object.cast() }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: this is the only call of the object's destructor.
        unsafe { (self.free)(self.object) }
    }
}

/// The sending end of a one-shot channel. Dropping it delivers [`Status::Abandoned`].
#[repr(C)]
pub struct Reply {
    sender: *mut c_void,
    deliver: unsafe extern "C" fn(*mut c_void, Status, Slice),
}

/// The receiving end of a [`Reply`]. It stays in the library that created it.
pub type Receiver = oneshot::Receiver<(Status, Bytes)>;

// SAFETY: the pointer owns a `oneshot::Sender`, which is `Send`.
unsafe impl Send for Reply {}

impl Reply {
    pub fn channel() -> (Reply, Receiver) {
        unsafe extern "C" fn deliver(sender: *mut c_void, status: Status, bytes: Slice) {
            // SAFETY: the pointer is the box that `channel` created.
            let sender: Box<oneshot::Sender<(Status, Bytes)>> =
                unsafe { Box::from_raw(sender.cast()) };
            // Sending fails if the caller has stopped waiting.
            let _ = sender.send((status, Bytes::copy_from_slice(bytes.get())));
        }
        let (sender, receiver) = oneshot::channel();
        (Reply { sender: Box::into_raw(Box::new(sender)).cast(), deliver }, receiver)
    }

    pub fn send(self, status: Status, bytes: &[u8]) {
        let this = ManuallyDrop::new(self);
        // SAFETY: `drop` will not run, so this is the only delivery.
        unsafe { (this.deliver)(this.sender, status, Slice::new(bytes)) }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        let message = Slice::new(b"the embedded store stopped unexpectedly");
        // SAFETY: `send` was not called, so this is the only delivery.
        unsafe { (self.deliver)(self.sender, Status::Abandoned, message) }
    }
}
