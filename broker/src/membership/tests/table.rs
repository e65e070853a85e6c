//! Interning, which lets a state of the model be a few small numbers that are cheap to copy and to hash.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::rc::Rc;

/// A multiplicative hash. The standard one would take most of a search's time in a debug build.
#[derive(Default)]
pub(super) struct FastHasher(u64);

pub(super) type FastHash = BuildHasherDefault<FastHasher>;

impl Hasher for FastHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(value as u64);
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(value as u64);
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write_u64(&mut self, value: u64) {
        let mixed = (self.0 ^ value ^ 0x243f_6a88_85a3_08d3).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 29);
    }
}

/// An index into a [`Table`].
pub(super) type Id = u32;

pub(super) struct Table<T> {
    items: Vec<Rc<T>>,
    /// Absent where equal values need no equal ids.
    ids: Option<HashMap<Rc<T>, Id, FastHash>>,
}

impl<T: Clone + Eq + Hash> Table<T> {
    pub(super) fn new(is_shared: bool) -> Self {
        Self { items: Vec::new(), ids: is_shared.then(HashMap::default) }
    }

    pub(super) fn add(&mut self, item: T) -> Id {
        let (item, next) = (Rc::new(item), self.items.len() as Id);
        let id = self.ids.as_mut().map_or(next, |ids| *ids.entry(item.clone()).or_insert(next));
        if id == next {
            self.items.push(item);
        }
        id
    }

    pub(super) fn get(&self, id: Id) -> &T {
        &self.items[id as usize]
    }

    /// Changes an item, in place unless others may share it.
    pub(super) fn change<R>(&mut self, id: Id, change: impl FnOnce(&mut T) -> R) -> (Id, R) {
        if self.ids.is_none() {
            return (id, change(Rc::make_mut(&mut self.items[id as usize])));
        }
        let mut item = self.get(id).clone();
        let result = change(&mut item);
        (self.add(item), result)
    }
}
