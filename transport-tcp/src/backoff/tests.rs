//! Tests of the growth, jitter and reset of `JitteredBackoff`.

use super::*;

#[test]
fn delay_stays_below_doubling_bound() {
    let min = Duration::from_millis(10);
    let max = Duration::from_secs(1);
    for seed in 0..1_000 {
        let mut backoff = JitteredBackoff::new(min, max, seed);
        for bound in [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000] {
            assert!(backoff.next_delay() <= Duration::from_millis(bound));
        }
        backoff.reset();
        assert!(backoff.next_delay() <= min);
    }
}

#[test]
fn delay_is_uniformly_distributed() {
    let second = Duration::from_secs(1);
    let mut quarters = [0; 4];
    for seed in 0..1_000 {
        let wait = JitteredBackoff::new(second, second, seed).next_delay();
        quarters[(wait.as_millis() / 251) as usize] += 1;
    }
    assert!(
        quarters.iter().all(|count| (200..300).contains(count)),
        "{quarters:?}"
    );
}
