//! Script commands for timers on shard 0. A timer's call runs when entry time reaches its due
//! time.

use aspen::txn_print::print_ms;
use aspen::txn_text::parse_ms;
use aspen_core::entry::Command;
use aspen_core::function::Call;
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::state::{FirstRun, LastRun, NewTimer, Timer, TimerId, TimerPage, TimerState};

use crate::script::names::{call, key_of};
use crate::script::print::print;
use crate::script::words::{first_word, number};
use crate::script::world::World;

const SHARD: ShardId = ShardId::new(0);

const USAGE: &str = "timer NAME FUNCTION in TIME | at MS [every TIME] [of COMPONENT]";

/// `timer NAME FUNCTION in TIME | at MS [every TIME] [of COMPONENT]`
pub fn timer(world: &mut World, words: &str) -> Vec<String> {
    let (name, rest) = first_word(words);
    let (function, mut rest) = first_word(rest);
    let (mut first, mut every_ms, mut component) = (FirstRun::After(0), None, "native");
    while !rest.is_empty() {
        let (word, behind) = first_word(rest);
        let (value, behind) = first_word(behind);
        match word {
            "in" => first = FirstRun::After(parse_ms(value).expect(USAGE)),
            "at" => first = FirstRun::At(Timestamp::new(number(value, USAGE))),
            "every" => every_ms = Some(parse_ms(value).expect(USAGE)),
            "of" => component = value,
            _ => panic!("{word:?}: {USAGE}"),
        }
        rest = behind;
    }
    let call = Call { key: key_of(name), ..call(component, function) };
    let new = NewTimer { call, first, every_ms };
    print(&world.run(SHARD, Command::SetTimer(new)))
}

/// `cancel NAME`
pub fn cancel(world: &mut World, name: &str) -> Vec<String> {
    let id = TimerId { component: call("native", "").component, name: key_of(name) };
    print(&world.run(SHARD, Command::CancelTimer(id)))
}

/// Lists every timer with its next due time and its last run.
pub fn timers(world: &World) -> Vec<String> {
    let page = TimerPage::read(world.model(SHARD), &Default::default(), None);
    let lines: Vec<String> = page.expect("the model never fails").timers.iter().map(line).collect();
    if lines.is_empty() { vec!["no timers".into()] } else { lines }
}

fn line(timer: &Timer) -> String {
    let Timer { call, due, every_ms, runs, last, .. } = timer;
    let every = every_ms.map_or(" once".into(), |ms| format!(" every {}", print_ms(ms)));
    let last = last.as_ref().map_or(String::new(), |LastRun { time, ended }| match ended {
        Ok(ended) => format!(", last at {} ms: {ended:?}", time.get()),
        Err(refusal) => format!(", last at {} ms: refused: {refusal}", time.get()),
    });
    let has_failed = timer.state == TimerState::Failed;
    let due = if has_failed { "failed".into() } else { format!("due at {} ms", due.get()) };
    format!("{}: {}{every}, {due}, {runs} runs{last}", call.key, call.function)
}
