"""Changes a small crate in many ways, and checks which of them are reported as breaks."""

import tempfile
import unittest
from pathlib import Path

from check import breaks, rustdoc
from facts import Api

SOURCE = """
use std::time::Duration;
mod private {
    #[derive(Clone, Debug)]
    pub struct Open { pub timeout: super::Duration }
    pub struct Unnamed { pub count: u8 }
}
pub use private::Open;
pub struct Closed { pub name: String, hidden: u8 }
impl Closed {
    pub const LIMIT: usize = 1;
    pub const fn len(&self) -> usize { 0 }
    pub async fn send<T: Clone>(&self, value: T, other: impl AsRef<str>) -> Option<private::Unnamed> { None }
    #[doc(hidden)] pub fn undocumented() {}
}
impl From<Closed> for String { fn from(closed: Closed) -> String { closed.name } }
impl Iterator for Closed { type Item = u8; fn next(&mut self) -> Option<Self::Item> { None } }
pub struct Pair(pub u8, pub u8);
pub enum Choice { Plain, Tuple(u8), Named { first: u8 } }
#[non_exhaustive] #[repr(u8)] pub enum Growing { One = 1 }
pub trait Disk: Send { fn read(&self); fn sync(&self) {} }
impl Disk for u8 { fn read(&self) {} }
pub type Alias = Vec<u8>;
pub mod other { pub struct Closed(u8); }
pub fn open<W: std::io::Write>(_: W) -> Result<Closed, std::io::Error> { loop {} }
macro_rules! generate { ($name:ident) => { pub fn $name() {} } }
generate!(generated);
#[doc(hidden)] pub mod internal { pub struct Anything; }
"""

BREAKS = [
    ("pub timeout: super::Duration", "pub timeout: super::Duration, pub more: u8"),
    ("pub timeout: super::Duration", "pub timeout: super::Duration, more: u8"),
    ("pub struct Open", "#[non_exhaustive] pub struct Open"),
    ("use std::time::Duration;", "use std::time::Instant as Duration;"),
    ("Clone, Debug", "Debug"),
    ("pub use private::Open;", "pub use private::Open as Renamed;"),
    ("pub count: u8", "pub count: u16"),
    ("hidden: u8", "hidden: std::rc::Rc<u8>"),
    ("pub name", "name"),
    ("LIMIT: usize", "LIMIT: u64"),
    ("const fn len", "fn len"),
    ("len(&self)", "len(&mut self)"),
    ("len(&self)", "len(this: &Self)"),
    ("async fn", "fn"),
    ("T: Clone", "T: Copy"),
    ("impl AsRef<str>", "impl AsRef<str> + Send"),
    ("pub fn undocumented", "fn undocumented"),
    ("impl From<Closed> for String", "#[cfg(any())] impl From<Closed> for String"),
    ("Item = u8", "Item = u16"),
    ("Pair(pub u8, pub u8)", "Pair(pub u8, pub u8, u8)"),
    ("Plain,", "Plain, Another,"),
    ("Plain,", "Plain {},"),
    ("Plain,", "#[non_exhaustive] Plain,"),
    ("Tuple(u8)", "Tuple(u8, u8)"),
    ("first: u8", "first: u8, second: u8"),
    ("One = 1", "One = 2"),
    ("One = 1", "Two = 1"),
    ("Disk: Send", "Disk: Send + Sync"),
    ("fn sync(&self) {} }\nimpl Disk for u8 {", "fn sync(&self); }\nimpl Disk for u8 { fn sync(&self) {}"),
    ("fn sync(&self) {}", "fn sync(&self) {} fn each<T>(&self) {}"),
    ("Disk for u8", "Disk for u16"),
    ("Vec<u8>;", "Box<[u8]>;"),
    ("generate!(generated);", ""),
    ("io::Error", "fmt::Error"),
    ("io::Write", "fmt::Write"),
    ("Result<Closed", "Result<other::Closed"),
    ("pub fn open", '#[cfg(feature = "extra")] pub fn open'),
    ("pub use private", '#[cfg(feature = "extra")] pub use private'),
    ("impl Closed", '#[cfg(feature = "extra")] impl Closed'),
    ("impl Closed", "impl Drop for Closed { fn drop(&mut self) {} } impl Closed"),
    ("{ One = 1 }", "{ One = 1, Two(u8) }"),
    ("pub type Alias", "pub struct New { pub field: u8 } pub type Alias"),
    ("pub type Alias", "mod more { pub struct New(u8); } pub fn new(_: more::New) {} pub type Alias"),
    ("pub type Alias", "pub enum New { One } pub type Alias"),
]

ADDITIONS = [
    ("hidden: u8", "hidden: u8, pub more: u8"),
    ("One = 1", "One = 1, Two"),
    ("pub type Alias", "pub use Choice::*; pub type Alias"),
    ("Clone, Debug", "Clone, Debug, Default"),
    ("fn sync(&self) {}", "fn sync(&self) {} fn close(&self) {}"),
    ("pub type Alias", "#[non_exhaustive] pub struct New { pub field: u8 } pub type Alias"),
    ("#[doc(hidden)] pub mod internal { pub struct Anything; }", "pub mod internal {}"),
]

INVISIBLE = [
    ("private", "moved"),
    ("value: T", "renamed: T"),
    ("len(&self)", "len(self: &Closed)"),
    (
        "<W: std::io::Write>(_: W) -> Result<Closed, std::io::Error>",
        "<W>(_: W) -> Result<Closed, std::io::Error> where W: std::io::Write",
    ),
    ("hidden: u8", "hidden: u8, more: String"),
    ("pub struct Anything;", "pub enum Other { One }"),
    ("pub const fn len", "#[deprecated] pub const fn len"),
]


def facts_of(sources):
    """The facts of each source as if it were a crate. They are modules of one crate, because rustdoc starts slowly."""
    with tempfile.TemporaryDirectory() as folder:
        modules = [f"pub mod v{number} {{ {source} }}" for number, source in enumerate(sources)]
        (Path(folder) / "lib.rs").write_text("\n".join(modules))
        document = rustdoc(["--edition=2024", '--cfg=feature="extra"', f"{folder}/lib.rs"], "sample", folder)
    ids = {item["name"]: item["id"] for item in document["index"].values()}
    return [Api("sample", {"sample": {**document, "root": ids[f"v{number}"]}}).facts for number in range(len(sources))]


class Changes(unittest.TestCase):
    def check(self, changes, is_break, is_visible):
        listed, *changed = facts_of([SOURCE, *(SOURCE.replace(old, new) for old, new in changes)])
        for (old, new), found in zip(changes, changed, strict=True):
            with self.subTest(old=old, new=new):
                self.assertIn(old, SOURCE)
                self.assertEqual((any(breaks(listed, found)), found != listed), (is_break, is_visible))

    def test_breaks_are_refused(self):
        self.check(BREAKS, is_break=True, is_visible=True)

    def test_additions_need_an_update(self):
        self.check(ADDITIONS, is_break=False, is_visible=True)

    def test_private_changes_are_ignored(self):
        self.check(INVISIBLE, is_break=False, is_visible=False)


if __name__ == "__main__":
    unittest.main()
