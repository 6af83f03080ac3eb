//! Simulates how definitions spread among primaries, while changes overlap, messages get lost and replicas take over.

use std::sync::Arc;

use cairn_search::{Definition, Definitions, Dictionary, Item, ItemName, NamedDefinition, Promise, Version};
use support::{Random, arguments};

#[allow(dead_code)]
mod support;

const NODE_COUNT: usize = 5;
const NAME_COUNT: usize = 3;

/// A command that changes one name. It reads a majority, and then writes to the nodes that it has read.
struct Command {
    name: ItemName,
    nodes: Vec<usize>,
    step: usize,
    known: Definitions,
    /// The commands for this name that were acknowledged before this one began.
    earlier: Vec<usize>,
}

/// The result of the command with this number. Each third one removes the index.
fn result_of(number: usize, name: &ItemName) -> Option<Item> {
    let ItemName::Index(name) = name else { unreachable!() };
    let definition = Arc::new(Definition::parse(arguments(&format!("SCHEMA f{number} TAG"))).unwrap());
    (!number.is_multiple_of(3)).then(|| Item::Index(NamedDefinition::new(name.clone(), definition)))
}

fn send(from: &Definitions, to: &mut Definitions) {
    to.merge(&Definitions::decode(&from.newer_than(to).encode()).unwrap());
}

/// With skewed clocks, the majorities order the changes. With replicas that lack changes, the clocks do.
fn simulate(random: &mut Random, has_skew: bool) {
    let (mut nodes, mut replicas) =
        (vec![Definitions::default(); NODE_COUNT], vec![Definitions::default(); NODE_COUNT]);
    let (mut commands, mut acknowledged, mut versions) = (Vec::<Command>::new(), Vec::<usize>::new(), Vec::new());
    let mut last_failover_ms = 0;
    for now_ms in (1000..).step_by(100).take(300) {
        let (one, other) = (random.below(NODE_COUNT), random.below(NODE_COUNT));
        match random.below(12) {
            0 => {
                let name = ItemName::Index(vec![random.below(NAME_COUNT) as u8]);
                let earlier = acknowledged.iter().copied().filter(|number| commands[*number].name == name).collect();
                let nodes = (one..).take(3 + random.below(3)).map(|node| node % NODE_COUNT).collect();
                commands.push(Command { name, nodes, step: 0, known: Definitions::default(), earlier });
            }
            1 => send(&nodes[one].clone(), &mut nodes[other]),
            2 => replicas[one] = Definitions::decode(&nodes[one].encode()).unwrap(),
            // One replica at a time takes over, and the others can tell it what it lacks.
            3 if !has_skew && now_ms > last_failover_ms + 3000 => {
                (0..NODE_COUNT * NODE_COUNT)
                    .for_each(|at| send(&nodes[at / NODE_COUNT].clone(), &mut nodes[at % NODE_COUNT]));
                (nodes[one], last_failover_ms) = (replicas[one].clone(), now_ms);
            }
            // Only the last two commands continue. So an older command can stop at any step.
            _ => {
                let Some(number) = commands.len().checked_sub(1 + random.below(2)) else { continue };
                let Command { name, nodes: reached, step, known, .. } = &mut commands[number];
                if let Some(node) = reached.get(*step) {
                    known.merge(&nodes[*node]);
                } else if *step == reached.len() {
                    let clock_ms = if has_skew { random.below(100_000) as u64 } else { now_ms };
                    let change = vec![(name.clone(), result_of(number, name))];
                    known.merge(&known.with_new_versions(change, clock_ms, random.below(1 << 60) as u64));
                    versions.push((number, known.version(name)));
                } else if let Some(node) = reached.get(*step - reached.len() - 1) {
                    send(known, &mut nodes[*node]);
                    acknowledged.extend((*step == reached.len() + 3).then_some(number));
                }
                *step += 1;
            }
        }
    }
    (0..2 * NODE_COUNT).for_each(|at| send(&nodes[at % NODE_COUNT].clone(), &mut nodes[(at + 1) % NODE_COUNT]));
    assert!(nodes.iter().all(|node| node.digest() == nodes[0].digest() && node.iter().eq(nodes[0].iter())));
    assert!(!acknowledged.is_empty());
    let version_of = |number: usize| versions.iter().find(|(known, _)| *known == number).unwrap().1;
    for number in acknowledged {
        let Command { name, earlier, .. } = &commands[number];
        assert!(earlier.iter().all(|earlier| version_of(*earlier) < version_of(number)));
        assert!(nodes[0].version(name) >= version_of(number));
        if nodes[0].version(name) == version_of(number) {
            assert_eq!(nodes[0].item(name), result_of(number, name).as_ref());
        }
    }
}

#[test]
fn all_nodes_agree_and_a_later_change_wins() {
    Random::all(40).enumerate().for_each(|(number, mut random)| simulate(&mut random, number % 2 == 0));
}

/// A command that adds its number to a dictionary. It asks its nodes for promises, and then sends them its result.
#[derive(Default)]
struct Addition {
    ballot: Version,
    nodes: Vec<usize>,
    step: usize,
    known: Definitions,
    stored_count: usize,
}

/// Returns the numbers of acknowledged words, and of those that are lost.
fn add_words(random: &mut Random, keeps_promises: bool) -> (usize, usize) {
    let (mut nodes, mut promises) = (vec![Definitions::default(); NODE_COUNT], <[Promise; NODE_COUNT]>::default());
    let (mut additions, mut now_ms) = (Vec::<Addition>::new(), 0);
    let words_of = |all: &Definitions| all.dictionary(b"d").map(|it| it.words.clone()).unwrap_or_default();
    for _ in 0..2000 {
        now_ms += random.below(1000) as u64;
        let (one, other) = (random.below(NODE_COUNT), random.below(NODE_COUNT));
        let number = match random.below(16) {
            0 => {
                let ballot =
                    nodes[one].highest_version().next(now_ms + random.below(5000) as u64, additions.len() as u64);
                let nodes = (one..).take(3 + random.below(3)).map(|node| node % NODE_COUNT).collect();
                additions.push(Addition { ballot, nodes, ..Addition::default() });
                continue;
            }
            1 => {
                send(&nodes[one].clone(), &mut nodes[other]);
                continue;
            }
            _ => additions.len().wrapping_sub(1 + random.below(4) / 3),
        };
        let Some(Addition { ballot, nodes: reached, step, known, stored_count }) = additions.get_mut(number) else {
            continue;
        };
        if let Some(&node) = reached.get(*step) {
            let is_refused = keeps_promises && promises[node].request(*ballot, now_ms) != *ballot;
            known.merge(&nodes[node]);
            if is_refused || known.highest_version() >= *ballot {
                reached.clear();
            }
        } else if *step == reached.len() {
            let mut words = words_of(known);
            words.insert(number.to_string().as_bytes());
            let item = Item::Dictionary(Dictionary { name: b"d".to_vec(), words });
            known.merge(&Definitions::of_changes(vec![(item.name(), Some(item))], *ballot));
        } else if let Some(&node) = reached.get(*step - reached.len() - 1)
            && (promises[node].finish(*ballot) || !keeps_promises)
        {
            send(known, &mut nodes[node]);
            *stored_count += 1;
        }
        *step += 1;
    }
    (1..NODE_COUNT).for_each(|node| send(&nodes[node].clone(), &mut nodes[0]));
    let acknowledged: Vec<usize> =
        (0..additions.len()).filter(|at| 2 * additions[*at].stored_count > NODE_COUNT).collect();
    let words = words_of(&nodes[0]);
    (acknowledged.len(), acknowledged.iter().filter(|number| !words.contains(number.to_string().as_bytes())).count())
}

#[test]
fn promises_keep_each_acknowledged_change() {
    let mut lost_without_promises = 0;
    for mut random in Random::all(20) {
        let (acknowledged_count, lost_count) = add_words(&mut random, true);
        assert!(acknowledged_count > 5 && lost_count == 0, "{lost_count} of {acknowledged_count} are lost");
        lost_without_promises += add_words(&mut random, false).1;
    }
    assert!(lost_without_promises > 0, "the simulation has no changes that overlap");
}

#[test]
fn a_definition_without_a_version_loses_against_a_removal() {
    let (mut old, mut removed) = (Definitions::default(), Definitions::default());
    let name = ItemName::Index(b"i".to_vec());
    old.apply([(name.clone(), result_of(1, &name))]);
    send(&old, &mut removed);
    removed.merge(&removed.with_new_versions(removed.removals(), 0, 0));
    send(&old, &mut removed);
    send(&removed, &mut old);
    assert_eq!([old.iter().count(), removed.iter().count()], [0, 0]);
}

#[test]
fn only_the_newest_removed_names_are_kept() {
    let (mut all, names) =
        (Definitions::default(), (0..10_000_u32).map(|name| (ItemName::Index(name.to_le_bytes().to_vec()), None)));
    let old = ItemName::Dictionary(b"old".to_vec());
    all.merge(&all.with_new_versions(vec![(old.clone(), None)], 1, 1));
    all.merge(&all.with_new_versions(names.collect(), 2, 1));
    assert_eq!((all.version(&old), all.changes().count()), (None, 10_000));
}
