//! Rules with more targets than one choice looks at.

use super::*;

#[test]
fn the_few_near_targets_of_a_long_list_are_found() {
    let selector = Selector::default();
    let cells: Vec<TargetCell> = (0..100).map(|_| TargetCell::new(None)).collect();
    let mut now = start();
    for (index, cell) in cells.iter().enumerate() {
        for _ in 0..4 {
            let took = if index < 5 { 5.0 } else { 80.0 };
            exchange(cell, &selector, &mut now, took, SUCCESS);
        }
    }
    let weights = vec![1; cells.len()];
    for seed in 0..100 {
        let picked = choose(&cells, &weights, &selector, now, seed);
        assert!(matches!(picked, Picked::Target(index) if index < 5), "{picked:?}");
    }
}

#[test]
fn all_of_a_long_list_of_equal_targets_get_requests() {
    let selector = Selector::default();
    let cells: Vec<TargetCell> = (0..100).map(|_| TargetCell::new(None)).collect();
    let (mut rng, mut now) = (ChaCha8Rng::seed_from_u64(8), start());
    for (index, cell) in (0..).zip(&cells) {
        cell.observe_connect(ms(0.5 + f64::from(index) / 500.0), now);
    }
    let mut counts = [0u32; 100];
    for _ in 0..5_000 {
        let picked = pick_with(&Balance::Latency, &cells, &[1; 100], &selector, now, &mut rng);
        let Picked::Target(index) = picked else { panic!("{picked:?}") };
        counts[index] += 1;
        exchange(&cells[index], &selector, &mut now, 20.0, SUCCESS);
    }
    assert!(counts.iter().all(|count| (15..120).contains(count)), "seed 8: {counts:?}");
}
