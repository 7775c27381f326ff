//! Formats outcomes as script output.

use aspen::txn_print::{print_outcome, print_results};
use aspen_core::entry::Outcome;
use aspen_core::refusal::Refusal;
use aspen_core::transaction::Transact;
use aspen_core::two_phase::{Branch, Decision, PartVote, Vote};

/// Formats an outcome as one line, or several lines for a conflict.
pub fn print(outcome: &Outcome) -> Vec<String> {
    let line = match outcome {
        Outcome::SessionOpened { session } => format!("session {}", session.get()),
        Outcome::Refused(refusal) => format!("refused: {refusal}"),
        Outcome::Ticked => "nothing is due".into(),
        Outcome::Prepared(vote) => return print_vote(vote),
        Outcome::Decided(decision, _) => print_decision(decision),
        Outcome::Finished => "finished".into(),
        Outcome::CatalogChanged { version, .. } => format!("catalog version {}", version.get()),
        Outcome::TimerSet { due } => format!("due at {} ms", due.get()),
        Outcome::TimerChanged { existed: true } => "ended".into(),
        Outcome::TimerChanged { existed: false } => "no such timer".into(),
        Outcome::Returned { revision, writes, .. } => {
            format!("returned with {writes} writes at revision {}", revision.get())
        }
        Outcome::Aborted { .. } => "returned an error".into(),
        Outcome::Faulted { fault, .. } => format!("failed: {fault}"),
        other => return print_outcome(&Transact::default(), other),
    };
    vec![line]
}

fn print_vote(vote: &Vote) -> Vec<String> {
    let print_part = |part: &PartVote| match part.clone() {
        PartVote::Yes { reads_hold, .. } => {
            let reads = if reads_hold { "" } else { ", reads do not hold" };
            vec![format!("votes yes, prepare {}{reads}", vote.prepare_id)]
        }
        PartVote::Conflict { revision, conflicts } => {
            print(&Outcome::Conflict { revision, conflicts })
        }
        PartVote::Locked(by, _) => print(&Outcome::Refused(Refusal::Locked { by })),
        PartVote::Refused(refusal) => print(&Outcome::Refused(refusal)),
        PartVote::Stale | PartVote::Deferred => vec!["votes no".into()],
    };
    vote.parts.iter().flat_map(print_part).collect()
}

/// Formats a decision, including the chosen branch and the prepares that it commits.
pub fn print_decision(decision: &Decision) -> String {
    let Decision::Commit { branches, prepare_ids, time } = decision else {
        return "decided: abort".into();
    };
    let branch = match branches[0].expect("the only member commits") {
        Branch::Then => "then",
        Branch::Otherwise => "else",
    };
    let counts: Vec<String> =
        prepare_ids.iter().map(|(shard, prepare_id)| format!("{shard} {prepare_id}")).collect();
    let time = time.get();
    format!("decided: commit {branch} at {time} ms, with prepares of {}", counts.join(", "))
}

/// Formats the result of a cross-shard transaction as the client sees it.
pub fn print_response(transact: &Transact, outcome: &Outcome) -> Vec<String> {
    match outcome {
        Outcome::Committed { succeeded, results, .. } => {
            let branch = if *succeeded { "committed" } else { "committed its else" };
            print_results(&Default::default(), transact, *succeeded, results)
                .chain([branch.to_string()])
                .collect()
        }
        other => print_outcome(transact, other),
    }
}
