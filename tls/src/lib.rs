//! Key stores, trust stores, and TLS server configurations that follow certificate rotation.
