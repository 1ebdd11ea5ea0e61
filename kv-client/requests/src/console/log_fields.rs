//! Fields of log events, in the form of the subscriber's own format. Their values may come from the network, so
//! they have no control characters.

use std::fmt;

use tracing::field::Field;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{Writer, debug_fn};

use super::terminal;

/// Returns the format of the fields.
pub fn log_fields() -> impl for<'w> FormatFields<'w> + 'static {
    debug_fn(write_field).delimited(" ")
}

fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = format!("{value:?}");
    if field.name() == "message" {
        return writer.write_str(&terminal::text(value.as_bytes()));
    }
    let name = field.name().trim_start_matches("r#");
    let styles = if writer.has_ansi_escapes() { ["\x1b[3m", "\x1b[0;2m", "\x1b[0m"] } else { [""; 3] };
    let [italic, dimmed, plain] = styles;
    write!(writer, "{italic}{name}{dimmed}={plain}{}", terminal::line(value.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Log {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(text)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_name_from_the_network_does_not_control_the_terminal_that_shows_the_log() {
        let log = Log::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .with_ansi(false)
            .without_time()
            .with_target(false)
            .fmt_fields(log_fields());
        let name = "node\x1b]0;title\x07\n";
        tracing::subscriber::with_default(subscriber.finish(), || {
            tracing::warn!(id = 7, %name, text = "quoted", "lost {name}");
        });
        let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        let shown = r"node\u001b]0;title\u0007";
        assert_eq!(text, format!(" WARN lost {shown}\n id=7 name={shown}\\n text=\"quoted\"\n"));
    }
}
