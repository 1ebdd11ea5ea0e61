//! The time axis that all drawings of a report share.

use super::svg::{Drawing, step};

/// Horizontal time axis.
pub(super) struct Axis {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) left: f64,
    pub(super) width: f64,
}

impl Axis {
    pub(super) fn x(&self, time: u64) -> f64 {
        let span = self.to.saturating_sub(self.from).max(1) as f64;
        let time = time.clamp(self.from, self.to) - self.from;
        self.left + time as f64 / span * self.width
    }

    /// Draws labelled grid lines between `top` and `bottom`.
    pub(super) fn marks(&self, drawing: &mut Drawing, top: f64, bottom: f64, unit: (f64, &str)) {
        let span = self.to.saturating_sub(self.from).max(1) as f64 / unit.0;
        let start = self.from as f64 / unit.0;
        let step = step(span, self.width / 70.0);
        let mut mark = (start / step).ceil() * step;
        while mark <= start + span {
            let x = self.left + (mark - start) / span * self.width;
            drawing.line("grid", (x, top), (x, bottom));
            let digits = if step < 1.0 { 1 } else { 0 };
            drawing.text("middle", (x, bottom + 14.0), &format!("{mark:.digits$} {}", unit.1));
            mark += step;
        }
    }
}
