//! Measurements and their summaries: medians over rounds, never a mean.

use kv_bench::median::median;
use serde::Serialize;

use crate::contestant::Contestant;
use crate::life::Moment;
use crate::load::{Cell, Measurement};

/// Maximum processor use of other processes in a valid measurement, in percent of a core.
pub const FOREIGN_CPU_MAX: f64 = 10.0;

/// One load on one contestant.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    pub contestant: Contestant,
    pub round: usize,
    #[serde(flatten)]
    pub cell: Cell,
    #[serde(flatten)]
    pub measurement: Measurement,
}

impl Sample {
    fn is_clean(&self) -> bool {
        self.measurement.foreign_cpu_percent <= FOREIGN_CPU_MAX
    }
}

/// One measurement in the life of a contestant's cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Event {
    pub contestant: Contestant,
    pub round: usize,
    pub moment: Moment,
    /// `None` if the awaited event did not happen.
    pub value: Option<f64>,
}

/// Error outside of the loads.
#[derive(Clone, Debug, Serialize)]
pub struct Incident {
    pub contestant: Contestant,
    pub round: usize,
    /// Whether the error ended the contestant's round.
    pub is_fatal: bool,
    pub what: String,
}

/// Measured quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    OpsPerSecond,
    P50Ms,
    P99Ms,
    NodesCpuUs,
    ClientCpuUs,
    WrittenBytes,
    ResidentMb,
}

impl Measure {
    fn of(self, measurement: &Measurement) -> f64 {
        match self {
            Self::OpsPerSecond => measurement.ops_per_s,
            Self::P50Ms => measurement.p50_us as f64 / 1e3,
            Self::P99Ms => measurement.p99_us as f64 / 1e3,
            Self::NodesCpuUs => measurement.nodes_cpu_us,
            Self::ClientCpuUs => measurement.client_cpu_us,
            Self::WrittenBytes => measurement.written_bytes,
            Self::ResidentMb => measurement.resident_mb,
        }
    }
}

/// Median with its reliability.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figure {
    pub value: f64,
    /// Set if every round was disturbed, so the median includes disturbed ones.
    pub is_disturbed: bool,
}

/// All measurements of a run.
#[derive(Debug, Default, Serialize)]
pub struct Samples {
    pub loads: Vec<Sample>,
    pub events: Vec<Event>,
    /// Errors outside of the loads.
    pub incidents: Vec<Incident>,
}

impl Samples {
    /// Returns the median over the undisturbed rounds, or over all rounds if there is none.
    pub fn median(&self, contestant: Contestant, cell: Cell, measure: Measure) -> Option<Figure> {
        let rounds = self.rounds(contestant, cell);
        figure(rounds.map(|sample| (measure.of(&sample.measurement), sample.is_clean())))
    }

    /// Returns the median of the ratios within each round, since a disturbance affects both sides of a ratio.
    pub fn ratio(&self, one: Contestant, other: Contestant, cell: Cell, measure: Measure) -> Option<Figure> {
        figure(self.rounds(one, cell).filter_map(|sample| {
            let of_other = self.rounds(other, cell).find(|other| other.round == sample.round)?;
            let divisor = measure.of(&of_other.measurement);
            let ratio = measure.of(&sample.measurement) / divisor;
            (divisor > 0.0).then(|| (ratio, sample.is_clean() && of_other.is_clean()))
        }))
    }

    /// Returns the median of a measurement; infinite if the event mostly did not happen.
    pub fn moment(&self, contestant: Contestant, moment: Moment) -> Option<f64> {
        let events =
            self.events.iter().filter(|event| (event.contestant, event.moment) == (contestant, moment));
        median(events.map(|event| event.value.unwrap_or(f64::INFINITY)).collect())
    }

    fn rounds(&self, contestant: Contestant, cell: Cell) -> impl Iterator<Item = &Sample> {
        self.loads.iter().filter(move |sample| sample.contestant == contestant && sample.cell == cell)
    }
}

fn figure(values: impl Iterator<Item = (f64, bool)>) -> Option<Figure> {
    let (clean, disturbed): (Vec<_>, Vec<_>) = values.partition(|(_, is_clean)| *is_clean);
    let is_disturbed = clean.is_empty();
    let chosen = if is_disturbed { disturbed } else { clean };
    let value = median(chosen.into_iter().map(|(value, _)| value).collect())?;
    Some(Figure { value, is_disturbed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Op;

    const CELL: Cell = Cell { op: Op::Put, clients: 1, value_size: 256, keys: 10, nodes: 3 };

    fn sample(contestant: Contestant, round: usize, ops_per_s: f64, foreign_cpu_percent: f64) -> Sample {
        let measurement = Measurement {
            ops: 1,
            ops_per_s,
            p50_us: 1,
            p99_us: 1,
            p999_us: 1,
            max_us: 1,
            errors: 0,
            misses: 0,
            error: None,
            nodes_cpu_us: 0.0,
            client_cpu_us: 0.0,
            written_bytes: 0.0,
            resident_mb: 0.0,
            foreign_cpu_percent,
            leader_moved: false,
        };
        Sample { contestant, round, cell: CELL, measurement }
    }

    #[test]
    fn disturbed_rounds_count_only_when_there_is_no_other() {
        let (ours, etcd) = (Contestant::Ours, Contestant::Etcd);
        let loads = vec![sample(ours, 0, 10.0, 50.0), sample(ours, 1, 30.0, 0.0), sample(etcd, 0, 10.0, 0.0)];
        let mut samples = Samples { loads, ..Samples::default() };
        let median = samples.median(ours, CELL, Measure::OpsPerSecond);
        assert_eq!(median, Some(Figure { value: 30.0, is_disturbed: false }));
        // Only round 0 has both samples, and it was disturbed.
        let ratio = samples.ratio(ours, etcd, CELL, Measure::OpsPerSecond);
        assert_eq!(ratio, Some(Figure { value: 1.0, is_disturbed: true }));
        samples.loads.push(sample(etcd, 1, 10.0, 0.0));
        let ratio = samples.ratio(ours, etcd, CELL, Measure::OpsPerSecond);
        assert_eq!(ratio, Some(Figure { value: 3.0, is_disturbed: false }));
    }

    #[test]
    fn what_did_not_happen_took_for_ever() {
        let event = |value| Event { contestant: Contestant::Nats, round: 0, moment: Moment::KillMs, value };
        let events = vec![event(None), event(Some(3.0)), event(None)];
        let samples = Samples { events, ..Samples::default() };
        assert_eq!(samples.moment(Contestant::Nats, Moment::KillMs), Some(f64::INFINITY));
        assert_eq!(samples.moment(Contestant::Nats, Moment::StopMs), None);
    }
}
