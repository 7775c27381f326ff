//! Congestion control: CUBIC (RFC 9438), optionally with BBR (draft-ietf-ccwg-bbr) for backlogs.
//!
//! CUBIC treats every loss as congestion, so 1% loss at 80 ms limits it to 0.4 MB/s. BBR tolerates
//! such loss, but suits only senders with a backlog. Given requests and replies, it can mistake
//! their rate for the path's bandwidth, and it periodically cuts its window to half of the result.
//! A new BBR model is therefore started for each backlog, and runs alongside CUBIC.
//!
//! Guarantees that the window and the pacing rate are never below CUBIC's.

use std::{
    any::Any,
    str::FromStr,
    sync::Arc,
    time::{Duration, Instant},
};

use noq_proto::RttEstimator;
use noq_proto::congestion::{
    Bbr3Config, Controller, ControllerFactory, ControllerMetrics, CubicConfig,
};

/// Shortest round-trip time at which BBR is used. On a shorter path, CUBIC recovers from a loss
/// within milliseconds and needs less CPU time.
const BBR_ROUND_TRIP_MIN: Duration = Duration::from_millis(5);

/// How long a connection keeps its BBR model after the last backlog. A model that sees only light
/// traffic underestimates the path's bandwidth.
const BBR_IDLE_MAX: Duration = Duration::from_secs(2);

/// A window is paced at this multiple of one window per round trip (RFC 9002, section 7.7).
const PACING_GAIN: f64 = 1.25;

/// The algorithm that limits a process's sending rate. Peers need not agree on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CongestionControl {
    /// BBR for bulk transfers over long paths, with CUBIC as the lower bound.
    #[default]
    Bbr,
    /// CUBIC alone, which yields more to other traffic and is slow on lossy paths.
    Cubic,
}

#[derive(Debug)]
struct BacklogBbr {
    cubic: Box<dyn Controller>,
    bbr: Option<Box<dyn Controller>>,
    /// When the sender last had more data than CUBIC allowed.
    backlog_at: Instant,
    round_trip: Duration,
    is_distant: bool,
    mtu: u16,
}

impl FromStr for CongestionControl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "bbr" => Ok(Self::Bbr),
            "cubic" => Ok(Self::Cubic),
            _ => Err("expected bbr or cubic"),
        }
    }
}

impl ControllerFactory for CongestionControl {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::new(CubicConfig::default()).build(now, mtu);
        match *self {
            Self::Cubic => cubic,
            Self::Bbr => {
                let (bbr, round_trip, is_distant) = Default::default();
                Box::new(BacklogBbr { cubic, bbr, backlog_at: now, round_trip, is_distant, mtu })
            }
        }
    }
}

impl BacklogBbr {
    fn each(&mut self, event: impl Fn(&mut dyn Controller)) {
        event(&mut *self.cubic);
        if let Some(bbr) = &mut self.bbr {
            event(&mut **bbr);
        }
    }
}

impl Controller for BacklogBbr {
    fn on_sent(&mut self, now: Instant, bytes: u64, packet: u64) {
        self.each(|it| it.on_sent(now, bytes, packet));
    }

    fn on_packet_sent(&mut self, now: Instant, bytes: u16, packet: u64) {
        self.each(|it| it.on_packet_sent(now, bytes, packet));
    }

    fn on_cwnd_limited(&mut self) {
        self.each(|it| it.on_cwnd_limited());
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        packet: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        (self.round_trip, self.is_distant) = (rtt.get(), rtt.min() >= BBR_ROUND_TRIP_MIN);
        self.each(|it| it.on_ack(now, sent, bytes, packet, app_limited, rtt));
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, last: Option<u64>) {
        self.each(|it| it.on_end_acks(now, in_flight, app_limited, last));
        if app_limited && let Some(bbr) = &mut self.bbr {
            // noq 1.4.0 either ends or begins an application-limited period in one call. Without a
            // second call, every other sample of light traffic counts as the path's bandwidth.
            bbr.on_end_acks(now, in_flight, app_limited, last);
        }
        if !self.is_distant || now.duration_since(self.backlog_at) > BBR_IDLE_MAX {
            self.bbr = None;
        }
        if self.is_distant && (!app_limited || in_flight > self.cubic.window()) {
            self.backlog_at = now;
            self.bbr.get_or_insert_with(|| Arc::new(Bbr3Config::default()).build(now, self.mtu));
        }
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        bytes: u64,
        packet: u64,
    ) {
        self.each(|it| it.on_congestion_event(now, sent, is_persistent, is_ecn, bytes, packet));
    }

    fn on_packet_lost(&mut self, bytes: u16, packet: u64, now: Instant) {
        self.each(|it| it.on_packet_lost(bytes, packet, now));
    }

    fn on_spurious_congestion_event(&mut self) {
        self.each(|it| it.on_spurious_congestion_event());
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.each(|it| it.on_mtu_update(mtu));
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(self.bbr.as_ref().map_or(0, |bbr| bbr.window()))
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.cubic.metrics();
        if let Some(bbr) = self.bbr.as_ref().filter(|bbr| bbr.window() > self.cubic.window()) {
            let floor = PACING_GAIN * self.cubic.window() as f64 / self.round_trip.as_secs_f64();
            metrics.congestion_window = bbr.window();
            metrics.pacing_rate = bbr.metrics().pacing_rate.max(Some(floor as u64));
        }
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), bbr: None, ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bbr_raises_the_window_only_during_a_backlog_on_a_long_path() {
        let started = Instant::now();
        let built = Arc::new(CongestionControl::Bbr).build(started, 1_200);
        let mut control = built.into_any().downcast::<BacklogBbr>().unwrap();
        let now = started + BBR_IDLE_MAX;
        control.on_congestion_event(now, now, false, false, 1_200, 0);
        let reduced = control.window();
        for (is_distant, app_limited, after, is_raised) in [
            (false, false, Duration::ZERO, false),
            (true, true, Duration::ZERO, false),
            (true, false, Duration::ZERO, true),
            (true, true, BBR_IDLE_MAX, true),
            (true, true, 2 * BBR_IDLE_MAX, false),
        ] {
            control.is_distant = is_distant;
            control.on_end_acks(now + after, 0, app_limited, Some(1));
            assert_eq!(control.window() > reduced, is_raised, "{app_limited} {after:?}");
        }
    }
}
