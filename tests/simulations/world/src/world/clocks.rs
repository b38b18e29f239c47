//! The drift of the clocks of servers and nodes.

use tenure_core::values::Moment;

/// The time on a clock that runs `permille` thousandths too fast.
pub fn drifted(real: Moment, permille: i64) -> Moment {
    let real = i128::from(real.0);
    let shown = real + real * i128::from(permille) / 1_000;
    Moment(u64::try_from(shown).expect("the time fits a u64"))
}
