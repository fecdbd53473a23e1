use super::*;
use MemberFault::{Behind, CannotWrite, LowMemory, Recovering, Stopping, Unreachable};
use proptest::prelude::*;
use proptest::sample::select;

const WAIT_MS: u64 = 20_000;

/// Builds a roster from one word per member, starting with the leader, node 1. A word has an intent
/// (`V`oter, `J`oining, `S`pare, or `L`earner), optionally a zone (`a` to `c`), and optionally a
/// fault: `?` for a short outage, `x` for a long one, `X` for a very long one, `f` for a full disk,
/// `m` for low memory, `r` for recovering, or `-` for stopping.
fn roster(members: &str, intended_voters: Option<usize>) -> Roster {
    let node = |(id, word): (NodeId, &str)| {
        let (fault, ms) = match word.chars().last() {
            Some('?') => (Some(Unreachable), WAIT_MS - 1),
            Some('x') => (Some(Unreachable), WAIT_MS),
            Some('X') => (Some(Unreachable), SPARE_TIMEOUT_MS),
            Some('f') => (Some(CannotWrite), SPARE_TIMEOUT_MS),
            Some('r') => (Some(Recovering), 5_000),
            Some('m') => (Some(LowMemory), 0),
            Some('-') => (Some(Stopping), 0),
            _ => (None, 0),
        };
        Node {
            id,
            intent: match word.chars().next() {
                Some('V') => Intent::Voter,
                Some('J') => Intent::Joining,
                Some('S') => Intent::Spare,
                _ => Intent::Learner,
            },
            zone: word.matches(['a', 'b', 'c']).next().map(str::to_owned),
            fault,
            is_reachable: fault != Some(Unreachable),
            unhealthy_ms: ms.min(WAIT_MS),
            stalled_ms: ms,
            blocks_upgrade: false,
        }
    };
    Roster {
        nodes: (1..).zip(members.split(' ')).map(node).collect(),
        leader: 1,
        intended_voters,
        replace_after_ms: WAIT_MS,
        excess_ms: 0,
        has_voters_file: false,
    }
}

fn describe(roster: &Roster) -> String {
    let step = roster.plan().map(|step| step.to_string());
    step.or_else(|| roster.describe_wait()).unwrap_or_default()
}

#[test]
fn each_situation_has_one_step() {
    for (members, voters, expected) in [
        ("V", None, ""),
        ("V J", None, "keep node 2 as a spare"),
        ("V S", None, "waiting for 1 more healthy node"),
        ("V S J", None, "promote node 2 and node 3"),
        ("V SX", None, "node 2 can't vote, because it is unreachable"),
        ("V JX", None, "remove node 2"),
        ("V V V J", None, "promote node 4"),
        (
            "V V? V S",
            None,
            "node 2 is unreachable; it loses its vote in 1 s",
        ),
        ("V Vx V S", None, "replace node 2 with node 4"),
        ("V V V S", Some(3), ""),
        ("V V V", Some(5), "waiting for 2 more healthy nodes"),
        ("V V V S S S", Some(5), "promote node 5 and node 6"),
        ("V Vf V S", Some(3), "replace node 2 with node 4"),
        ("V V- V Sr", Some(3), "replace node 2 with node 4"),
        ("V V- V- S", Some(3), "replace node 3 with node 4"),
        ("V- V V S", Some(3), ""),
        (
            "V Vx V Sr L",
            Some(3),
            "node 2 is unreachable; no healthy spare can take its vote",
        ),
        ("V V- V V V", Some(3), "demote node 2"),
        ("V- V- V- S", Some(3), "replace node 3 with node 4"),
        ("V V- V Jm", Some(3), "keep node 4 as a spare"),
        ("V- S", Some(1), "promote node 2"),
        (
            "V V V V- V-",
            Some(5),
            "node 5 was told to shut down; no healthy spare can take its vote",
        ),
        ("Va Vb Vcx Sa Sc Sb", Some(3), "replace node 3 with node 5"),
        ("Va Vb Sc Va", Some(3), "replace node 4 with node 3"),
        (
            "Va Vb Scr Va",
            Some(3),
            "node 3 can't vote, because it has only just recovered",
        ),
        ("Va Vb Va Sb S", Some(3), ""),
        (
            "V V V Sx",
            Some(3),
            "node 4 is an unreachable spare; it is removed in 15 min unless it returns",
        ),
        ("V V V SX", Some(3), "remove node 4"),
        (
            "V V V LX Sf",
            Some(3),
            "node 5 can't vote, because it cannot write to its disk",
        ),
    ] {
        assert_eq!(describe(&roster(members, voters)), expected, "{members}");
    }
}

#[test]
fn only_voters_that_stop_together_anticipate_the_voters_file() {
    let plan = |members, intended, gone: &[usize]| {
        let mut roster = roster(members, Some(intended));
        roster.has_voters_file = true;
        for index in gone {
            roster.nodes[*index].is_reachable = false;
        }
        roster.plan()
    };
    let demotion = Step::Demote([4, 5].into(), Reason::Fault(Stopping));
    assert_eq!(plan("V V V V- V-", 5, &[]), Some(demotion));
    assert_eq!(plan("V V V V- V-", 5, &[4]), None);
    assert_eq!(plan("V V V V V-", 5, &[]), None);
    assert_eq!(plan("V V V V- V-", 7, &[]), None);
}

#[test]
fn healthy_voters_are_demoted_only_after_the_wait() {
    let mut roster = roster("Va Vb Va Vb Vc", Some(3));
    assert_eq!(roster.plan(), None);
    roster.excess_ms = WAIT_MS;
    assert_eq!(describe(&roster), "demote node 4");
}

#[test]
fn unreachable_spare_is_removed_early_if_its_place_is_needed() {
    let mut upgrading = roster("V V V Sx", Some(3));
    upgrading.nodes[3].blocks_upgrade = true;
    assert_eq!(describe(&upgrading), "remove node 4");
    let full = format!("V V V Sx{}", " S?".repeat(MEMBERS_MAX - 4));
    assert_eq!(describe(&roster(&full, Some(3))), "remove node 4");
}

fn rosters() -> impl Strategy<Value = Roster> {
    use Intent::{Joining, Learner, Retired, Spare, Voter};
    let faults = select(vec![
        Unreachable,
        CannotWrite,
        Behind,
        Stopping,
        Recovering,
        LowMemory,
    ]);
    let node = (
        select(vec![
            Voter, Voter, Voter, Joining, Spare, Spare, Learner, Retired,
        ]),
        prop::option::weighted(0.8, select(vec!["a", "b", "c"])),
        prop::option::weighted(0.3, faults),
        select(vec![0, 0, 1_000, WAIT_MS, SPARE_TIMEOUT_MS]),
    );
    let nodes = prop::collection::vec(node, 1..12);
    let intended = prop::option::of(select(vec![1, 3, 4, 5, 7]));
    let build = |(nodes, intended_voters, excess_ms, has_voters_file): (Vec<_>, _, _, _)| {
        let node =
            |(id, (intent, zone, fault, ms)): (NodeId, (_, Option<&str>, Option<_>, u64))| Node {
                id,
                intent: if id == 1 { Voter } else { intent },
                zone: zone.map(str::to_owned),
                fault: fault.filter(|_| id != 1),
                is_reachable: id == 1 || fault != Some(Unreachable),
                unhealthy_ms: ms.min(WAIT_MS),
                stalled_ms: fault.map_or(0, |_| ms),
                blocks_upgrade: false,
            };
        Roster {
            nodes: (1..).zip(nodes).map(node).collect(),
            leader: 1,
            intended_voters,
            replace_after_ms: WAIT_MS,
            excess_ms,
            has_voters_file,
        }
    };
    (nodes, intended, select(vec![0, WAIT_MS]), any::<bool>())
        .prop_map(build)
        .prop_filter("the leader has a quorum", has_quorum)
}

fn has_quorum(roster: &Roster) -> bool {
    roster.voters().filter(|node| node.is_reachable).count() * 2 > roster.voters().count()
}

fn apply(roster: &Roster, step: &Step) -> Roster {
    let mut next = roster.clone();
    for node in &mut next.nodes {
        node.intent = match step {
            Step::Promote(ids) if ids.contains(&node.id) => Intent::Voter,
            Step::Swap { new, .. } if *new == node.id => Intent::Voter,
            Step::Demote(ids, _) if ids.contains(&node.id) => Intent::Spare,
            Step::Swap { old: id, .. } | Step::KeepAsSpare(id) if *id == node.id => Intent::Spare,
            _ => node.intent,
        };
    }
    next.nodes
        .retain(|node| !matches!(step, Step::Remove(id, _) if *id == node.id));
    next
}

/// Returns the roster after each step, starting with the given one. Fails if a roster repeats.
fn run(roster: Roster) -> Vec<Roster> {
    let mut history = vec![roster];
    while let Some(last) = history.last()
        && let Some(step) = last.plan()
    {
        let next = apply(last, &step);
        assert!(!history.contains(&next), "{step} oscillates: {history:#?}");
        history.push(next);
    }
    history
}

/// Stops all voters in the given order. After a node whose flag is set, the cluster has time to
/// react, and the stopping nodes exit. Otherwise, the next node stops at the same time.
fn stop_voters(mut roster: Roster, order: &[(NodeId, bool)]) -> Roster {
    for (position, (id, is_last_of_group)) in order.iter().enumerate() {
        let node = roster.nodes.iter_mut().find(|node| node.id == *id);
        node.expect("a member").fault = Some(Stopping);
        if !is_last_of_group && position + 1 < order.len() {
            continue;
        }
        while has_quorum(&roster) {
            let leads = |node: &Node| node.id == roster.leader && node.is_healthy();
            let successor = roster.voters().find(|node| node.is_healthy());
            if let Some(id) = successor.map(|node| node.id)
                && !roster.voters().any(leads)
            {
                roster.leader = id;
            }
            let Some(step) = roster.plan() else { break };
            roster = apply(&roster, &step);
        }
        for node in &mut roster.nodes {
            node.is_reachable = !node.is_stopping();
        }
    }
    roster
}

fn stop_orders() -> impl Strategy<Value = Vec<(NodeId, bool)>> {
    select(vec![1, 3, 4, 5, 7, 9]).prop_flat_map(|count: NodeId| {
        let stops: Vec<_> = (1..=count).map(|id| (Just(id), any::<bool>())).collect();
        stops.prop_shuffle()
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3_000,
        max_global_rejects: 100_000,
        rng_seed: prop::test_runner::RngSeed::Fixed(116),
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_step_lowers_the_failure_tolerance_unless_it_shrinks(roster in rosters()) {
        for pair in run(roster).windows(2) {
            let [before, after] = pair else { unreachable!() };
            let tolerance = |roster: &Roster| roster.tolerance(&roster.voter_ids());
            prop_assert!(tolerance(after) >= tolerance(before) || before.has_excess());
            prop_assert!(has_quorum(after) && after.voter_ids().contains(&after.leader));
            let learners = |roster: &Roster| {
                roster.nodes.iter().filter(|node| node.intent == Intent::Learner).count()
            };
            prop_assert_eq!(learners(before), learners(after));
        }
    }

    #[test]
    fn healthy_members_converge_on_the_intended_voters(mut roster in rosters()) {
        roster.excess_ms = WAIT_MS;
        for node in &mut roster.nodes {
            (node.fault, node.is_reachable) = (None, true);
            (node.unhealthy_ms, node.stalled_ms) = (0, 0);
        }
        let available = roster.voters().count() + roster.spares().count();
        let expected = roster.intended_voters.map_or(available, |count| count.min(available));
        let end = run(roster).pop().expect("the first roster");
        let voters = end.voter_ids();
        prop_assert!(voters.len() == expected || expected == 2 && voters.len() == 1);
        for spare in end.spares().filter(|spare| spare.zone.is_some()) {
            let most = end.voters().map(|voter| end.count_in_zone(voter, &voters)).max();
            prop_assert!(most <= Some(end.count_in_zone(spare, &voters) + 1));
        }
    }

    #[test]
    fn spares_get_the_votes_in_any_order_of_stops(order in stop_orders(), has_voters_file: bool) {
        let count = order.len();
        let members = [vec!["V"; count], vec!["S"; count]].concat().join(" ");
        let end = stop_voters(Roster { has_voters_file, ..roster(&members, Some(count)) }, &order);
        prop_assert!(end.voters().count() == count && end.voters().all(Node::is_healthy));
    }

    #[test]
    fn stopped_voters_keep_their_votes_without_spares(order in stop_orders()) {
        let start = roster(&vec!["V"; order.len()].join(" "), Some(order.len()));
        prop_assert_eq!(stop_voters(start.clone(), &order).voter_ids(), start.voter_ids());
        let in_turn: Vec<_> = order.iter().map(|(id, _)| (*id, true)).collect();
        let end = stop_voters(Roster { has_voters_file: true, ..start.clone() }, &in_turn);
        // One of four may go, because any three of them include a majority of the other three.
        prop_assert!(end.voters().count() >= order.len() - (order.len() + 1) % 2);
    }

    #[test]
    fn no_lost_voter_remains_beside_a_healthy_spare(roster in rosters()) {
        let end = run(roster).pop().expect("the first roster");
        let has_lost_voter = end.followers().any(|node| end.is_lost(node));
        prop_assert!(!(has_lost_voter && end.spares().any(Node::is_healthy)));
    }
}
