//! Sizes as people write them.

/// Parses a size in bytes: a number, with or without a unit that is a power of 1000 (`500MB`) or 1024
/// (`1.5GiB`, `512Mi`, `512M`). A fraction needs a unit, and is rounded down to whole bytes.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) =
        text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    let factor: u128 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => return number.parse().ok(),
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };

    // In integers, because a float would make 4.1MB one byte too small.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(factor)? / divisor).try_into().ok()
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
