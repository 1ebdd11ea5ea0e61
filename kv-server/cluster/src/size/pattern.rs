//! Addresses of numbered members, as in `kv-{}.kv:7301`.

use std::fmt;

/// Address with `{}` in the place of the member's number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    before: String,
    after: String,
}

impl Pattern {
    /// Returns the pattern in `text`, which is split at its first `{}`; `None` if it has none.
    pub fn of(text: &str) -> Option<Self> {
        let (before, after) = text.trim().split_once("{}")?;
        Some(Self { before: before.to_owned(), after: after.to_owned() })
    }

    /// Returns the address of the member with this number.
    pub fn address(&self, number: u64) -> String {
        format!("{}{number}{}", self.before, self.after)
    }

    /// Returns the first `count` numbers with their addresses.
    pub fn members(&self, count: u64) -> Vec<(u64, String)> {
        (0..count).map(|number| (number, self.address(number))).collect()
    }

    /// Returns the number that has this address.
    pub(crate) fn number(&self, address: &str) -> Option<u64> {
        let digits = address.strip_circumfix(&self.before, &self.after)?;
        // `01` and `+1` are parts of other addresses.
        digits.parse().ok().filter(|number| self.address(*number) == address)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{{}}{}", self.before, self.after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_addresses_of_the_pattern_have_a_number() {
        let pattern = Pattern::of(" kv-{}.kv:7301 ").unwrap();
        assert_eq!(pattern.to_string(), "kv-{}.kv:7301");
        assert_eq!(pattern.number(&pattern.address(12)), Some(12));
        for other in ["kv-01.kv:7301", "kv-+1.kv:7301", "kv-.kv:7301", "kv-1.kv:7302", "kv-a-1.kv:7301"] {
            assert_eq!(pattern.number(other), None, "{other}");
        }
        assert_eq!(Pattern::of("1=kv-1.kv:7301"), None);
    }
}
