//! Lanes of the nodes. The upper half of a lane shows when the node led, and the lower half its faults.

use super::axis::Axis;
use super::svg::{Drawing, text_width};
use crate::chronicle::{Chronicle, NodeState};

const LEADER_BAR: f64 = 16.0;
/// It has room for two lines.
const FAULT_BAR: f64 = 28.0;
const LANE: f64 = LEADER_BAR + FAULT_BAR + 7.0;
const LINE: f64 = 12.0;

pub(super) fn height(chronicle: &Chronicle) -> f64 {
    chronicle.nodes.len() as f64 * LANE
}

pub(super) fn draw(drawing: &mut Drawing, axis: &Axis, chronicle: &Chronicle, top: f64) {
    for (lane, node) in (0..).zip(&chronicle.nodes) {
        let top = top + f64::from(lane) * LANE;
        drawing.text("start", (2.0, top + LANE / 2.0), &format!("node {node}"));
        drawing.rect("lane", (axis.left, top), (axis.width, LEADER_BAR + FAULT_BAR), "");

        for span in chronicle.spans.iter().filter(|span| span.node == *node) {
            let class = match span.state {
                NodeState::Leader => "leader",
                NodeState::LinksCut => "links",
                NodeState::Impaired => "impaired",
                NodeState::CutOff => "cut",
                NodeState::Down => "down",
            };
            let (y, height) = if span.state == NodeState::Leader {
                (top, LEADER_BAR)
            } else {
                (top + LEADER_BAR, FAULT_BAR)
            };
            let x = axis.x(span.from);
            let width = axis.x(span.to) - x;
            let title = format!("{}, {} to {}", span.label, seconds(span.from), seconds(span.to));
            drawing.rect(&format!("state {class}"), (x, y), (width, height), &title);

            let lines = label_lines(span.state, &span.label, width - 4.0);
            let first = y + (height - lines.len() as f64 * LINE) / 2.0 + LINE - 2.0;
            for (number, line) in (0..).zip(&lines) {
                drawing.text("start", (x + 3.0, first + f64::from(number) * LINE), line);
            }
        }
    }
}

/// Returns the fullest form of a label that fits. Bare numbers say nothing, so a narrow bar has only its title.
fn label_lines(state: NodeState, label: &str, width: f64) -> Vec<String> {
    let mut forms = vec![vec![label.to_owned()]];
    if let Some((words, last)) = label.rsplit_once(' ').filter(|_| state != NodeState::Leader) {
        forms.push(vec![words.to_owned(), last.to_owned()]);
        if matches!(state, NodeState::LinksCut | NodeState::CutOff) {
            forms.push(vec![format!("× {last}")]);
        }
    }
    forms.into_iter().find(|lines| lines.iter().all(|line| text_width(line) <= width)).unwrap_or_default()
}

pub(super) fn seconds(nanoseconds: u64) -> String {
    format!("{:.2} s", nanoseconds as f64 / 1e9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_wraps_before_it_is_shortened_and_is_never_a_bare_number() {
        let shown = |width| label_lines(NodeState::CutOff, "cut from 2,3", width).join("/");
        assert_eq!([90.0, 55.0, 35.0, 25.0].map(shown), ["cut from 2,3", "cut from/2,3", "× 2,3", ""]);
        assert!(label_lines(NodeState::Leader, "term 12", 30.0).is_empty());
    }
}
