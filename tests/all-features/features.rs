//! Never built. Cargo requires a target in each package.

fn main() {}
