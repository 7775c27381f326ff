//! [`IfBlocked`]: whether a request may wait on the node.

/// What a request does if it meets a lock, an empty budget or another delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfBlocked {
    /// It waits. The client sent it alone, so it delays no other request.
    Wait,
    /// It fails with `Deferred`, at once or after a short wait, and the client resends it alone. A
    /// batch has one response, so a request that waited would delay the rest of its batch.
    Defer,
}

impl IfBlocked {
    /// Returns the rule for a batch of this many requests.
    pub fn in_batch_of(requests: usize) -> Self {
        if requests == 1 { Self::Wait } else { Self::Defer }
    }
}
