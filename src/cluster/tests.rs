//! Tests of one node that gets messages and lost connections one by one.

use crate::cluster::message::{Body, Message};
use crate::cluster::node::{NodeKey, flag};
use crate::cluster::step::{Action, Environment, Input, LinkId, PeerAddress};
use crate::cluster::{ClusterState, NodeId, Settings};

const INBOUND: LinkId = LinkId { number: 1, is_inbound: true };

fn id_of(number: usize) -> NodeId {
    NodeId::parse(number.to_string().repeat(40).as_bytes()).expect("a digit")
}

const NOW_MS: u64 = 1_000_000;
/// This node is a replica of node 1.
const REPLICA: usize = 7;

/// Returns the state of the node `myself`, which knows the nodes `known`. Primary N has epoch N and owns slot N.
fn node(myself: usize, known: &[usize]) -> ClusterState {
    let line = |number: &usize| {
        let (id, myself) = (id_of(*number), if *number == myself { "myself," } else { "" });
        match *number {
            REPLICA => format!("{id} 10.0.0.7:7000@17000 {myself}slave {} 0 0 1 connected\n", id_of(1)),
            _ => format!("{id} 10.0.0.{number}:7000@17000 {myself}master - 0 0 {number} connected {number}\n"),
        }
    };
    let text: String = known.iter().map(line).collect();
    ClusterState::from_config_text(&text, Settings::default(), myself as u64).expect("a valid file")
}

fn step(state: &mut ClusterState, input: Input) -> Vec<Action> {
    step_at(state, NOW_MS, input)
}

fn step_at(state: &mut ClusterState, now_ms: u64, input: Input) -> Vec<Action> {
    state.step(Environment { now_ms, ..Environment::default() }, input)
}

/// Returns the connection that the node opens to the node `number`.
fn link_to(actions: &[Action], number: usize) -> Option<LinkId> {
    let ip = format!("10.0.0.{number}");
    actions.iter().find_map(|action| match action {
        Action::Connect { link, address, .. } if address.ip == ip => Some(*link),
        _ => None,
    })
}

fn sent(actions: Vec<Action>) -> Message {
    let message = actions.into_iter().find_map(|action| match action {
        Action::Send { message, .. } => Some(Message::clone(&message)),
        _ => None,
    });
    message.expect("a message")
}

fn received(link: LinkId, message: Message) -> Input {
    Input::Received { link, message: Box::new(message), peer: PeerAddress::default() }
}

#[test]
fn a_stranger_cannot_introduce_other_nodes() {
    let (mut state, mut stranger) = (node(1, &[1, 2]), node(3, &[3, 4]));
    let environment = Environment { now_ms: NOW_MS, ..Environment::default() };
    stranger.administer(environment, |stranger| stranger.meet("10.0.0.1", 7000, 17_000));
    let link = link_to(&step(&mut stranger, Input::Tick), 1).expect("a connection");
    let meet = sent(step(&mut stranger, Input::Connected(link)));
    step(&mut state, received(INBOUND, meet));
    let known: Vec<NodeId> =
        state.nodes().filter(|(_, node)| !node.has(flag::HANDSHAKE)).map(|(_, node)| node.id).collect();
    assert_eq!(known, [id_of(1), id_of(2)]);
}

#[test]
fn epochs_stay_with_their_nodes_if_two_nodes_swap_addresses() {
    let (mut state, mut other) = (node(1, &[1, 2, 3]), node(3, &[1, 2, 3]));
    let link = link_to(&step(&mut state, Input::Tick), 2).expect("a connection");
    let ping = sent(step(&mut state, Input::Connected(link)));
    // Node 3 answers at the address of node 2.
    let pong = sent(step(&mut other, received(INBOUND, ping)));
    step(&mut state, received(link, pong));
    let epochs: Vec<u64> = state.nodes().map(|(_, node)| node.config_epoch).collect();
    assert_eq!(epochs, [1, 2, 3]);
}

/// A peer may accept connections and close them at once. This must not cause a fast loop of reconnects.
#[test]
fn a_broken_connection_is_not_opened_again_before_the_next_tick() {
    let mut state = node(1, &[1, 2]);
    let link = link_to(&step(&mut state, Input::Tick), 2).expect("a connection");
    step(&mut state, Input::Connected(link));
    let actions = step(&mut state, Input::Disconnected { link, refused: false });
    assert_eq!(link_to(&actions, 2), None);
    assert!(!state.node(NodeKey(1)).is_connected);
    assert!(link_to(&step(&mut state, Input::Tick), 2).is_some());
}

/// A clock may be 1 % too slow, and the clocks of the voters 1 % too fast.
#[test]
fn the_permission_to_write_ends_before_others_may_vote() {
    let (mut state, mut other) = (node(1, &[1, 2, 3]), node(2, &[1, 2, 3]));
    let link = link_to(&step(&mut state, Input::Tick), 2).expect("a connection");
    let ping = sent(step(&mut state, Input::Connected(link)));
    let pong = sent(step(&mut other, received(INBOUND, ping)));
    step(&mut state, received(link, pong));
    let permitted_ms = state.write_permission_until_ms() - NOW_MS;
    let timeout_ms = Settings::default().node_timeout_ms;
    assert!((timeout_ms * 90 / 100..timeout_ms * 98 / 100).contains(&permitted_ms), "{permitted_ms}");
}

/// Before its restart, the node may have answered a ping of the primary, and so permitted it to write.
#[test]
fn a_restarted_node_does_not_vote_before_the_node_timeout() {
    let known = [1, 2, 3, REPLICA];
    let (mut state, mut replica) = (node(2, &known), node(REPLICA, &known));
    let link = link_to(&step(&mut replica, Input::Tick), 2).expect("a connection");
    let Message { header, .. } = sent(step(&mut replica, Input::Connected(link)));
    step(&mut state, Input::Tick);
    let mut votes_at = |now_ms: u64| {
        let mut vote =
            |body: Body| step_at(&mut state, now_ms, received(INBOUND, Message { header: header.clone(), body }));
        vote(Body::Fail(id_of(1)));
        vote(Body::VoteRequest)
            .iter()
            .any(|action| matches!(action, Action::Send { message, .. } if message.body == Body::Vote))
    };
    assert!(!votes_at(NOW_MS + 1000));
    assert!(votes_at(NOW_MS + Settings::default().node_timeout_ms + 1));
}
