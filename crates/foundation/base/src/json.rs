//! Gives each stored type one JSON encoder and one decoder, which are compiled in the crate that defines it.
//!
//! A function that is generic over `Deserialize` compiles the whole decoder again in every crate that calls
//! it. For a table definition, each copy is several hundred kilobytes of machine code.

#[doc(hidden)]
pub use serde_json;
use serde_json::{Result, Value};

/// A type that is stored as JSON. Implement it with [`json_codec!`](crate::json_codec).
pub trait JsonCodec: Sized {
    fn to_json(&self) -> Result<Vec<u8>>;

    fn from_json(text: &[u8]) -> Result<Self>;

    /// Encodes the value as a tree. It goes through text, so that no second encoder is compiled.
    fn to_json_value(&self) -> Result<Value> {
        Value::from_json(&self.to_json()?)
    }

    /// Decodes a tree. It goes through text, so that no second decoder is compiled.
    fn from_json_value(value: &Value) -> Result<Self> {
        Self::from_json(&value.to_json()?)
    }
}

/// Implements [`JsonCodec`] for types that implement `Serialize` and `Deserialize`.
#[macro_export]
macro_rules! json_codec {
    ($($type:ty),+) => {$(
        impl $crate::JsonCodec for $type {
            #[inline(never)]
            fn to_json(&self) -> $crate::json::serde_json::Result<Vec<u8>> {
                $crate::json::serde_json::to_vec(self)
            }

            #[inline(never)]
            fn from_json(text: &[u8]) -> $crate::json::serde_json::Result<Self> {
                $crate::json::serde_json::from_slice(text)
            }
        }
    )+};
}

json_codec!(Value, u16, u64);
