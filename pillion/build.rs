//! How the program is linked.

use std::process::Command;

/// Identical code folding: lld, gold and mold have it, GNU ld refuses it.
const FOLDING: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let target = |part: &str| std::env::var(format!("CARGO_CFG_TARGET_{part}")).unwrap_or_default();
    // Some 50,000 addresses in tables of functions are put right at each start; packed they are 1 MB less to read. glibc
    // reads them from 2.36 on (DT_RELR); a linker that is too old for them says so and leaves them as they were.
    if target("OS") == "linux" && target("ENV") == "gnu" {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    // Generic code comes out the same for many types, and is kept once. Rust promises no function an address of its own.
    if std::env::var("PROFILE").as_deref() == Ok("release") && links_with(FOLDING) == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLDING}");
    }
}

/// Whether an empty program is linked with `argument`, by the linker that this one will be.
fn links_with(argument: &str) -> Option<bool> {
    let variable = |name| std::env::var(name).ok();
    let folder = variable("OUT_DIR")?;
    std::fs::write(format!("{folder}/empty.rs"), "fn main() {}").ok()?;
    let compiled = Command::new(variable("RUSTC")?)
        .args([&format!("{folder}/empty.rs"), "--out-dir", &folder, "--target", &variable("TARGET")?])
        .args(variable("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'))
        .args(variable("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={argument}"))
        .output();
    Some(compiled.ok()?.status.success())
}
