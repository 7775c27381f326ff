//! This node's copy of the prefix budgets and their meters.
//!
//! Guarantees that an unchanged budget keeps its bucket and counters. Out of scope: fetching the
//! copy and determining a request's keys (`authorization/budgets.rs`).

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, PoisonError, RwLock};

use aspen_core::key::Pattern;
use aspen_core::protocol::BudgetUsage;

use super::usage::Meter;

/// The epoch of the copy, and the meter of each prefix.
#[derive(Default)]
pub struct Budgets(RwLock<(u64, BTreeMap<Pattern, Arc<Meter>>)>);

impl Budgets {
    /// Replaces the budgets if `epoch` is newer than the local copy.
    pub fn set(&self, epoch: u64, budgets: BTreeMap<Pattern, NonZeroU32>) {
        let mut copy = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if epoch <= copy.0 {
            return;
        }
        let with_meter = |(prefix, units): (Pattern, NonZeroU32)| {
            let budget = Some(units);
            let same = copy.1.get(&prefix).filter(|meter| meter.budget == budget).cloned();
            (prefix, same.unwrap_or_else(|| Arc::new(Meter::new(budget))))
        };
        *copy = (epoch, budgets.into_iter().map(with_meter).collect());
    }

    /// Returns the meters of the prefixes that `is_wanted` chooses.
    pub fn meters(&self, is_wanted: impl Fn(&Pattern) -> bool) -> Vec<Arc<Meter>> {
        let copy = self.0.read().unwrap_or_else(PoisonError::into_inner);
        copy.1
            .iter()
            .filter(|(prefix, _)| is_wanted(prefix))
            .map(|(_, meter)| meter.clone())
            .collect()
    }

    /// Returns the usage of each budget.
    pub fn usage(&self) -> Vec<BudgetUsage> {
        let copy = self.0.read().unwrap_or_else(PoisonError::into_inner);
        copy.1.iter().map(|(prefix, meter)| meter.counts(prefix.clone())).collect()
    }
}
