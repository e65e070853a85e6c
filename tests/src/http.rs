//! The test kit's HTTP client.

pub use pillion_test_kit::http::{Answer, request};
