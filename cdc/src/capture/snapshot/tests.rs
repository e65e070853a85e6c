//! The state machine against a model of a table and its WAL.
