//! Sizes as people write them.

/// Parses a size in bytes: a number, with or without a unit that is a power of 1000 (`500MB`) or 1024
/// (`512MiB`, `512M`).
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let factor = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units_of_1000_or_1024() {
        for (text, bytes) in
            [("1000000000", 1_000_000_000), ("500MB", 500_000_000), ("512m", 512 << 20), (" 2 GiB ", 2 << 30)]
        {
            assert_eq!(parse(text), Some(bytes), "{text}");
        }
        for text in ["", "much", "KiB", "1.5GB", "-1", "500 M B", "99999999999GB"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
