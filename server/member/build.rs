//! Passes the level of optimisation to the code, which has no `cfg` for it.

fn main() {
    let level = std::env::var("OPT_LEVEL").expect("cargo sets OPT_LEVEL");
    println!("cargo::rustc-env=HOLDFAST_OPT_LEVEL={level}");
    println!("cargo::rerun-if-changed=build.rs");
}
