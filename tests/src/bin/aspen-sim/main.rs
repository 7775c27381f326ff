//! The simulator's command line: `cargo sim --help`.
//!
//! Out of scope: the simulation itself (`aspen_tests::sim`) and sweeps (`aspen_tests::sweep`).

// The futures of a simulated run nest deeper than the default limit of 128.
#![recursion_limit = "256"]

#[cfg(madsim)]
mod release;

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    eprintln!("this build does not include the simulator; run `make sim`");
    std::process::ExitCode::from(2)
}

#[cfg(madsim)]
fn main() -> std::process::ExitCode {
    simulator::main()
}

#[cfg(madsim)]
mod simulator {
    use std::num::NonZeroUsize;
    use std::path::PathBuf;
    use std::process::ExitCode;
    use std::sync::Arc;
    use std::time::Duration;
    use std::{env, fs, thread};

    use aspen_core::bug::{self, Bug};
    use aspen_tests::lifecycle::{Action, Sequence};
    use aspen_tests::sim::components;
    use aspen_tests::sim::{FaultKind, Plan, Report, Scenario, Workload, run, run_seed};
    use aspen_tests::sweep::{Run, Summary, Sweep, SweepReport, headline, prepare, scratch};
    use clap::{Args, Parser, Subcommand};

    /// Run deterministic simulations of whole clusters
    #[derive(Parser)]
    #[command(name = "aspen-sim")]
    struct Cli {
        #[command(subcommand)]
        command: Command,
    }

    #[derive(Subcommand)]
    enum Command {
        /// Run one seed and print its trace
        Run {
            /// Print a JSON summary instead of the trace
            #[arg(long)]
            brief: bool,
            /// Write the trace to this file
            #[arg(long)]
            trace: Option<PathBuf>,
            #[command(flatten)]
            options: Options,
            /// The seed
            seed: u64,
        },
        /// Run many seeds in separate processes; fail if any seed fails
        Sweep {
            /// The number of seeds
            #[arg(long, default_value_t = 100)]
            seeds: u64,
            /// The first seed
            #[arg(long, default_value_t = 1)]
            from: u64,
            /// Number of concurrent processes [default: one per core]
            #[arg(long)]
            jobs: Option<NonZeroUsize>,
            /// Stop at the first failure
            #[arg(long)]
            first: bool,
            /// Write the pairs and triples of actions that the lifecycle test has covered
            #[arg(long, value_name = "FILE")]
            coverage: Option<PathBuf>,
            #[command(flatten)]
            options: Options,
        },
        /// Reduce a failing seed of the lifecycle test to a short sequence
        Shrink {
            #[command(flatten)]
            options: Options,
            /// The seed
            seed: u64,
        },
        /// Run or resume the current commit's release sweep, and write its page
        Release {
            /// The number of seeds
            #[arg(long, default_value_t = 10_000)]
            seeds: usize,
            /// Number of concurrent processes [default: one per core]
            #[arg(long)]
            jobs: Option<NonZeroUsize>,
            /// Stop at the first failure
            #[arg(long)]
            first: bool,
        },
        /// Build and compile the components for `--components`
        Prepare {
            /// The directory to write
            directory: PathBuf,
        },
    }

    #[derive(Args, Clone, Default)]
    struct Options {
        /// Inject a bug: ack-before-sync, stale-read, ... (`aspen_core::bug`)
        #[arg(long)]
        bug: Option<String>,
        /// Run only this workload; may be repeated
        #[arg(long)]
        workload: Vec<String>,
        /// Inject only this fault; may be repeated
        #[arg(long)]
        fault: Vec<String>,
        /// Whether the shard count changes [default: by the seed, unless a workload or fault is
        /// given]
        #[arg(long)]
        reshards: Option<bool>,
        /// Fraction of messages to drop; up to 0.05 also during the final checks
        #[arg(long)]
        loss: Option<f64>,
        /// Use a wide-area network with this round trip
        #[arg(long, value_name = "MS")]
        round_trip: Option<u64>,
        /// Apply the round trip only to the links of this node
        #[arg(long, value_name = "NODE", requires = "round_trip")]
        far_node: Option<u8>,
        /// Use a wide-area network whose links carry this many bytes per second
        #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
        bandwidth: Option<u64>,
        /// Use a wide-area network in which clients cannot reach this many nodes
        #[arg(long, value_name = "NODES")]
        hidden: Option<u8>,
        /// Number of shards
        #[arg(long)]
        shards: Option<u16>,
        /// Number of nodes
        #[arg(long, value_parser = clap::value_parser!(u8).range(3..=7))]
        nodes: Option<u8>,
        /// Run only the register workload, without faults, to measure the simulator's speed
        #[arg(long)]
        registers: bool,
        /// Run a scenario from `sim/scenario.rs`, such as `hostile`, instead of random faults
        #[arg(long)]
        scenario: Option<String>,
        /// Draw the lifecycle test's steps only from these actions, such as `grow,restore`
        #[arg(long, value_delimiter = ',', value_parser = Action::named, requires = "scenario")]
        actions: Vec<Action>,
        /// Run these steps of the lifecycle test, such as `shrink:0+4000,restore:1+0`
        #[arg(long, requires = "scenario")]
        steps: Option<Sequence>,
        /// Use the components that `prepare` wrote to this directory
        #[arg(long)]
        components: Option<PathBuf>,
    }

    pub fn main() -> ExitCode {
        // To see node logs for a failing run, use `RUST_LOG=info cargo sim run 7`. Logging changes
        // hash map order, so it may change the run.
        if env::var_os("RUST_LOG").is_some() {
            let filter = tracing_subscriber::EnvFilter::from_default_env();
            let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
            log.with_writer(std::io::stderr).init();
        }
        let done = match Cli::parse().command {
            Command::Run { brief, trace, options, seed } => run_one(seed, brief, trace, &options),
            Command::Sweep { seeds, from, jobs, first, coverage, options } => {
                sweep(from..from + seeds, processes(jobs), first, coverage, &options)
            }
            Command::Shrink { options, seed } => shrink(seed, &options),
            Command::Release { seeds, jobs, first } => {
                crate::release::sweep(seeds, processes(jobs), first).map(|swept| print(&swept))
            }
            Command::Prepare { directory } => {
                components::prepare(&directory).map(|()| true).map_err(Into::into)
            }
        };
        match done {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("aspen-sim: {error}");
                ExitCode::from(2)
            }
        }
    }

    type Done = Result<bool, Box<dyn std::error::Error>>;

    fn run_one(seed: u64, brief: bool, trace: Option<PathBuf>, options: &Options) -> Done {
        let plan = options.plan(seed)?;
        let directory = scratch()?;
        let prepared = options.prepared(&directory)?;
        let components = components::load(&prepared, directory.path()).map_err(|error| {
            format!("{}: {error}; create it with `cargo sim prepare`", prepared.display())
        });
        let components = Arc::new(components?);
        if let Some(injected) = plan.bug {
            bug::inject(injected);
        }
        let place = directory.path().to_path_buf();
        let report = run_seed(seed, !brief, move |trace| async move {
            run(plan, &place, components, trace).await
        });
        if let Some(path) = trace {
            fs::write(path, &report.trace)?;
        }
        let summary = summary(seed, &report);
        match brief {
            true => println!("{}", serde_json::to_string(&summary)?),
            false => println!(
                "seed {seed} passes: {} s simulated in {} ms, {} messages, trace {}",
                summary.simulated_ms / 1_000,
                summary.real_ms,
                summary.messages,
                summary.trace
            ),
        }
        Ok(true)
    }

    fn summary(seed: u64, report: &Report) -> Summary {
        let fault = |(fault, count): (&FaultKind, &u64)| (format!("{fault:?}"), *count);
        Summary {
            seed,
            trace: format!("{:016x}", seahash::hash(report.trace.as_bytes())),
            messages: report.messages,
            simulated_ms: report.simulated.as_millis() as u64,
            real_ms: report.real.as_millis() as u64,
            faults: report.faults.iter().map(fault).collect(),
            actions: report.actions.clone(),
        }
    }

    fn processes(jobs: Option<NonZeroUsize>) -> usize {
        jobs.or(thread::available_parallelism().ok()).map_or(1, usize::from)
    }

    fn sweep(
        seeds: std::ops::Range<u64>,
        jobs: usize,
        first: bool,
        coverage: Option<PathBuf>,
        options: &Options,
    ) -> Done {
        options.plan(seeds.start)?;
        let directory = scratch()?;
        let sweep = Sweep {
            program: env::current_exe()?,
            components: options.prepared(&directory)?,
            runs: seeds.map(|seed| Run { seed, options: options.args().join(" ") }).collect(),
            jobs,
            stops_at_failure: first,
            is_shown: true,
        };
        let swept = sweep.run(&|_, _| {});
        if let Some(path) = coverage {
            fs::write(path, swept.coverage.list())?;
        }
        Ok(print(&swept))
    }

    fn shrink(seed: u64, options: &Options) -> Done {
        let plan = options.plan(seed)?;
        if plan.scenario != Some(Scenario::Lifecycle) {
            return Err("only the steps of `--scenario lifecycle` can be shrunk".into());
        }
        let directory = scratch()?;
        let sweep = Sweep {
            program: env::current_exe()?,
            components: options.prepared(&directory)?,
            runs: vec![],
            jobs: 1,
            stops_at_failure: true,
            is_shown: true,
        };
        let options = Options { actions: vec![], steps: None, ..options.clone() };
        let run = Run { seed, options: options.args().join(" ") };
        let Some((_, failure)) = sweep.shrink(&run, plan.steps) else {
            return Err(format!("seed {seed} passes").into());
        };
        println!("{}\n  replay: {}", headline(&failure.what), failure.run.replay());
        Ok(true)
    }

    /// Prints the results, and returns true if every seed passed.
    fn print(swept: &SweepReport) -> bool {
        let SweepReport { passed, failures, sum, coverage, took } = swept;
        for failure in failures {
            println!("seed {} FAILS: {}", failure.run.seed, headline(&failure.what));
            println!("  replay: {}", failure.run.replay());
            if failure.run.options.contains("lifecycle") {
                println!("  shrink: cargo sim shrink {} {}", failure.run.seed, failure.run.options);
            }
        }
        let hours = sum.simulated_ms as f64 / 3.6e6;
        let speed = sum.simulated_ms as f64 / sum.real_ms.max(1) as f64;
        println!(
            "{passed} seeds passed, {} failed, in {:.0} s: {hours:.2} simulated hours, {:.1} \
             simulated s per second per process, {} messages",
            failures.len(),
            took.as_secs_f64(),
            speed,
            sum.messages
        );
        if !coverage.is_empty() {
            println!("covered {coverage}");
        }
        let total: u64 = sum.faults.values().sum();
        println!("{total} faults:");
        for (fault, count) in &sum.faults {
            println!("  {fault:<16} {count:>8}");
        }
        failures.is_empty()
    }

    impl Options {
        /// Returns the directory of the components, after building them in `scratch` if necessary.
        fn prepared(&self, scratch: &tempfile::TempDir) -> std::io::Result<PathBuf> {
            if let Some(directory) = &self.components {
                return Ok(directory.clone());
            }
            let directory = scratch.path().join("components");
            prepare(&env::current_exe()?, &directory).map(|()| directory)
        }

        fn plan(&self, seed: u64) -> Result<Plan, String> {
            let mut plan = if self.registers { Plan::registers(seed) } else { Plan::new(seed) };
            plan.bug = self.bug.as_deref().map(named_bug).transpose()?;
            plan.shards = self.shards.unwrap_or(plan.shards);
            plan.nodes = self.nodes.unwrap_or(plan.nodes);
            plan.loss = self.loss.unwrap_or(plan.loss);
            plan.lasting_loss = self.loss.unwrap_or_default();
            if !self.workload.is_empty() {
                let named = |name: &String| named(name, &Workload::ALL);
                plan.workloads = self.workload.iter().map(named).collect::<Result<_, _>>()?;
            }
            if let Some(name) = &self.scenario {
                plan.set_scenario(named(name, &Scenario::ALL)?);
            }
            if !self.actions.is_empty() {
                plan.steps = Sequence::draw(seed, &self.actions);
            }
            if let Some(steps) = &self.steps {
                plan.steps = steps.clone();
            }
            let is_open = self.workload.is_empty() && self.fault.is_empty();
            plan.reshards = self.reshards.unwrap_or(plan.reshards && is_open);
            if !self.fault.is_empty() {
                let named = |name: &String| named(name, &FaultKind::ALL);
                plan.faults = self.fault.iter().map(named).collect::<Result<_, _>>()?;
            }
            if self.round_trip.is_some() || self.bandwidth.is_some() || self.hidden.is_some() {
                let wide = plan.set_wide_area();
                wide.round_trip = self.round_trip.map_or(wide.round_trip, Duration::from_millis);
                wide.far_node = self.far_node.or(wide.far_node);
                wide.bandwidth = self.bandwidth.unwrap_or(wide.bandwidth);
                wide.hidden = self.hidden.unwrap_or(wide.hidden);
            }
            if plan.wide_area.is_some_and(|wide| wide.hidden >= plan.nodes) {
                return Err(format!("--hidden must be less than the {} nodes", plan.nodes));
            }
            Ok(plan)
        }

        /// Returns the command-line arguments that affect a run.
        fn args(&self) -> Vec<String> {
            let mut args: Vec<String> = vec![];
            let mut add = |name: &str, value: &str| args.extend([name.into(), value.into()]);
            self.bug.iter().for_each(|bug| add("--bug", bug));
            self.workload.iter().for_each(|workload| add("--workload", workload));
            self.fault.iter().for_each(|fault| add("--fault", fault));
            self.reshards.iter().for_each(|it| add("--reshards", &it.to_string()));
            self.scenario.iter().for_each(|scenario| add("--scenario", scenario));
            if !self.actions.is_empty() {
                add(
                    "--actions",
                    &Vec::from_iter(self.actions.iter().map(|it| it.name())).join(","),
                );
            }
            self.steps.iter().for_each(|steps| add("--steps", &steps.to_string()));
            self.round_trip.iter().for_each(|ms| add("--round-trip", &ms.to_string()));
            self.far_node.iter().for_each(|node| add("--far-node", &node.to_string()));
            self.bandwidth.iter().for_each(|bytes| add("--bandwidth", &bytes.to_string()));
            self.hidden.iter().for_each(|nodes| add("--hidden", &nodes.to_string()));
            if let Some(loss) = self.loss {
                args.extend(["--loss".into(), loss.to_string()]);
            }
            if let Some(shards) = self.shards {
                args.extend(["--shards".into(), shards.to_string()]);
            }
            if let Some(nodes) = self.nodes {
                args.extend(["--nodes".into(), nodes.to_string()]);
            }
            if self.registers {
                args.push("--registers".into());
            }
            args
        }
    }

    fn named_bug(name: &str) -> Result<Bug, String> {
        let found = Bug::ALL.into_iter().find(|bug| bug.name() == name);
        let known = || Bug::ALL.map(Bug::name).join(", ");
        found.ok_or_else(|| format!("no bug {name:?}; known bugs: {}", known()))
    }

    /// Returns the variant in `all` that is called `name`.
    fn named<T: Copy + std::fmt::Debug>(name: &str, all: &[T]) -> Result<T, String> {
        let found = all.iter().find(|one| format!("{one:?}").eq_ignore_ascii_case(name));
        found.copied().ok_or_else(|| format!("{name:?} is not one of {all:?}"))
    }
}
