//! Which server is better in a row, and whether the difference is beyond the noise.

use super::rows::Row;
use super::{ETCD, OURS, Ratio, Results, number};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ranking {
    Holdfast,
    Etcd,
    /// Neither server has won all pairs of runs, or their medians are equal.
    Level,
}

impl Results {
    /// `None`: only one server was measured.
    pub(super) fn verdict(&self, row: Row) -> Option<Ranking> {
        let [ours, etcd] = [OURS, ETCD].map(|program| self.median(row.bench, row.figure, program));
        if number(ours? / etcd?) == number(1.0) {
            return Some(Ranking::Level);
        }

        let [ours, etcd] = [OURS, ETCD].map(|program| self.values(row.bench, row.figure, program));
        let beats = |one: &f64, other: &f64| if row.is_higher_better() { one > other } else { one < other };
        let wins_all =
            |one: &[f64], other: &[f64]| one.iter().zip(other).all(|(one, other)| beats(one, other));

        Some(if wins_all(ours, etcd) {
            Ranking::Holdfast
        } else if wins_all(etcd, ours) {
            Ranking::Etcd
        } else {
            Ranking::Level
        })
    }

    /// The cell in the column `better`. It has no factor if a value is zero.
    pub(super) fn better(&self, row: Row) -> String {
        let Some(verdict) = self.verdict(row) else { return String::new() };
        let cost = self.cost(row);
        let (name, factor) = match verdict {
            Ranking::Holdfast => ("Holdfast", cost.map(Ratio::inverse)),
            Ranking::Etcd => (ETCD, cost),
            Ranking::Level => ("level", cost.map(Ratio::inverse)),
        };
        let Some(Ratio { median, span: (low, high) }) = factor else { return name.to_owned() };

        let [median, low, high] = [median, low, high].map(number);
        let span = if low == high { String::new() } else { format!(" ({low}–{high})") };
        if verdict == Ranking::Level { format!("{name}{span}") } else { format!("{name}, {median}x{span}") }
    }
}
