//! [`SmallQueue`]: a queue that mostly holds one item.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};

/// First in, first out. An item that comes to an empty queue stays inline.
///
/// A host has thousands of replicas, each with one write under way. A `VecDeque` would cost each an allocation, and a cache miss at every
/// use.
#[derive(Clone)]
pub struct SmallQueue<T> {
    /// Comes before all of `rest`.
    first: Option<T>,
    rest: VecDeque<T>,
}

impl<T> SmallQueue<T> {
    /// An empty queue.
    pub const fn new() -> Self {
        Self { first: None, rest: VecDeque::new() }
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    /// Whether there is no item.
    pub fn is_empty(&self) -> bool {
        self.first.is_none() && self.rest.is_empty()
    }

    /// Adds an item behind all others.
    #[inline]
    pub fn push_back(&mut self, item: T) {
        if self.is_empty() { self.first = Some(item) } else { self.rest.push_back(item) }
    }

    /// Adds an item before all others.
    pub fn push_front(&mut self, item: T) {
        if let Some(second) = self.first.replace(item) {
            self.rest.push_front(second);
        }
    }

    /// Takes the oldest item out.
    #[inline]
    pub fn pop_front(&mut self) -> Option<T> {
        if self.first.is_some() { self.first.take() } else { self.rest.pop_front() }
    }

    /// Takes the newest item out.
    pub fn pop_back(&mut self) -> Option<T> {
        self.rest.pop_back().or_else(|| self.first.take())
    }

    /// The oldest item.
    pub fn front(&self) -> Option<&T> {
        self.first.as_ref().or_else(|| self.rest.front())
    }

    /// The newest item.
    pub fn back(&self) -> Option<&T> {
        self.rest.back().or(self.first.as_ref())
    }

    /// The newest item.
    pub fn back_mut(&mut self) -> Option<&mut T> {
        self.rest.back_mut().or(self.first.as_mut())
    }

    /// The items, oldest first.
    pub fn items(&self) -> impl Iterator<Item = &T> {
        self.first.iter().chain(&self.rest)
    }

    /// The items, oldest first.
    pub fn items_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.first.iter_mut().chain(&mut self.rest)
    }

    /// Takes out the oldest items, at most so many.
    pub fn take(&mut self, count_max: usize) -> impl Iterator<Item = T> {
        let first = self.first.take_if(|_| count_max > 0);
        let others = self.rest.len().min(count_max - usize::from(first.is_some()));
        first.into_iter().chain(self.rest.drain(..others))
    }

    /// Keeps the items that `stays` selects.
    pub fn retain(&mut self, mut stays: impl FnMut(&T) -> bool) {
        self.first.take_if(|first| !stays(first));
        self.rest.retain(stays);
    }

    /// Frees the memory that no item needs.
    pub fn shrink_to_fit(&mut self) {
        self.rest.shrink_to_fit();
    }
}

impl<T> Default for SmallQueue<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// Of the items alone, wherever they are kept.
impl<T: Hash> Hash for SmallQueue<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.items().for_each(|item| item.hash(state));
    }
}

impl<T: fmt::Debug> fmt::Debug for SmallQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.items()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Prng;

    /// Keeps all that it is given.
    #[derive(Default)]
    struct Tape(Vec<u8>);

    impl Hasher for Tape {
        fn write(&mut self, bytes: &[u8]) {
            self.0.extend_from_slice(bytes);
        }

        fn finish(&self) -> u64 {
            self.0.len() as u64
        }
    }

    fn hashed(value: &impl Hash) -> Vec<u8> {
        let mut tape = Tape::default();
        value.hash(&mut tape);
        tape.0
    }

    #[test]
    fn it_does_what_a_deque_does() {
        let (mut queue, mut model, mut prng) = (SmallQueue::new(), VecDeque::new(), Prng(1));
        for item in 0..20_000_u64 {
            let few = prng.roll() % 3;
            match prng.roll() % 8 {
                0..=2 => ((), ()) = (queue.push_back(item), model.push_back(item)),
                3 => ((), ()) = (queue.push_front(item), model.push_front(item)),
                4 => assert_eq!(queue.pop_front(), model.pop_front()),
                5 => assert_eq!(queue.pop_back(), model.pop_back()),
                6 => assert!(queue.take(few as usize).eq(model.drain(..model.len().min(few as usize)))),
                _ => ((), ()) = (queue.retain(|it| it % 3 != few), model.retain(|it| it % 3 != few)),
            }
            assert!(queue.items().eq(&model) && queue.items_mut().eq(&mut model));
            assert_eq!((queue.len(), queue.is_empty()), (model.len(), model.is_empty()));
            assert_eq!((queue.front(), queue.back()), (model.front(), model.back()));
            assert_eq!(queue.back_mut(), model.back_mut());
            assert_eq!(hashed(&queue), hashed(&model));
        }
    }
}
