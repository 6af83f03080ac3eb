//! Links Lua with the functions in `src/scripting/string_table.rs` instead of two of its own.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg=-Wl,--wrap=luaS_newlstr,--wrap=luaZ_openspace");
}
