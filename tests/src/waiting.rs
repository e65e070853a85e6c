//! The test kit's polling function and deadline.

pub use pillion_test_kit::{PATIENCE, wait_for};
