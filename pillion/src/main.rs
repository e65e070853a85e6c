//! The `pillion` program. Its code is in the library, which Cargo can compile while the other crates are still being
//! optimized. A program must wait for their machine code.

use std::process::ExitCode;

fn main() -> ExitCode {
    pillion::run()
}
