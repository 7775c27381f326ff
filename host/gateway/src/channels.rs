//! [`Channels`]: the live queries of a session, as notifications.
//!
//! Nothing is queued here. A subscription holds only its latest result, and the session takes one
//! only when it has written the previous one, so a slow listener skips results.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use aspen_client::{Error, QueryReply, Subscription};
use aspen_core::sync::Mutex;
use futures::stream::{self, BoxStream, StreamExt};
use serde_json::json;

use crate::error::{Result, SqlError};
use crate::json;
use crate::limits::CHANNELS_MAX;

/// The pause before a channel's first notification. Some drivers, such as asyncpg, register their
/// callback only after `LISTEN` has completed, and discard what arrives together with its reply.
const FIRST_NOTIFICATION_DELAY: Duration = Duration::from_millis(50);

/// The last payload of a channel whose query has been rejected.
const ENDED: &str = r#"{"ended":true}"#;

/// The names and the payloads of the channels. The channel that was served last is at the back.
/// The mutex is never locked. It makes a session `Sync`, although a stream is not.
#[derive(Default)]
pub struct Channels(Mutex<VecDeque<(String, BoxStream<'static, String>)>>);

impl Channels {
    /// Adds a channel, or replaces its query.
    pub fn listen(
        &mut self,
        name: &str,
        first: std::result::Result<QueryReply, Error>,
        rest: Subscription,
    ) -> Result<()> {
        self.unlisten(Some(name));
        if self.0.get_mut().len() == CHANNELS_MAX {
            return Err(SqlError::too_many("channels", CHANNELS_MAX));
        }
        let first = stream::once(async {
            tokio::time::sleep(FIRST_NOTIFICATION_DELAY).await;
            first
        });
        self.0.get_mut().push_back((name.into(), first.chain(rest).map(payload).boxed()));
        Ok(())
    }

    /// Removes a channel, or all channels.
    pub fn unlisten(&mut self, name: Option<&str>) {
        self.0.get_mut().retain(|(channel, _)| name.is_some_and(|name| name != channel));
    }

    /// Waits for a notification, and returns its channel and payload. Cancel safe.
    pub async fn next(&mut self) -> (String, String) {
        let channels = self.0.get_mut();
        poll_fn(|context| {
            for _ in 0..channels.len() {
                let Some((name, mut payloads)) = channels.pop_front() else { break };
                match payloads.poll_next_unpin(context) {
                    Poll::Pending => channels.push_back((name, payloads)),
                    Poll::Ready(None) => return Poll::Ready((name, ENDED.into())),
                    Poll::Ready(Some(payload)) => {
                        channels.push_back((name.clone(), payloads));
                        return Poll::Ready((name, payload));
                    }
                }
            }
            Poll::Pending
        })
        .await
    }
}

fn payload(result: std::result::Result<QueryReply, Error>) -> String {
    match result {
        Ok(QueryReply { value, .. }) => {
            format!(r#"{{"value":{}}}"#, value.as_ref().map_or("null".into(), json::text))
        }
        Err(error) => {
            let detail = error.payload().map_or("null".into(), json::text);
            let SqlError { code, message, .. } = error.into();
            let message = json!(message);
            format!(r#"{{"error":{{"code":"{code}","message":{message},"detail":{detail}}}}}"#)
        }
    }
}
