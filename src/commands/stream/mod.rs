//! Handlers of the stream commands.

mod add;
mod claim;
mod effects;
mod groups;
mod info;
mod parse;
mod pending;
mod producers;
mod range;
mod read;
mod release;
mod remove;
mod write;

#[cfg(test)]
mod tests;

pub use add::{xadd, xdel, xsetid, xtrim};
pub use claim::{xautoclaim, xclaim};
pub use groups::{create, create_consumer, delete_consumer, destroy, help as xgroup_help, set_id};
pub use info::{consumers, groups, help as xinfo_help, stream};
pub use pending::{xack, xpending};
pub use producers::{xcfgset, xidmprecord};
pub use range::{xlen, xrange, xrevrange};
pub use read::{find_xread_keys, xread, xreadgroup};
pub use release::xnack;
pub use remove::{xackdel, xdelex};
