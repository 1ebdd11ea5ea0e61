//! End of a JSON object that arrives in pieces.

/// Search for the end of one object. Every byte is looked at once, however small the pieces are.
#[derive(Debug, Default)]
pub(crate) struct ObjectEnd {
    /// Number of bytes that were looked at.
    seen: usize,
    /// Number of open braces and brackets.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl ObjectEnd {
    /// Continues the search in `bytes`, which begin with the object and have grown since the last call. Returns
    /// the length of the object once it is complete.
    pub(crate) fn find(&mut self, bytes: &[u8]) -> Option<usize> {
        for byte in &bytes[self.seen..] {
            self.seen += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 0 {
                        return Some(self.seen);
                    }
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_ends_with_its_last_brace_in_whatever_pieces_it_arrives() {
        let object = br#"{"a":[{"b":"}\"}"},{}],"c\\":"["}"#;
        let text = [object, &b"{\"next\""[..]].concat();
        for size in 1..=text.len() {
            let mut end = ObjectEnd::default();
            let found = (size..=text.len()).step_by(size).find_map(|until| end.find(&text[..until]));
            let last = end.find(&text);
            assert_eq!(found.or(last), Some(object.len()), "pieces of {size} bytes");
        }
    }
}
