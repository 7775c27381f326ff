//! Checks stored register histories for linearizability with porcupine-rs, one key at a time.
//!
//! Usage: `aspen-porcupine HISTORY...`. Exits with 0 if every key is linearizable, 1 if one is not,
//! and 2 if there is no verdict. Shares no code with Aspen, and ignores versions and revisions.
//! Checking keys separately is exact because linearizability is local (Herlihy and Wing, 1990).

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use serde::Deserialize;

/// The time limit for one key. The search is exponential in the worst case.
const SEARCH_MAX: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    ExitCode::from(run().unwrap_or_else(|error| {
        eprintln!("{error}\nusage: aspen-porcupine HISTORY...");
        2
    }))
}

/// A line of a history; see tests/src/history/transaction.rs.
#[derive(Deserialize)]
struct Transaction {
    invoked: i64,
    completed: i64,
    outcome: Outcome,
    operations: Vec<Step>,
}

#[derive(Deserialize)]
enum Outcome {
    Committed {},
    Aborted,
    Unknown,
}

#[derive(Deserialize)]
enum Step {
    Get { key: String, found: Option<Record> },
    Scan { start: String, end: String, found: Vec<(String, Record)> },
    Set { key: String, value: String },
    Delete { key: String },
}

#[derive(Deserialize)]
struct Record {
    value: String,
}

#[derive(Clone, Debug)]
enum Register {
    Read(Option<String>),
    Write(Option<String>),
}

impl Model for Register {
    type State = Option<String>;
    type Op = Register;
    type Metadata = ();

    fn init() -> Self::State {
        None
    }

    fn step(state: &Self::State, operation: &Register) -> (bool, Self::State) {
        match operation {
            Register::Read(value) => (value == state, state.clone()),
            Register::Write(value) => (true, value.clone()),
        }
    }
}

fn run() -> Result<u8, Box<dyn Error>> {
    let (mut good, mut bad, mut undecided) = (0, vec![], 0);
    for path in std::env::args().skip(1) {
        let text = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
        for (key, history) in by_key(&text)? {
            // Not the `_info` variant: see findings/porcupine-timeout-is-illegal.sh.
            match check_operations_timeout(&history, SEARCH_MAX) {
                CheckResult::Ok => good += 1,
                CheckResult::Illegal => bad.push(key),
                CheckResult::Unknown => undecided += 1,
            }
        }
    }
    println!("{good} keys linearizable, {} not linearizable, {undecided} undecided", bad.len());
    bad.iter().for_each(|key| println!("not linearizable: {key}"));
    Ok(match (good, bad.len(), undecided) {
        (1.., 0, 0) => 0,
        (_, 1.., _) => 1,
        _ => 2,
    })
}

fn by_key(text: &str) -> serde_json::Result<BTreeMap<String, Vec<Operation<Register>>>> {
    let mut keys = BTreeMap::<String, Vec<_>>::new();
    for line in text.lines().skip(1) {
        let Transaction { invoked, completed, outcome, operations } = serde_json::from_str(line)?;
        let return_time = match outcome {
            Outcome::Committed {} => completed,
            // The write may take effect at any later time. After every read, it has no effect.
            Outcome::Unknown => i64::MAX,
            Outcome::Aborted => continue,
        };
        for step in operations {
            let accesses = match step {
                Step::Get { key, found } => vec![(key, Register::Read(found.map(|it| it.value)))],
                Step::Set { key, value } => vec![(key, Register::Write(Some(value)))],
                Step::Delete { key } => vec![(key, Register::Write(None))],
                Step::Scan { start, end, found } => {
                    let absent = keys.range(start..end).map(|(key, _)| (key.clone(), None));
                    let mut all: BTreeMap<_, _> = absent.collect();
                    all.extend(found.into_iter().map(|(key, it)| (key, Some(it.value))));
                    all.into_iter().map(|(key, value)| (key, Register::Read(value))).collect()
                }
            };
            for (key, op) in accesses {
                let (call_time, client_id, metadata) = (invoked, None, None);
                let operation = Operation { client_id, call_time, return_time, op, metadata };
                keys.entry(key).or_default().push(operation);
            }
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    const OK: &str = r#"{"Committed":{"revisions":{}}}"#;
    const SET: &str = r#"{"Set":{"key":"k","value":"a"}}"#;
    const FOUND: &str = r#"{"Get":{"key":"k","found":{"value":"a"}}}"#;
    const ABSENT: &str = r#"{"Get":{"key":"k","found":null}}"#;

    /// Checks operations that run one after another.
    fn accepts(steps: &[(&str, &str)]) -> bool {
        let line = |(at, (outcome, step)): (i32, &(&str, &str))| {
            let times = format!(r#""invoked":{at}0,"completed":{at}1"#);
            format!("\n{{{times},\"outcome\":{outcome},\"operations\":[{step}]}}")
        };
        let text: String = (1..).zip(steps).map(line).collect();
        porcupine_rs::check_operations(&super::by_key(&text).unwrap()["k"])
    }

    #[test]
    fn acknowledged_write_must_be_read() {
        assert!(accepts(&[(OK, SET), (OK, FOUND)]));
        assert!(!accepts(&[(OK, SET), (OK, ABSENT)]));
        assert!(!accepts(&[(OK, SET), (OK, r#"{"Scan":{"start":"a","end":"z","found":[]}}"#)]));
        assert!(!accepts(&[(OK, SET), (OK, r#"{"Delete":{"key":"k"}}"#), (OK, FOUND)]));
    }

    #[test]
    fn failed_write_must_not_be_read() {
        assert!(!accepts(&[("\"Aborted\"", SET), (OK, FOUND)]));
    }

    #[test]
    fn unknown_write_applies_late_or_never_but_is_not_undone() {
        let unknown = ("\"Unknown\"", SET);
        assert!(accepts(&[unknown, (OK, ABSENT)]));
        assert!(accepts(&[unknown, (OK, ABSENT), (OK, FOUND)]));
        assert!(!accepts(&[unknown, (OK, FOUND), (OK, ABSENT)]));
        assert!(!accepts(&[(OK, FOUND), unknown]));
    }
}
