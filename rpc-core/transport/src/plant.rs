//! Deliberate bugs, which show that the tests for faults can fail.
//!
//! They exist only with the feature `plant`, which no manifest of the workspace enables. The variable
//! `KV_PLANT` then selects one of them. Each bug is one line at the place of the mistake, and nothing without
//! the feature.

/// Known mistake that can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bug {
    /// Value of `KV_PLANT` that selects the bug.
    pub name: &'static str,
    /// Description of the mistake, in one sentence.
    pub mistake: &'static str,
}

impl Bug {
    /// Creates a bug with this name.
    pub const fn new(name: &'static str, mistake: &'static str) -> Self {
        Self { name, mistake }
    }

    /// Returns true if this bug is planted.
    #[cfg(feature = "plant")]
    pub fn is_planted(&self) -> bool {
        static PLANTED: std::sync::OnceLock<Option<std::ffi::OsString>> = std::sync::OnceLock::new();
        PLANTED
            .get_or_init(|| std::env::var_os(VARIABLE))
            .as_ref()
            .is_some_and(|planted| planted == self.name)
    }

    /// Returns false: without the feature, no bug is planted.
    #[cfg(not(feature = "plant"))]
    pub const fn is_planted(&self) -> bool {
        false
    }
}

/// True if bugs can be planted in this build.
pub const ENABLED: bool = cfg!(feature = "plant");

/// Environment variable that selects the bug.
pub const VARIABLE: &str = "KV_PLANT";

/// Returns the version of a program of this build: `package`, with a warning that bugs can be planted in it.
#[cfg(feature = "plant")]
pub fn version(package: &'static str) -> &'static str {
    static VERSION: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    VERSION.get_or_init(|| format!("{package} WITH PLANTED BUGS"))
}

/// Returns the version of a program of this build: `package`.
#[cfg(not(feature = "plant"))]
pub const fn version(package: &'static str) -> &'static str {
    package
}

/// The bugs of this crate.
pub const BUGS: [Bug; 2] = [CHECKSUM_IGNORED, ANSWER_MISMATCHED];

pub(crate) const CHECKSUM_IGNORED: Bug =
    Bug::new("checksum-ignored", "without encryption, a packet is taken whatever its checksum says");
pub(crate) const ANSWER_MISMATCHED: Bug =
    Bug::new("answer-mismatched", "an answer that comes late is given to the oldest call that is open");
/// Bugs that only middleboxes reveal.
#[doc(hidden)]
pub const PATH_BUGS: [Bug; 3] = [BATCHES_FOR_EVER, NO_RETURN_PATH, PORT_FOR_EVER];
pub(crate) const BATCHES_FOR_EVER: Bug =
    Bug::new("batches-for-ever", "datagrams are sent in batches even if no batch arrives");
#[doc(hidden)]
pub const NO_RETURN_PATH: Bug =
    Bug::new("no-return-path", "a member is only called at its address, although its own calls arrive");
#[doc(hidden)]
pub const PORT_FOR_EVER: Bug =
    Bug::new("port-for-ever", "a client keeps its source port when a node is silent");
/// Bug that only copies of a process reveal.
#[doc(hidden)]
pub const ANSWER_OF_COPY: Bug =
    Bug::new("answer-of-copy", "a copy of a client takes the answer to another copy's call for its own");
