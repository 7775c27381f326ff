//! The workload derived from TPC-C, shared with the load generator for PostgreSQL.
//!
//! Guarantees that equal options give each terminal of either store the same transactions. The mix
//! and the inputs follow clauses 2 and 5.2.3 of the specification. There are no think times.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use crate::workload::{Arguments, Failure, Histogram, Options, join, spread};

pub const TPCC_OPTIONS: &str = "
for tpcc:
  --warehouses   number of warehouses [default: 4]
  --percent      share of the customers and items that were loaded [default: 100]
  --mix          standard, local (no remote transactions) or stock-level [default: local]
  --stop-file    stop once this file exists, and print the transactions and the latency per second";

const SYLLABLES: [&str; 10] =
    ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];

/// A connection to a loaded database.
pub trait Database: Clone + Send + Sync + 'static {
    /// Runs a transaction. Returns false if an order was rolled back because of an unknown item.
    fn execute(&self, it: &Transaction) -> impl Future<Output = Result<bool, Failure>> + Send;
}

pub struct Transaction {
    /// The name of the function in `examples/tpcc`.
    pub name: &'static str,
    pub warehouse: u32,
    pub district: u32,
    pub input: Input,
}

pub enum Input {
    /// Each line is an item, a supplier and a quantity.
    NewOrder {
        customer: u32,
        lines: Vec<[u32; 3]>,
    },
    Payment {
        warehouse: u32,
        district: u32,
        who: Who,
        cents: u32,
    },
    OrderStatus {
        who: Who,
    },
    Delivery {
        carrier: u32,
    },
    StockLevel {
        threshold: u32,
    },
}

pub enum Who {
    Id(u32),
    Last(String),
}

/// A generator of transactions.
#[derive(Clone)]
pub struct Terminal {
    warehouses: u32,
    percent: u32,
    mix: String,
    /// The file that ends a run with a timeline, or empty.
    stop_file: PathBuf,
    home: u32,
    counter: u64,
}

#[derive(Default)]
struct Results {
    /// For each function: its commits during the whole run, and its measured latencies.
    functions: BTreeMap<&'static str, (u64, Histogram)>,
    measured: u64,
    /// For each second after the warm-up: the transactions that ended, and their longest latency in
    /// milliseconds.
    timeline: Vec<[u64; 2]>,
    is_stopped: bool,
}

impl Terminal {
    /// Takes the options of [`TPCC_OPTIONS`].
    pub fn new(arguments: &mut Arguments) -> Option<Terminal> {
        let mix = arguments.take("--mix", String::from("local"));
        Some(Terminal {
            warehouses: arguments.take("--warehouses", 4).filter(|it| *it > 0)?,
            percent: arguments.take("--percent", 100).filter(|it| (1..=100).contains(it))?,
            mix: mix.filter(|it| ["standard", "local", "stock-level"].contains(&it.as_str()))?,
            stop_file: arguments.take("--stop-file", PathBuf::new())?,
            home: 1,
            counter: 0,
        })
    }

    /// Runs one terminal per operation in flight, and returns the results as JSON.
    pub async fn run(
        self,
        options: Options,
        connections: Vec<impl Database>,
    ) -> Result<String, Failure> {
        let warm = Instant::now() + options.warm_up;
        let results = Arc::new(Mutex::new(Results::default()));
        let each = connections.iter().cycle().take(options.in_flight).zip(0_u32..);
        let tasks = each.map(|(database, number)| {
            let counter = spread(spread(options.seed) ^ u64::from(number));
            let terminal = Terminal { home: 1 + number % self.warehouses, counter, ..self.clone() };
            terminal.work(database.clone(), warm..warm + options.time, results.clone())
        });
        join(tasks.collect()).await?;
        let results = results.lock().expect("no terminal panics");
        let functions =
            results.functions.iter().map(|(name, (commits, latencies))| match latencies.count() {
                0 => format!(r#""{name}":{{"commits":{commits}}}"#),
                _ => format!(r#""{name}":{{"commits":{commits},{}}}"#, latencies.json_fields()),
            });
        let rate = results.measured as f64 / options.time.min(warm.elapsed()).as_secs_f64();
        let timeline = if results.is_stopped {
            format!(r#","timeline":{:?}"#, results.timeline)
        } else {
            String::new()
        };
        let functions = Vec::from_iter(functions).join(",");
        Ok(format!(r#"{{"rate":{rate:.0},"functions":{{{functions}}}{timeline}}}"#))
    }

    async fn work(
        mut self,
        database: impl Database,
        measured: std::ops::Range<Instant>,
        results: Arc<Mutex<Results>>,
    ) -> Result<(), Failure> {
        while Instant::now() < measured.end {
            let started = Instant::now();
            let transaction = self.next();
            let is_committed = database.execute(&transaction).await?;
            let has_unused_item = matches!(&transaction.input, Input::NewOrder { lines, .. }
                if lines.iter().any(|[item, ..]| *item > self.items()));
            if is_committed == has_unused_item {
                return Err(format!("{} had the wrong outcome", transaction.name).into());
            }
            let mut results = results.lock().expect("no terminal panics");
            let known = results.functions.entry(transaction.name);
            let (commits, latencies) = known.or_insert_with(|| (0, Histogram::new()));
            *commits += u64::from(is_committed);
            if Instant::now() >= measured.start {
                latencies.record(started.elapsed());
            }
            results.measured += u64::from(measured.contains(&Instant::now()));
            if let Some(elapsed) = Instant::now().checked_duration_since(measured.start) {
                let second = elapsed.as_secs() as usize;
                if results.timeline.len() <= second {
                    results.timeline.resize(second + 1, [0, 0]);
                    results.is_stopped |= self.stop_file.exists();
                }
                let [count, slowest] = &mut results.timeline[second];
                *count += 1;
                *slowest = (started.elapsed().as_millis() as u64).max(*slowest);
            }
            if results.is_stopped {
                break;
            }
        }
        Ok(())
    }

    fn next(&mut self) -> Transaction {
        let district = self.uniform(1, 10);
        let draw = if self.mix == "stock-level" { 100 } else { self.uniform(1, 100) };
        let (name, input) = match draw {
            ..=45 => self.new_order(),
            46..=88 => {
                let warehouse = self.warehouse(15);
                let is_remote = warehouse != self.home;
                let district = if is_remote { self.uniform(1, 10) } else { district };
                let cents = self.uniform(100, 500_000);
                let input = Input::Payment { warehouse, district, who: self.who(), cents };
                (if is_remote { "remote-payment" } else { "payment" }, input)
            }
            89..=92 => ("order-status", Input::OrderStatus { who: self.who() }),
            93..=96 => ("delivery", Input::Delivery { carrier: self.uniform(1, 10) }),
            _ => ("stock-level", Input::StockLevel { threshold: self.uniform(10, 20) }),
        };
        Transaction { name, warehouse: self.home, district, input }
    }

    fn new_order(&mut self) -> (&'static str, Input) {
        let count = self.uniform(5, 15);
        let line = |_| [self.skewed(8191, 1, self.items()), self.warehouse(1), self.uniform(1, 10)];
        let mut lines: Vec<_> = (0..count).map(line).collect();
        if self.uniform(1, 100) == 1 {
            lines[0][0] = self.items() + 1;
        }
        lines.sort_unstable();
        let is_remote = lines.iter().any(|[_, supplier, _]| *supplier != self.home);
        let input = Input::NewOrder { customer: self.customer(), lines };
        (if is_remote { "remote-new-order" } else { "new-order" }, input)
    }

    fn items(&self) -> u32 {
        1000 * self.percent
    }

    fn customer(&mut self) -> u32 {
        self.skewed(1023, 1, 30 * self.percent)
    }

    fn who(&mut self) -> Who {
        if self.uniform(1, 100) > 60 {
            return Who::Id(self.customer());
        }
        let number = self.skewed(255, 0, 10 * self.percent - 1) as usize;
        Who::Last([100, 10, 1].map(|unit| SYLLABLES[number / unit % 10]).concat())
    }

    /// Returns the home warehouse, or with a probability of `percent` another one.
    fn warehouse(&mut self, percent: u32) -> u32 {
        if self.mix != "standard" || self.warehouses == 1 || self.uniform(1, 100) > percent {
            return self.home;
        }
        1 + (self.home + self.uniform(0, self.warehouses - 2)) % self.warehouses
    }

    /// NURand of clause 2.1.6. The constant differs from the population's as that clause requires.
    fn skewed(&mut self, mask: u32, least: u32, most: u32) -> u32 {
        ((self.uniform(0, mask) | self.uniform(least, most)) + 223) % (most - least + 1) + least
    }

    fn uniform(&mut self, least: u32, most: u32) -> u32 {
        self.counter = self.counter.wrapping_add(1);
        least + (spread(self.counter) % u64::from(most - least + 1)) as u32
    }
}
