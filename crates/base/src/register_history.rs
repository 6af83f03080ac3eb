//! Checks that the reads and writes of one key in a simulation are linearizable. The crate `todc-utils` searches for an
//! order of the requests.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;

use todc_utils::specifications::register::{RegisterOperation, RegisterSpecification};
use todc_utils::{Action, History, WGLChecker};

/// A read or a write. All written values must differ. The key begins with the default value.
#[derive(Clone, Copy, Debug)]
pub struct RegisterRequest<V> {
    pub is_write: bool,
    pub value: V,
    /// Sequence number of the call. Calls and replies share one counter, which gives their order.
    pub call: u64,
    /// Sequence number of the reply. `None` if the result is unknown.
    pub reply: Option<u64>,
}

/// Returns the requests that the checker needs, each with a reply. A write without a reply ends no later than the first
/// read of its value. If no client has read the value, the write is left out.
fn complete<V: Copy + Ord>(requests: &[RegisterRequest<V>]) -> Vec<RegisterRequest<V>> {
    let mut first_reads = BTreeMap::new();
    for (value, reply) in requests.iter().filter(|it| !it.is_write).filter_map(|it| Some((it.value, it.reply?))) {
        first_reads.entry(value).and_modify(|first| *first = reply.min(*first)).or_insert(reply);
    }
    let with_reply = |request: &RegisterRequest<V>| {
        let reply = request.reply.or(first_reads.get(&request.value).copied().filter(|_| request.is_write))?;
        Some(RegisterRequest { reply: Some(reply), ..*request })
    };
    requests.iter().filter_map(with_reply).collect()
}

/// Panics if the requests of the key with the number `key` are not linearizable.
pub fn assert_linearizable<V: Copy + Debug + Default + Ord + Hash>(key: usize, requests: &[RegisterRequest<V>]) {
    let (requests, mut actions) = (complete(requests), Vec::new());
    if requests.is_empty() {
        return;
    }
    // The checker allows one request at a time for each process. So each request is a process.
    for (process, RegisterRequest { is_write, value, call, reply }) in requests.iter().copied().enumerate() {
        let operation = if is_write { RegisterOperation::Write(value) } else { RegisterOperation::Read(Some(value)) };
        actions.extend([(Some(call), process, Action::Call(operation)), (reply, process, Action::Response(operation))]);
    }
    actions.sort_by_key(|(number, process, action)| (*number, matches!(action, Action::Response(_)), *process));
    let history = History::from_actions(actions.into_iter().map(|(_, process, action)| (process, action)).collect());
    if !WGLChecker::<RegisterSpecification<V>>::is_linearizable(history) {
        requests.iter().for_each(|request| tracing::info!("{request:?}"));
        panic!("the history of the key {key} is not linearizable");
    }
}
