//! Rows of the result in Markdown, and their comparison with an earlier result.

use std::fmt;

use crate::callgrind::Work;
use crate::doors::{Door, Request};
use crate::nodes::Receiver;

pub const HEAD: &str = "| at | door | request | callers | instructions | allocations | clock reads | system calls | wake-ups |\n\
                        | --- | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: |";
/// Factor by which the instructions of a row may exceed the recorded ones.
const GROWTH_MAX: f64 = 1.05;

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
pub struct Cost {
    pub load: Load,
    pub work: Work,
    pub wake_ups: f64,
}

impl Cost {
    /// Fails with a sentence if this row is missing in `record`, or has grown too much since.
    pub fn check(&self, record: &str) -> Result<(), String> {
        let name = self.load.words().join(" | ");
        let row = record.lines().find_map(|line| line.strip_prefix(&format!("| {name} | ")));
        let recorded: f64 = row
            .and_then(|row| row.split(' ').next()?.parse().ok())
            .ok_or_else(|| format!("{name}: this row is not recorded"))?;
        if self.work.instructions > recorded * GROWTH_MAX {
            return Err(format!("{name}: {:.0} instructions instead of {recorded}", self.work.instructions));
        }
        Ok(())
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Work { instructions, allocations, clock_reads, system_calls } = self.work;
        write!(f, "| {} | {instructions:.0} ", self.load.words().join(" | "))?;
        write!(f, "| {allocations:.0} | {clock_reads:.0} | {system_calls:.1} | {:.1} |", self.wake_ups)
    }
}
