//! Conversion of arguments to keys and values.

use bytes::Bytes;

/// Key or value as an argument: anything that is `Into<Bytes>`, or a reference to a `String`, `Vec<u8>`, `Bytes`, byte
/// array, `&str` or `&[u8]`.
///
/// Pass any variable as `&key`, **even if it is a `&str` or `&[u8]` already**. Without the `&`, those two must be `'static`.
///
/// ```
/// async fn exists(client: &kv_client::Client, key: &str) -> Result<bool, kv_client::Refusal> {
///     Ok(client.get(&key).await?.value.is_some())
/// }
/// ```
///
/// The compiler infers `Marker`. Without it, the implementations for references would overlap the one for `Into<Bytes>`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a key or value",
    note = "pass a `String`, `Vec<u8>` or `Bytes`, a reference to one, or a string literal"
)]
pub trait IntoBytes<Marker> {
    /// Returns the bytes, which are copied if they are borrowed.
    fn into_bytes(self) -> Bytes;
}

/// Marker of the types that are `Into<Bytes>`.
#[derive(Debug)]
pub enum Owned {}

/// Marker of references.
#[derive(Debug)]
pub enum Borrowed {}

impl<T: Into<Bytes>> IntoBytes<Owned> for T {
    fn into_bytes(self) -> Bytes {
        self.into()
    }
}

// The types are listed, because `&impl AsRef<[u8]>` would be ambiguous for a caller's type whose reference is `Into<Bytes>`.
impl IntoBytes<Borrowed> for &Bytes {
    fn into_bytes(self) -> Bytes {
        self.clone()
    }
}

impl IntoBytes<Borrowed> for &String {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self.as_bytes())
    }
}

impl IntoBytes<Borrowed> for &&str {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self.as_bytes())
    }
}

impl IntoBytes<Borrowed> for &Vec<u8> {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl IntoBytes<Borrowed> for &&[u8] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl<const N: usize> IntoBytes<Borrowed> for &[u8; N] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}
