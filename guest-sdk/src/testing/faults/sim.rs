//! [`Sim`]: runs the clients of one seed, step by step.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::task::{Context, Waker};

use super::client::Client;
use super::world::{Task, World};

/// Number of steps after which a client is considered stuck.
const STEPS_MAX: u64 = 1_000_000;

/// A shard, and the clients that use it.
pub struct Sim {
    world: Rc<RefCell<World>>,
    tasks: Vec<Task>,
    clients: u8,
}

impl Sim {
    /// Creates an empty shard whose faults are determined by the seed.
    pub fn seed(seed: u64) -> Self {
        let world = Rc::new(RefCell::new(World::new(seed)));
        Self { world, tasks: vec![], clients: 0 }
    }

    /// Allows client calls to use keys with any tag; see
    /// [`Harness::cross_shard`](crate::testing::Harness::cross_shard).
    pub fn cross_shard(&mut self) {
        self.world.borrow_mut().shard.set_cross_shard();
    }

    /// Runs a call immediately and without faults, to set up or inspect the shard. The call may use
    /// keys with any tag.
    pub fn call<T, E>(&mut self, function: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        self.world.borrow_mut().shard.run_inspection(|shard| shard.call(function))
    }

    /// Registers `holds` to run after each applied call. It should read through `store` and panic
    /// if the data is invalid.
    pub fn invariant(&mut self, holds: impl Fn() + 'static) {
        self.world.borrow_mut().invariants.push(Rc::new(holds));
    }

    /// Adds a client. It starts when [`Sim::run`] is called and may only await its own calls.
    pub fn client<F: Future<Output = ()> + 'static>(&mut self, work: impl FnOnce(Client) -> F) {
        self.clients += 1;
        let client = Client::new(self.world.clone(), self.clients);
        self.tasks.push(Box::pin(work(client)));
    }

    /// Runs until all clients are done and no delayed requests remain.
    pub fn run(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        for step in 0.. {
            assert!(step < STEPS_MAX, "clients may only await calls");
            let mut world = self.world.borrow_mut();
            self.tasks.append(&mut world.late);
            if self.tasks.is_empty() {
                break;
            }
            world.jump_clock();
            let next = world.random.below(self.tasks.len() as u64) as usize;
            drop(world);
            if self.tasks[next].as_mut().poll(&mut context).is_ready() {
                drop(self.tasks.swap_remove(next));
            }
        }
    }

    /// Returns and clears the recorded steps.
    pub(super) fn take_steps(&mut self) -> Vec<String> {
        mem::take(&mut self.world.borrow_mut().steps)
    }
}
