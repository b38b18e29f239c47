//! `tenure`, the only binary. `lib.rs` holds the program.

/// A busy server spent a quarter of its time in the C library's allocator. So the program uses
/// mimalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tenure::main()
}
