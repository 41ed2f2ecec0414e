//! Interleaved rounds. Each round measures every system once, so that other load on the machine affects all systems equally.

use crate::Failure;
use crate::median::median;

/// The measurements of each contestant in each round.
pub struct Rounds {
    names: Vec<&'static str>,
    figures: Vec<Vec<f64>>,
}

impl Rounds {
    /// Measures every contestant once per round. The order rotates each round and is reversed every other round, so that no contestant
    /// always has the same predecessor.
    pub fn run(
        names: &[&'static str],
        rounds: usize,
        mut measure: impl FnMut(usize) -> Result<f64, Failure>,
    ) -> Result<Self, Failure> {
        let mut figures = vec![Vec::new(); names.len()];
        for round in 0..rounds {
            for position in 0..names.len() {
                let position = if round % 2 == 0 { position } else { names.len() - 1 - position };
                let contestant = (position + round) % names.len();
                let figure =
                    measure(contestant).map_err(|error| format!("{}: {error}", names[contestant]))?;
                figures[contestant].push(figure);
            }
        }
        Ok(Self { names: names.to_vec(), figures })
    }

    /// Returns the median of one contestant's measurements.
    pub fn median(&self, contestant: usize) -> f64 {
        median(&self.figures[contestant])
    }

    /// Returns the median over the rounds of `ours` divided by the contestant in `theirs` that has the highest median. Taking the best
    /// contestant of each round instead would combine the best results of different systems.
    pub fn ratio(&self, ours: usize, theirs: &[usize]) -> f64 {
        let best = theirs.iter().max_by(|one, other| self.median(**one).total_cmp(&self.median(**other)));
        let best = best.map_or(&[][..], |best| &self.figures[*best]);
        let ratios: Vec<f64> = self.figures[ours].iter().zip(best).map(|(ours, best)| ours / best).collect();
        median(&ratios)
    }

    /// Returns the names of the contestants.
    pub fn names(&self) -> &[&'static str] {
        &self.names
    }
}

/// Formats a rate with 3 significant digits and thousands separators, such as 1234567 as `1,230,000`.
pub fn rate(value: f64) -> String {
    if !value.is_finite() {
        return String::from("-");
    }
    let scale = 10_f64.powf((value.max(1.0).log10().floor() - 2.0).max(0.0));
    let digits = format!("{:.0}", (value / scale).round() * scale);
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    out
}
