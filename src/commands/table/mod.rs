//! The command table. It has a row for each command and a file for each group. It is the only source of arity, flags,
//! ACL categories, key positions and documentation. Only [`crate::execution::registry`] reads it.

mod acl;
mod array;
mod bitmap;
mod cluster;
mod connection;
mod generic;
mod geo;
mod hash;
mod hash_expiry;
mod hyperloglog;
mod json;
mod list;
mod pubsub;
mod scripting;
mod search;
mod series;
mod server;
mod set;
mod sketch;
mod sorted_set;
mod stream;
mod string;
mod transactions;
mod vector_set;

use crate::execution::spec::CommandSpec;

pub static GROUPS: &[&[CommandSpec]] = &[
    acl::ROWS,
    array::ROWS,
    bitmap::ROWS,
    cluster::ROWS,
    connection::ROWS,
    generic::ROWS,
    geo::ROWS,
    hash::ROWS,
    hash_expiry::ROWS,
    hyperloglog::ROWS,
    json::ROWS,
    list::ROWS,
    pubsub::ROWS,
    scripting::ROWS,
    search::ROWS,
    series::ROWS,
    server::ROWS,
    set::ROWS,
    sketch::ROWS,
    sorted_set::ROWS,
    stream::ROWS,
    string::ROWS,
    transactions::ROWS,
    vector_set::ROWS,
];

#[cfg(test)]
mod tests {
    #[test]
    fn each_group_is_sorted_by_name() {
        for rows in super::GROUPS {
            assert!(rows.is_sorted_by(|one, next| one.name < next.name));
        }
    }
}
