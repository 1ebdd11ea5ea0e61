//! Helpers of the tests in `history_commands`.

use crate::support::command::Real;

/// Runs a command that must succeed, and returns what it prints.
pub(crate) async fn text_of(real: &Real, arguments: &[&str]) -> String {
    let ended = real.run(arguments).await;
    assert_eq!((ended.code, &*ended.stderr), (Some(0), ""), "{arguments:?}: {ended:?}");
    ended.text().to_owned()
}

/// Starts a node with 4,100 keys below `k/`.
pub(crate) fn with_many_keys() -> Real {
    let real = Real::start();
    let mut state = real.table.lock();
    for number in 0..4_100 {
        state.keyspace.set(number, format!("k/{number:04}").into(), Some("x".into()), None);
    }
    state.revision = 4_100;
    drop(state);
    real
}
