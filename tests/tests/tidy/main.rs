//! The house rules that a compiler does not know, held over the workspace's own files.
//!
//! Each module is one rule: a checker from text to complaints, a test that the workspace has none, and a test that a
//! bad snippet gets one. Invariant: the rules read only the repository's files, directly or through
//! `make` and `cargo tree`.

mod builds;
mod documents;
mod guides;
mod headers;
mod keywords;
mod layers;
mod modules;
mod names;
mod paths;
mod purity;
mod sizes;
mod terms;
mod words;
mod workspace;
