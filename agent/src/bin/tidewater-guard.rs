//! The guard as a separate program. The `tidewater` program contains the same as its hidden
//! subcommand `guard`.

fn main() {
    std::process::exit(agent::guard::run_from_args(std::env::args_os().skip(1)));
}
