//! Questions at the terminal before something that cannot be undone.

use std::io::{self, IsTerminal as _, Write as _};

use super::context::Context;
use crate::cli::Exit;

/// Returns whether there is a terminal to ask.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal()
}

/// Returns whether the answer is yes.
pub(crate) async fn ask(context: &Context, question: &str) -> bool {
    let _ = write!(io::stderr(), "{question} [y/N] ");
    // This thread must go on, to keep the connections and to notice Ctrl-C.
    let answer = context.runtime.on_thread("answer", || io::stdin().lines().next()?.ok());
    matches!(answer.await.flatten().unwrap_or_default().trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

/// Fails unless the answer is yes. Without a terminal, it names the flag that answers instead.
pub(crate) async fn confirm(context: &Context, question: &str, flag: &str) -> Result<(), Exit> {
    if !can_ask() {
        return Err(Exit::Usage.because(format_args!(
            "nothing was changed: there is no terminal to ask, and {flag} is missing"
        )));
    }
    if ask(context, question).await { Ok(()) } else { Err(Exit::NotApplied.because("nothing was changed")) }
}
