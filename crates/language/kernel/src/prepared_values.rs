//! Caches values derived from function arguments that stay the same from row to row, such as a parsed vector.

use std::any::Any;

use bytes::Bytes;
use parking_lot::Mutex;

const CAPACITY: usize = 4;

#[derive(Debug, Default)]
pub struct PreparedValues(Mutex<Vec<(Bytes, Box<dyn Any + Send>)>>);

impl PreparedValues {
    /// Returns `prepare(argument)`. Each result type must belong to only one `prepare` function.
    pub fn get<T: Any + Send + Clone>(&self, argument: &Bytes, prepare: fn(&[u8]) -> T) -> T {
        for (known, prepared) in self.0.lock().iter() {
            if let Some(prepared) = prepared.downcast_ref::<T>()
                && (std::ptr::eq(&known[..], &argument[..]) || known == argument)
            {
                return prepared.clone();
            }
        }
        let prepared = prepare(argument);
        let mut values = self.0.lock();
        values.truncate(CAPACITY - 1);
        values.insert(0, (argument.clone(), Box::new(prepared.clone())));
        prepared
    }
}
