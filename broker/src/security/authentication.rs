//! Establishes the principal of a connection.
