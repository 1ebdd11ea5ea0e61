//! The decision to bootstrap, join or resume, for the program that runs the node. It is internal, and may change.

pub use crate::bootstrap::decision::comparison::{Comparison, Extent};
pub use crate::bootstrap::decision::facts::StartupSettings;
pub use crate::bootstrap::decision::survivors::Survivors;
pub use crate::bootstrap::decision::verdict::{Absent, Decision, Join, Obstacle, OtherState, Refusal, Wait};
pub use crate::storage::ancestry::{Ancestry, Predecessor, Source};
pub use crate::storage::damaged_data::DamagedData;
pub use crate::storage::history::{History, Relation};
pub use crate::storage::identity::{Departure, Home};
