//! Lanes of the nodes. The upper half of a lane shows when the node led, and the lower half its faults.

use super::axis::Axis;
use super::svg::Drawing;
use crate::chronicle::{Chronicle, NodeState};

const BAR: f64 = 15.0;
const LANE: f64 = 2.0 * BAR + 7.0;
/// Estimated width of a character of a label.
const CHARACTER: f64 = 5.8;

pub(super) fn height(chronicle: &Chronicle) -> f64 {
    chronicle.nodes.len() as f64 * LANE
}

pub(super) fn draw(drawing: &mut Drawing, axis: &Axis, chronicle: &Chronicle, top: f64) {
    for (lane, node) in (0..).zip(&chronicle.nodes) {
        let top = top + f64::from(lane) * LANE;
        drawing.text("start", (2.0, top + BAR + 4.0), &format!("node {node}"));
        drawing.rect("lane", (axis.left, top), (axis.width, 2.0 * BAR), "");

        for span in chronicle.spans.iter().filter(|span| span.node == *node) {
            let (class, y) = match span.state {
                NodeState::Leader => ("leader", top),
                NodeState::LinksCut => ("links", top + BAR),
                NodeState::Impaired => ("impaired", top + BAR),
                NodeState::CutOff => ("cut", top + BAR),
                NodeState::Down => ("down", top + BAR),
            };
            let x = axis.x(span.from);
            let width = axis.x(span.to) - x;
            let title = format!("{}, {} to {}", span.label, seconds(span.from), seconds(span.to));
            drawing.rect(&format!("state {class}"), (x, y), (width, BAR), &title);

            // The last word of a label has the term, or the other nodes.
            let mut labels = [span.label.as_str()]
                .into_iter()
                .chain(span.label.rsplit(' ').next().filter(|word| word.starts_with(char::is_numeric)));
            if let Some(label) = labels.find(|label| label.len() as f64 * CHARACTER + 4.0 < width) {
                drawing.text("start", (x + 3.0, y + BAR - 4.0), label);
            }
        }
    }
}

pub(super) fn seconds(nanoseconds: u64) -> String {
    format!("{:.2} s", nanoseconds as f64 / 1e9)
}
