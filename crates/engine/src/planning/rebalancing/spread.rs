//! Measures how unevenly one quantity is spread over the servers.

/// Beyond this deviation the cost grows only linearly. Otherwise a server with one huge stream, which no move can
/// even out, would lose all its other streams.
const QUADRATIC_RANGE: f64 = 0.5;

/// The mean of a quantity, and the range around it that counts as even.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spread {
    mean: f64,
    /// The unit of deviations: the mean, unless that is very small.
    scale: f64,
    tolerance: f64,
}

impl Spread {
    pub(super) fn new(values: impl ExactSizeIterator<Item = u64>, scale_min: u64, tolerance: f64) -> Self {
        let count = values.len().max(1) as f64;
        let mean = values.sum::<u64>() as f64 / count;
        Self { mean, scale: mean.max(scale_min as f64), tolerance }
    }

    pub(super) fn mean(&self) -> f64 {
        self.mean
    }

    /// An amount in the unit of deviations.
    pub(super) fn relative(&self, amount: u64) -> f64 {
        amount as f64 / self.scale
    }

    fn deviation(&self, value: u64) -> f64 {
        (value as f64 - self.mean) / self.scale
    }

    /// Whether shifting `amount` brings two servers closer together, of which one is outside the tolerance.
    pub(super) fn calls_for(&self, from: u64, to: u64, amount: u64) -> bool {
        from > to + amount && (self.deviation(from) > self.tolerance || self.deviation(to) < -self.tolerance)
    }

    /// How much that shift lowers the imbalance, which is the sum of all servers' costs. Negative if it raises it.
    pub(super) fn gain(&self, from: u64, to: u64, amount: u64) -> f64 {
        self.cost(from) + self.cost(to) - self.cost(from - amount) - self.cost(to + amount)
    }

    /// The pseudo-Huber loss, which is close to the square for small deviations.
    fn cost(&self, value: u64) -> f64 {
        let ratio = self.deviation(value) / QUADRATIC_RANGE;
        2.0 * QUADRATIC_RANGE * QUADRATIC_RANGE * ((1.0 + ratio * ratio).sqrt() - 1.0)
    }
}
