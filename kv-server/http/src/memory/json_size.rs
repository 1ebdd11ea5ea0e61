//! Size of a JSON text once it is decoded, which is measured before anything is allocated for it. Two bytes
//! of text can become hundreds of bytes of memory.

/// Maximum depth of arrays and objects, as in `serde_json`.
const DEPTH_MAX: usize = 128;

/// Numbers of the parts of a JSON text. If the text is not valid, they cover all that a decoder reads of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JsonSize {
    /// Elements of all arrays.
    pub(crate) elements: usize,
    /// Members of all objects.
    pub(crate) members: usize,
    /// Arrays and objects that are not empty.
    pub(crate) containers: usize,
}

/// Error of a text with more than [`DEPTH_MAX`] levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooDeep;

impl JsonSize {
    pub(crate) fn of(text: &[u8]) -> Result<Self, TooDeep> {
        let mut size = Self::default();
        // For each open container, whether it is an array.
        let mut open: Vec<bool> = Vec::new();
        let mut has_just_opened = false;
        let mut rest = text;
        while let Some((&byte, after)) = rest.split_first() {
            rest = after;
            if byte.is_ascii_whitespace() {
                continue;
            }
            let is_first = has_just_opened && !matches!(byte, b']' | b'}');
            size.containers += usize::from(is_first);
            if is_first || byte == b',' {
                match open.last() {
                    Some(true) => size.elements += 1,
                    Some(false) => size.members += 1,
                    None => {}
                }
            }
            has_just_opened = matches!(byte, b'[' | b'{');
            match byte {
                b'[' | b'{' if open.len() == DEPTH_MAX => return Err(TooDeep),
                b'[' | b'{' => open.push(byte == b'['),
                b']' | b'}' => drop(open.pop()),
                b'"' => rest = after_string(rest),
                _ => {}
            }
        }
        Ok(size)
    }
}

/// Returns the text after the string whose opening quote came before `text`.
fn after_string(mut text: &[u8]) -> &[u8] {
    loop {
        text = match text {
            [] => return text,
            [b'"', rest @ ..] => return rest,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_counted_at_all_levels_but_not_in_strings() {
        let text = br#"{"a": [ {}, [ ], "[,\",]\\", [1, {"b": 2}] ], "c": null}"#;
        assert_eq!(JsonSize::of(text), Ok(JsonSize { elements: 6, members: 3, containers: 4 }));
        assert_eq!(JsonSize::of(&[b'['; DEPTH_MAX + 1]), Err(TooDeep));
    }
}
