//! Pseudo-random choices that a seed repeats.

pub use tenure_dice::Dice as Chance;
