//! Tests that a method under `#[boxed_async]` behaves like an `async fn`.

use std::fmt::Display;
use std::sync::Arc;

use futures::executor::block_on;
use ilmenite_boxed_async::boxed_async;

#[boxed_async]
trait Words: Send + Sync {
    async fn first(&self, words: &[&str], fallback: Option<&str>) -> Box<dyn Display + Send>;
    async fn consume(self: Box<Self>, _guard: Arc<()>) -> usize;

    async fn longest(&self, words: &mut Vec<String>, len: &(dyn Fn(&str) -> usize + Sync)) -> Option<&str> {
        words.sort_by_key(|word| len(word));
        words.last().map(String::as_str)
    }
}

struct Counter {
    count: usize,
    _guard: Arc<()>,
}

#[boxed_async]
impl Words for Counter {
    async fn first(&self, words: &[&str], fallback: Option<&str>) -> Box<dyn Display + Send> {
        if let Some(word) = words.first().copied().or(fallback) {
            return Box::new(word.to_owned());
        }
        Box::new(self.count)
    }

    async fn consume(self: Box<Self>, _guard: Arc<()>) -> usize {
        self.count
    }
}

fn counter(guard: &Arc<()>) -> Box<dyn Words> {
    Box::new(Counter {
        count: 7,
        _guard: guard.clone(),
    })
}

#[test]
fn methods_borrow_their_arguments_and_coerce_their_results() {
    let words = counter(&Arc::new(()));
    assert_eq!(block_on(words.first(&["a", "b"], None)).to_string(), "a");
    assert_eq!(block_on(words.first(&[], None)).to_string(), "7");
    let mut list = vec!["three".to_owned(), "one".to_owned()];
    assert_eq!(block_on(words.longest(&mut list, &str::len)), Some("three"));
}

#[test]
fn future_owns_its_arguments_until_it_ends() {
    let guard = Arc::new(());
    let future = counter(&guard).consume(guard.clone());
    assert_eq!(Arc::strong_count(&guard), 3);
    assert_eq!(block_on(future), 7);
    assert_eq!(Arc::strong_count(&guard), 1);
}
