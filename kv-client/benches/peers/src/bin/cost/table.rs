//! Rows of the result in Markdown, and their comparison with those of a baseline.

use std::fmt;

use crate::callgrind::Work;
use crate::doors::{Door, Request};
use crate::nodes::Receiver;

pub const HEAD: &str = "| at | door | request | callers | instructions | allocations | clock reads | system calls | wake-ups | instructions / baseline |\n\
                        | --- | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |";
/// Factor by which the instructions of a row may exceed those of the baseline.
pub const GROWTH_MAX: f64 = 1.03;

/// Requests of one row.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub receiver: Receiver,
    pub door: Door,
    pub request: Request,
    pub callers: u32,
}

impl Load {
    pub fn words(&self) -> [String; 4] {
        let fields: [&dyn fmt::Debug; 4] = [&self.receiver, &self.door, &self.request, &self.callers];
        fields.map(|field| format!("{field:?}").to_lowercase())
    }
}

/// Cost of one request to all nodes together, or to the client.
#[derive(Clone, Copy)]
pub struct Cost {
    pub work: Work,
    pub wake_ups: f64,
}

/// Counts of one load, in each round so far.
pub struct Row {
    pub load: Load,
    pub costs: Vec<Cost>,
    pub baseline: Vec<Cost>,
}

impl Row {
    pub fn new(load: Load) -> Self {
        Self { load, costs: Vec::new(), baseline: Vec::new() }
    }

    /// Returns the instructions as a multiple of the baseline's, if there is one.
    pub fn growth(&self) -> Option<f64> {
        Some(median(&self.costs)?.work.instructions / median(&self.baseline)?.work.instructions)
    }

    pub fn has_grown(&self) -> bool {
        self.growth().is_some_and(|growth| growth > GROWTH_MAX)
    }
}

/// Returns the round with the median of the instructions.
fn median(rounds: &[Cost]) -> Option<Cost> {
    let mut sorted = rounds.to_vec();
    sorted.sort_by(|one, other| one.work.instructions.total_cmp(&other.work.instructions));
    sorted.get(sorted.len() / 2).copied()
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Cost { work, wake_ups }) = median(&self.costs) else { return Ok(()) };
        let Work { instructions, allocations, clock_reads, system_calls } = work;
        write!(f, "| {} | {instructions:.0} ", self.load.words().join(" | "))?;
        write!(f, "| {allocations:.0} | {clock_reads:.0} | {system_calls:.1} | {wake_ups:.1} ")?;
        match self.growth() {
            Some(growth) => write!(f, "| {growth:.3} |"),
            None => write!(f, "| |"),
        }
    }
}
