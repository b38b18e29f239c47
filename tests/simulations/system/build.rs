//! Exports this program's replacements of C library functions, so that lookups at run time find
//! them.

fn main() {
    println!("cargo::rustc-link-arg-bins=-rdynamic");
    println!("cargo::rerun-if-changed=build.rs");
}
