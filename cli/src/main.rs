//! `tenure`, the only binary. `lib.rs` holds the program.

/// With the allocator of the C library, a busy server spent a quarter of its time in it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tenure::main()
}
