//! Messages to systemd, for units with `Type=notify` (see sd_notify(3)).

use std::os::unix::net::UnixDatagram;

use crate::platform::socket_address;

/// Reports that the start is complete.
pub(crate) fn ready() {
    send("READY=1");
}

/// Asks for another minute for the start.
#[cfg(feature = "http")]
pub(crate) fn still_starting() {
    send("EXTEND_TIMEOUT_USEC=60000000");
}

/// Reports that the node has begun to stop.
pub(crate) fn stopping() {
    send("STOPPING=1");
}

fn send(message: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    let sent = UnixDatagram::unbound().and_then(|socket| {
        // A supervisor that does not read must not block the node.
        socket.set_nonblocking(true)?;
        socket.send_to_addr(message.as_bytes(), &socket_address(&name)?)
    });
    if let Err(error) = sent {
        tracing::warn!(%error, socket = %name.display(), "systemd was not told {message}");
    }
}
