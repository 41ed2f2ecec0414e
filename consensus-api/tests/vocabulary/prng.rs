//! Tests of `Prng`.

use quorate_consensus_api::{NodeId, Prng};

/// Recorded seeds replay only while the numbers stay the same.
#[test]
fn numbers_match_splitmix64_reference() {
    let mut prng = Prng(0);
    assert_eq!(
        [prng.roll(), prng.roll(), prng.roll()],
        [
            0xE220_A839_7B1D_CDAF,
            0x6E78_9E6A_A1B9_65F4,
            0x06C4_5D18_8009_454F
        ]
    );
}

#[test]
fn nodes_with_equal_seeds_draw_different_numbers() {
    for seed in [0, 7, u64::MAX] {
        let first = |node| Prng::of(seed, NodeId(node)).roll();
        assert_ne!(first(1), first(2), "seed {seed}");
    }
}
