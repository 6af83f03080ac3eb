//! The configuration: the table of directives, the parser for the syntax of redis.conf, and CONFIG GET, SET and
//! REWRITE.
//!
//! This layer reads and writes configuration files. It changes nothing else in the system.
//!
//! - Start: [`parse_command_line`] and [`load`] return the configuration, or an error with the file, the line and the
//!   reason.
//! - Reading: `LiveConfig::load` returns the current [`Config`], which has a typed field for each directive and never
//!   changes. A worker keeps its `Config`. If `LiveConfig::generation` has changed, the worker loads again.
//! - CONFIG GET: [`get`].
//! - CONFIG SET: `LiveConfig::set` changes all given directives or none. The server applies the change in a hook.
//! - CONFIG REWRITE: `LiveConfig::rewrite`.
//! - Changes by the server itself, such as REPLICAOF: `LiveConfig::update`.
//!
//! Errors display as the text of the reply without its code. The code is `ERR`, or `LOADING` for
//! `ConfigSetError::Loading`.
//!
//! To add a directive, add a row to `table.rs`. If its values have a new syntax, also add a type to
//! `special_values.rs`. Then `UPDATE=1 cargo test --test config_files` generates `config/cairn.conf` and
//! `docs/directives.md`.

pub mod byte_string;
pub mod choices;
mod command_line;
pub mod directive;
mod include;
mod line;
mod live;
mod load;
mod module_table;
pub mod modules;
mod newest_table;
mod render;
mod rewrite;
mod rewrite_check;
mod slot_metrics;
pub mod special_values;
mod table;
#[cfg(test)]
mod test_directory;
pub mod text;
mod value;
pub mod write_defaults;

pub use command_line::{CommandLine, parse_command_line};
pub use live::{ConfigSetContext, ConfigSetError, LiveConfig, get, is_read_only_while_loading, is_sensitive};
pub use load::{ConfigFile, ConfigSource, LoadError, LoadedConfig, directives_without_effect, load, load_text};
pub use render::{render_default_conf, render_directives_page};
pub use rewrite::{CurrentUsers, RewriteError, RewriteOptions, rewrite_content, rewrite_file};
pub use table::{Config, DIRECTIVES, IGNORED_DIRECTIVES, find_directive};
