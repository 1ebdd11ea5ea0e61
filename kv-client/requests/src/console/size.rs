//! Sizes as people write them.

use parse_size::{Config, UnitSystem};

/// Parses a size in bytes: a number, with or without a unit that is a power of 1000 (`500MB`) or 1024
/// (`1.5GiB`, `512Mi`, `512M`). A fraction needs a unit, and is rounded to whole bytes.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim();
    if text.contains('.') && !text.contains(|it: char| "kmgtKMGT".contains(it)) {
        return None;
    }
    // A letter alone is a power of 1024, as for Docker and systemd.
    let system = if text.ends_with(['b', 'B']) { UnitSystem::Decimal } else { UnitSystem::Binary };
    Config::new().with_unit_system(system).parse_size(text).ok()
}

/// Returns a size for people, in a form that [`parse`] reads.
pub fn text(bytes: u64) -> String {
    for (unit, name) in [(1_u64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")] {
        if bytes >= unit {
            return format!("{:.1} {name}", bytes as f64 / unit as f64);
        }
    }
    format!("{bytes} B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units_of_1000_or_1024() {
        for (text, bytes) in [
            ("1000000000", 1_000_000_000),
            ("500MB", 500_000_000),
            ("512m", 512 << 20),
            (" 2 GiB ", 2 << 30),
            ("1.5 GiB", 3 << 29),
            ("512Mi", 512 << 20),
            ("4.1MB", 4_100_000),
            ("0.5Ti", 1 << 39),
        ] {
            assert_eq!(parse(text), Some(bytes), "{text}");
        }
        for text in ["", "much", "KiB", "1.5", "1,5GB", "1.2.3MB", ".GB", "-1", "500 M B", "99999999999GB"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
