//! Entry point of the `ottla` binary, with the symbols that only a binary may define.
//!
//! All other code is in the library, which cargo compiles while the broker's machine code is still generated.
//! A binary would have to wait for that.

#[cfg(target_os = "linux")]
mod allocator;
#[cfg(target_os = "linux")]
mod pow_override;

fn main() -> std::process::ExitCode {
    ottla_cli::main()
}
