//! [`Histogram`]: a distribution of values in bounded memory.

use serde::{Deserialize, Serialize};

/// A histogram with four buckets per power of two, accurate to 25%. The layout follows HdrHistogram
/// (hdrhistogram.org), with one fewer significant digit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// The count for each bucket; trailing empty buckets are omitted. The first four buckets hold
    /// the values 0 to 3. After that, bucket n starts at `(4 + n % 4) << (n / 4 - 1)`.
    counts: Vec<u64>,
    sum: u64,
}

impl Histogram {
    /// Records a value in the histogram.
    pub fn count(&mut self, value: u64) {
        let bucket = match value.checked_ilog2() {
            None | Some(0 | 1) => value as usize,
            Some(power) => 4 * (power as usize - 1) + (value >> (power - 2)) as usize % 4,
        };
        if self.counts.len() <= bucket {
            self.counts.resize(bucket + 1, 0);
        }
        self.counts[bucket] += 1;
        self.sum = self.sum.saturating_add(value);
    }

    /// Adds the counts of another histogram.
    pub fn add(&mut self, other: &Self) {
        if self.counts.len() < other.counts.len() {
            self.counts.resize(other.counts.len(), 0);
        }
        self.counts.iter_mut().zip(&other.counts).for_each(|(here, there)| *here += there);
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// Returns the values that were counted since `before`, an earlier state of this histogram.
    pub fn since(&self, before: &Self) -> Self {
        let earlier = before.counts.iter().copied().chain(std::iter::repeat(0));
        let counts = self.counts.iter().zip(earlier).map(|(now, then)| now.saturating_sub(then));
        Self { counts: counts.collect(), sum: self.sum.saturating_sub(before.sum) }
    }

    /// Returns the number of values counted.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of all values.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns the number of values below two to the power of `power`. `power` must be at least 2.
    pub fn below(&self, power: u32) -> u64 {
        let buckets = 4 * (power as usize - 1);
        self.counts.iter().take(buckets).sum()
    }

    /// Returns the mean, rounded down, or 0 if the histogram is empty.
    pub fn mean(&self) -> u64 {
        self.sum.checked_div(self.total()).unwrap_or(0)
    }

    /// Returns the upper bound of the bucket that contains this quantile, or 0 if the histogram is
    /// empty. `permille` gives the quantile in thousandths, from 0 to 1,000.
    pub fn quantile(&self, permille: u64) -> u64 {
        let wanted = (self.total() * permille).div_ceil(1000);
        let mut seen = 0;
        let at = self.counts.iter().position(|count| {
            seen += count;
            seen >= wanted && seen > 0
        });
        match at {
            None => 0,
            Some(bucket @ 0..4) => bucket as u64,
            Some(bucket) => {
                let power = bucket as u32 / 4 - 1;
                let step = bucket as u64 % 4;
                (5 + step).checked_shl(power).map_or(u64::MAX, |end| end.wrapping_sub(1))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_is_accurate_to_25_percent() {
        for value in (0..2_000).chain([1 << 40, u64::MAX - 1, u64::MAX]) {
            let mut seen = Histogram::default();
            seen.count(value);
            let found = seen.quantile(500);
            assert!(found >= value && found - value <= value / 4, "{value}: {found}");
            assert_eq!((seen.total(), seen.mean()), (1, value));
            let below = (2..64).all(|power| seen.below(power) == u64::from(value < 1 << power));
            assert!(below, "{value}");
        }
    }

    #[test]
    fn quantile_covers_all_samples() {
        let mut seen = Histogram::default();
        assert_eq!((seen.quantile(990), seen.mean()), (0, 0));
        (0..90).for_each(|_| seen.count(2));
        let mut slow = Histogram::default();
        (0..10).for_each(|_| slow.count(1_000));
        seen.add(&slow);
        let found = [0, 500, 900, 901, 1_000].map(|permille| seen.quantile(permille));
        assert_eq!(found, [2, 2, 2, 1_023, 1_023]);
        assert_eq!((seen.total(), seen.mean()), (100, 101));
        let before = seen.clone();
        seen.add(&slow);
        assert_eq!(seen.since(&before), slow);
    }
}
