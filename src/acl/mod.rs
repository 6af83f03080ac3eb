//! Access control lists: users, passwords, permissions, the ACL file, and the log of denied commands.
//!
//! This layer does not depend on the command table. Callers pass the names, ids and categories of commands as a
//! [`CommandCatalogue`].

pub mod catalogue;
pub mod databases;
pub mod file;
pub mod log;
pub mod password;
pub mod rule;
pub mod selector;
pub mod user;
pub mod users;

pub use catalogue::CommandCatalogue;
pub use rule::{RuleContext, RuleError};
pub use selector::Selector;
pub use user::User;
pub use users::Users;
