//! [`Paths`]: predicts which calls will need a coordinator.
//!
//! A call first runs in apply, and is sent to a coordinator if it needs another shard. That wastes
//! a log entry for a function that usually crosses shards, so its calls skip apply, except for a
//! sample. A prediction affects only speed. The predictor is a saturating counter (Smith, "A study
//! of branch prediction strategies", 1981).

use std::collections::BTreeMap;

use aspen_core::function::Call;
use aspen_core::ids::ComponentRef;
use aspen_core::sync::Mutex;

/// The limit of a counter. In its upper half, calls skip apply.
const SCORE_MAX: u32 = 16;

/// One in this many calls tries apply regardless of the prediction.
const SAMPLE_INTERVAL: u32 = 64;

/// The functions that have recently crossed shards.
#[derive(Default)]
pub(crate) struct Paths(Mutex<BTreeMap<ComponentRef, BTreeMap<String, History>>>);

#[derive(Default)]
struct History {
    score: u32,
    calls: u32,
}

impl Paths {
    /// Returns true if a call should skip apply.
    pub(crate) fn predicts_crossing(&self, call: &Call) -> bool {
        let mut all = self.0.lock();
        all.get_mut(&call.component).and_then(|it| it.get_mut(&call.function)).is_some_and(|it| {
            it.calls = (it.calls + 1) % SAMPLE_INTERVAL;
            it.score > SCORE_MAX / 2 && it.calls != 0
        })
    }

    /// Records whether a call that tried apply needed a coordinator.
    pub(crate) fn record(&self, call: &Call, has_crossed: bool) {
        let mut all = self.0.lock();
        if has_crossed {
            let functions = all.entry(call.component.clone()).or_default();
            let history = functions.entry(call.function.clone()).or_default();
            history.score = SCORE_MAX.min(history.score + 1);
        } else if let Some(it) =
            all.get_mut(&call.component).and_then(|it| it.get_mut(&call.function))
        {
            it.score = it.score.saturating_sub(1);
        }
    }
}
