//! The model of one timer of `examples/probe`, for the simulator and the correctness report.
//!
//! The probe appends each change and each run to a key with the timer's name:
//!
//! ```text
//! set 7 1500     run 7 is due at 1500 ms
//! ring 7 1502    it ran
//! cancel
//! ```

/// Replays the complete history of a timer, and returns the number of runs.
///
/// # Errors
/// Fails unless each run belongs to the last `set` and is not early, and each `set` that was not
/// replaced or canceled has exactly one run.
pub fn replay(history: &str) -> Result<u32, &'static str> {
    let mut pending = None;
    let mut runs = 0;
    for line in history.lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["set", id, due] => pending = Some((id, time(due)?)),
            ["cancel"] => pending = None,
            ["ring", id, at] => match pending.take() {
                Some((set, due)) if set == id && due <= time(at)? => runs += 1,
                _ => return Err("fired when it was not due"),
            },
            _ => return Err("has a corrupt line"),
        }
    }
    if pending.is_some() { Err("was lost") } else { Ok(runs) }
}

fn time(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_| "has a corrupt time")
}
