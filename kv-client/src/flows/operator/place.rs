//! Places at which a list of flows can go on.

use std::fmt;
use std::str::FromStr;

use super::info::FoundFlow;

/// Place in the list of all flows. Its text is for later requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowPlace {
    pub(crate) has_ended: bool,
    pub(crate) id: String,
}

impl FlowPlace {
    pub(crate) fn of(flow: &FoundFlow) -> Self {
        Self { has_ended: flow.info.ended_ms.is_some(), id: flow.info.id.clone() }
    }
}

impl fmt::Display for FlowPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", if self.has_ended { "ended" } else { "active" }, self.id)
    }
}

impl FromStr for FlowPlace {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (has_ended, id) = match text.split_once('/') {
            Some(("active", id)) => (false, id),
            Some(("ended", id)) => (true, id),
            _ => return Err(format!("`{text}` is not the place of a flow, as an earlier page named it")),
        };
        Ok(Self { has_ended, id: id.to_owned() })
    }
}
