//! The parsers of settings and messages.
